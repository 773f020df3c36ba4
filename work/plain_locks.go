package work

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// This file keeps a plain job from being suspended while its handler holds a lock. The lock would be released
// meanwhile, and the replay would act on what the handler had read under it.

// heldLock is a lock that a plain handler has taken outside its steps.
type heldLock struct {
	line   string
	isHeld func() bool
}

// BeforeLock implements locks.Guard.
func (p *plainHost) BeforeLock() {
	if loop := p.started(); loop != nil {
		loop.Workflow().BeforeLock()
	}
}

// AfterLock implements locks.Guard.
func (p *plainHost) AfterLock(isHeld func() bool) {
	if workflow.CallerRole() != workflow.Handler {
		return
	}
	a, lock := p.attempt, heldLock{workflow.CallerLine(), isHeld}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.locks = slices.DeleteFunc(a.locks, func(earlier heldLock) bool { return !earlier.isHeld() })
	a.locks = append(a.locks, lock)
}

// checkLocks expects the attempt's lock.
func (a *attempt) checkLocks() error {
	for _, lock := range a.locks {
		if lock.isHeld() {
			return Fail(FailureInvalidStep, fmt.Errorf("the job cannot be suspended while it holds the lock that it took at %s: "+
				"take the lock inside a step, or give the job a serial key", lock.line))
		}
	}
	return nil
}
