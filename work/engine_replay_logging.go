package work

import (
	"context"
	"log/slog"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// maxHeldLines limits the lines that wait for the next recorded call. Further ones are logged at once.
const maxHeldLines = 1000

func (r *plainRun) logger(ctx context.Context) *slog.Logger {
	w := r.newWriter(ctx, logStream)
	w.lenient = true
	return slog.New(slog.NewMultiHandler(slog.NewTextHandler(w, nil), quietHandler{r.logHandler(), w}))
}

func (r *plainRun) replaying(ctx context.Context) bool {
	if ctx == nil || !r.hasHandler() || r.public.stepOf(ctx) != nil {
		return false
	}
	w := r.newWriter(ctx, logStream)
	if w.loadJournal() != nil {
		return false
	}
	r.Journal.Lock()
	defer r.Journal.Unlock()
	return w.pass.replays()
}

// replays is [Run.Replaying] for a caller that holds the journal's lock.
func (p *pass) replays() bool {
	if p.live || p.returned || p.replay == nil {
		return false
	}
	return p.replay.Replaying() && !p.run.cancelDelivered()
}

// quietHandler holds the lines of a replay with the handler's stream text, and so drops them only once
// the handler has reached its next recorded call.
type quietHandler struct {
	slog.Handler
	writer *handlerWriter
}

func (h quietHandler) Handle(ctx context.Context, record slog.Record) error {
	if h.hold(ctx, record) {
		return nil
	}
	return h.Handler.Handle(ctx, record)
}

func (h quietHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return quietHandler{h.Handler.WithAttrs(attrs), h.writer}
}

func (h quietHandler) WithGroup(name string) slog.Handler {
	return quietHandler{h.Handler.WithGroup(name), h.writer}
}

func (h quietHandler) hold(ctx context.Context, record slog.Record) bool {
	w, p := h.writer, h.writer.pass
	if w.loadJournal() != nil {
		return false
	}
	p.run.Journal.Lock()
	defer p.run.Journal.Unlock()
	if !p.replays() || len(p.heldLines) >= maxHeldLines {
		return false
	}
	record = record.Clone()
	emit := func() { _ = h.Handler.Handle(ctx, record) } // slog.Logger ignores the error too
	p.heldLines = append(p.heldLines, heldLine{emit: emit, branch: branchOf(scopeOf(w.ctx).path)})
	return true
}

// releaseLines logs the held lines, because the pass will reach no further recorded call.
func (p *pass) releaseLines() {
	for _, line := range p.heldLines {
		p.run.Journal.AfterUnlock(line.emit)
	}
	p.heldLines = nil
}

// dropLines forgets the held lines of the branches for which passed is true.
func (p *pass) dropLines(passed func(branch journal.Path) bool) {
	p.heldLines = slices.DeleteFunc(p.heldLines, func(line heldLine) bool { return passed(line.branch) })
}

// joinLines is called when a branch has ended as its recorded calls have decided. It reaches no further
// call, so that of any other branch drops its held lines.
func (p *pass) joinLines(branch journal.Path) {
	p.run.Journal.Lock()
	defer p.run.Journal.Unlock()
	for i, line := range p.heldLines {
		if journal.Within(string(line.branch), string(branch)) {
			p.heldLines[i].branch = ""
		}
	}
}

// heldLine is a log line that an earlier run has probably logged. Its branch is as in [heldText].
type heldLine struct {
	emit   func()
	branch journal.Path
}
