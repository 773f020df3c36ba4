package work

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// handlerWriter writes the text of a handler outside its steps.
type handlerWriter struct {
	streamWriter
	ctx  context.Context
	pass *pass
}

func (r *plainRun) stream(ctx context.Context, name string) io.Writer { return r.newWriter(ctx, name) }

func (r *plainRun) newWriter(ctx context.Context, name string) *handlerWriter {
	r.Journal.Lock()
	defer r.Journal.Unlock()
	p := r.pass
	if s := plainScopeOf(ctx).step; s != nil && s.pass.run == r {
		p = s.pass
	}
	return &handlerWriter{streamWriter: streamWriter{step: &p.root.stepFunction, name: name}, ctx: ctx, pass: p}
}

func (w *handlerWriter) Write(p []byte) (int, error) { return w.writeInParts(p, w.write) }

func (w *handlerWriter) write(data []byte) error {
	if err := w.loadJournal(); err != nil {
		return err
	}
	p := w.pass
	p.run.Journal.Lock()
	defer p.run.Journal.Unlock()
	text, err := w.accept(data)
	if err = cmp.Or(err, p.stop); err != nil { // after a stop, the next replay gets here again
		return err
	}
	if text != "" {
		p.emit(scopeOf(w.ctx).path, w.name, text)
	}
	return nil
}

// loadJournal tells a handler that writes before its first step whether it is being replayed.
func (w *handlerWriter) loadJournal() error {
	r := w.pass.run
	r.Journal.Lock()
	known := w.pass.replay != nil || r.Journal.Entries == nil && r.Number == 1 && r.KeptEvents() == 0
	r.Journal.Unlock()
	if known {
		return nil
	}
	c := r.enter(w.ctx, namedCall)
	defer c.leave()
	return c.load(w.ctx)
}

// handlerText is the part of a pass that decides on the text which the handler writes outside steps.
// Spec 10.4.
type handlerText struct {
	// names counts the handler's own steps, waits and children, and so identifies a stretch of its code.
	names int
	// branches counts them by scope, for the text of other goroutines, which reach them in any order.
	branches map[journal.Path]*branch
	// held is the text of a stretch that an earlier run has probably stored. live is set once the pass
	// has done something new.
	held      []heldText
	heldBytes int
	live      bool
	// heldLines has the lines of that stretch for the worker's logger.
	heldLines []heldLine
}

// branch is the current stretch of code in one scope.
type branch struct {
	names   int
	streams []string
}

type heldText struct {
	registry.StreamText
	// branch is the scope of the goroutine that wrote it, or empty for the handler's own.
	branch journal.Path
}

func (h *handlerText) branch(scope journal.Path) *branch {
	if h.branches == nil {
		h.branches = make(map[journal.Path]*branch)
	}
	if h.branches[scope] == nil {
		h.branches[scope] = new(branch)
	}
	return h.branches[scope]
}

// branchOf returns the scope of the calling goroutine, or "" if that is the handler's own or has none.
func branchOf(scope journal.Path) journal.Path {
	if scope.Check() != nil || inspectStack().handler {
		return ""
	}
	return scope
}

// emit queues the text of the handler.
func (p *pass) emit(scope journal.Path, stream, text string) {
	t, streams := heldText{StreamText: registry.StreamText{Stream: stream, Text: text}}, &p.root.streams
	if branchOf(scope) == "" {
		t.Source = "/" + strconv.Itoa(p.names)
	} else {
		b := p.branch(scope)
		t.Source, t.branch, streams = "/"+string(scope)+"/"+strconv.Itoa(b.names), scope, &b.streams
	}
	if t.First = !slices.Contains(*streams, stream); t.First {
		*streams = append(*streams, stream)
	}
	p.held, p.heldBytes = append(p.held, t), p.heldBytes+len(text)
	if p.live || p.replay == nil || !p.replay.Replaying() {
		p.sendHeld()
	} else if p.heldBytes > registry.MaxStreamBytes {
		p.goLive()
	}
}

// passedName is called when the handler has reached one of its steps, waits or children. If that is
// recorded, so is the text before it, but not what other goroutines have written meanwhile.
func (p *pass) passedName(scope journal.Path, recorded func() bool) {
	p.names, p.root.streams = p.names+1, nil
	for outer := scope; outer != ""; outer = outer.Parent() {
		b := p.branch(outer)
		b.names, b.streams = b.names+1, nil
	}
	if len(p.held)+len(p.heldLines) == 0 || !recorded() {
		return
	}
	joined := inspectStack().handler
	passed := func(branch journal.Path) bool {
		return joined || branch == "" || journal.Within(string(scope), string(branch))
	}
	p.dropLines(passed)
	p.held = slices.DeleteFunc(p.held, func(t heldText) bool {
		stored := passed(t.branch)
		if stored {
			p.heldBytes -= len(t.Text)
		}
		return stored
	})
}

// goLive sends the held text. The recorded calls that have not been reached were probably removed from
// the code.
func (p *pass) goLive() {
	p.live = true
	p.sendHeld()
	p.releaseLines()
}

func (p *pass) sendHeld() {
	for _, t := range p.held {
		p.run.QueueText(t.StreamText)
	}
	p.held, p.heldBytes = p.held[:0], 0
}
