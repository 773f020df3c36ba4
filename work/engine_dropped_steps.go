package work

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file warns about the goroutines that a handler or step has not waited for. One that the
// function has canceled, like the loser of a race, is no mistake.

// droppedSteps lists the steps that the return of a function is about to cancel.
func (p *pass) droppedSteps(of *stepRun) (names []string) {
	for s := range p.running {
		if stepRunOf(s).parent == of && s.ctx.Err() == nil {
			names = append(names, s.source)
		}
	}
	return journal.FirstNames(names)
}

// noteDropped is called for a step or spawn that has failed with err.
func (c *call) noteDropped(ctx context.Context, name string, err error) {
	if err != errReturned {
		return
	}
	s := plainScopeOf(ctx).step
	if s == nil {
		s = &c.root
	}
	if derived := ctx.Err() != nil && ctx.Done() != s.ctx.Done(); derived || !s.succeeded {
		return
	}
	if c.pass.returned { // the job may have finished
		c.run.WarnOnce("call was dropped because its handler has returned: wait for its goroutines", "step", name)
		return
	}
	c.run.warnOfDropped([]string{string(s.path.Child(name))})
}

// warnIfCanceled is called for a step that its context has interrupted. If the handler called it with
// the context of a job that was canceled already, it may have been meant to clean up. A [Map] starts
// all its items with that context, which is no mistake.
func (c *call) warnIfCanceled(path journal.Path) {
	if c.cleanup && !c.wasLive && c.item == nil && !c.orderOf(c.step).Knows(path) && !c.replay.Has(path) {
		c.run.Warn(rules.WarningStepDropped, fmt.Sprintf("step %q did not start, because the job is canceled: "+
			"if it is part of a cleanup, call it with context.WithoutCancel", path))
	}
}
