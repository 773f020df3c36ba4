package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type streamWriter struct {
	ctx  context.Context
	run  *Run
	step *stepRun
	name string
	err  error
	// lenient allows a write from inside an inner step.
	lenient bool
	// partial is the start of a character that the last write has split. The journal's lock guards it.
	partial []byte
}

// maxTextBytes leaves room for invalid bytes, whose replacement is three times as long.
const maxTextBytes = registry.MaxStreamWriteBytes / 8

func (w *streamWriter) Write(p []byte) (n int, err error) {
	if w.err != nil {
		return 0, w.err
	}
	for part := range slices.Chunk(p, maxTextBytes) {
		if err := cmp.Or(w.write(part), w.run.awaitOutbox()); err != nil && !w.run.runsOn() {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

func (w *streamWriter) write(data []byte) error {
	j, s := &w.run.journal, w.step
	if err := w.loadJournal(); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	p := s.pass
	misuse := rules.ValidateStreamName(w.name)
	if !w.lenient && len(p.running) > s.depth && inspectStack().steps > s.depth {
		misuse = fmt.Errorf("stream %q is written inside a step with a writer from an outer context: call work.Stream with the context that the step's function received", w.name)
	}
	switch {
	case s.returned || p.returned:
		return errReturned
	case misuse != nil:
		return p.failSteps(Fail(FailureInvalidStep, misuse))
	case s.parent == nil && p.stop != nil: // the next replay gets here again
		return p.stop
	}
	data = append(w.partial, data...)
	whole := completeRunes(data)
	w.partial = slices.Clone(data[whole:])
	if whole > 0 {
		p.emit(s, scopeOf(w.ctx).path, w.name, strings.ToValidUTF8(string(data[:whole]), "\uFFFD"))
	}
	return nil
}

// completeRunes returns the length of data without an incomplete character at its end.
func completeRunes(data []byte) int {
	for i := len(data) - 1; i >= max(0, len(data)-utf8.UTFMax); i-- {
		if utf8.RuneStart(data[i]) {
			if !utf8.FullRune(data[i:]) {
				return i
			}
			break
		}
	}
	return len(data)
}
