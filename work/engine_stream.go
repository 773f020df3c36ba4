package work

import (
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// loadJournal tells a handler that writes before its first step whether it is being replayed.
func (w *streamWriter) loadJournal() error {
	r := w.run
	r.journal.mu.Lock()
	known := w.step.pass.replay != nil || r.journal.entries == nil && r.attempt == 1 && r.keptEvents() == 0
	r.journal.mu.Unlock()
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

// emit queues the text of a step or of the handler.
func (p *pass) emit(s *stepRun, scope journal.Path, stream, text string) {
	t, streams := heldText{StreamText: registry.StreamText{Stream: stream, Source: s.source, Text: text}}, &s.streams
	switch {
	case s.parent != nil:
	case branchOf(scope) == "":
		t.Source = "/" + strconv.Itoa(p.names)
	default:
		b := p.branch(scope)
		t.Source, t.branch, streams = "/"+string(scope)+"/"+strconv.Itoa(b.names), scope, &b.streams
	}
	if t.First = !slices.Contains(*streams, stream); t.First {
		*streams = append(*streams, stream)
	}
	if s.parent != nil {
		p.run.queueText(t.StreamText)
		return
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
		p.run.queueText(t.StreamText)
	}
	p.held, p.heldBytes = p.held[:0], 0
}
