package work

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file drops the text and the log lines that a replay of a plain handler would repeat. Unlike those of
// a workflow, they can come from any goroutine, and are sent at once.

func (p *plainHost) defersProgress(registry.JSON) bool { return false }

// position returns the latest turn, and whether an earlier run has had it.
func (p *plainHost) position() (turn uint64, replaying bool) {
	if loop := p.started(); loop != nil {
		if turn, replaying, known := loop.Plain.Position(); known {
			return turn, replaying
		}
	}
	p.attempt.Journal.Lock()
	defer p.attempt.Journal.Unlock()
	return 0, p.replays
}

func (p *plainHost) silent() bool {
	_, replaying := p.position()
	return replaying
}

func (p *plainHost) replaying(ctx context.Context) bool {
	return ctx != nil && p.run.stepOf(ctx) == nil && p.silent()
}

func (p *plainHost) stream(_ context.Context, name string) io.Writer {
	return &handlerWriter{streamWriter{step: &p.text, name: name}, p}
}

func (p *plainHost) logger(context.Context) *slog.Logger {
	stream := slog.NewTextHandler(&handlerWriter{streamWriter{step: &p.text, name: logStream, lenient: true}, p}, nil)
	return slog.New(turnHandler{slog.NewMultiHandler(stream, p.attempt.logHandler()), p.silent})
}

// handlerWriter writes the text of a plain handler and its goroutines. Each turn is one source, of the
// form whose text a node withdraws if its attempt has failed. Spec 10.1.
type handlerWriter struct {
	streamWriter
	host *plainHost
}

func (w *handlerWriter) Write(text []byte) (int, error) {
	if loop := w.host.started(); loop != nil && loop.Halted() != nil { // the next replay gets here again
		return 0, plainError(loop.Halted())
	}
	turn, replaying := w.host.position()
	if replaying {
		return len(text), nil
	}
	j := &w.host.attempt.Journal
	j.Lock()
	if source := fmt.Sprint("/", turn); source != w.step.source {
		w.step.source, w.step.streams = source, nil
	}
	j.Unlock()
	return w.streamWriter.Write(text)
}
