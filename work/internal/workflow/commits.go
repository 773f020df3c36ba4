package workflow

import (
	"context"
	"slices"
)

// This file makes sure that a SQL step which was given up has written nothing. Spec 17.6.

// AwaitCommit returns once no input can give up the step before its outcome is delivered.
func (e *Execution) AwaitCommit(ctx context.Context) error {
	a := e.attempt
	allowed := make(chan struct{})
	a.mu.Lock()
	e.commit = allowed
	a.readyToCommit = append(a.readyToCommit, e)
	a.mu.Unlock()
	a.Notify()
	select {
	case <-allowed:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// RolledBack returns the permission to commit. The next transaction may need the locks of a step that is
// waiting for it.
func (e *Execution) RolledBack() {
	e.mayCommit.Store(false)
	e.attempt.Notify()
}

// allowCommit answers the oldest request of a step that is still open.
func (s *steps) allowCommit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readyToCommit = slices.DeleteFunc(s.readyToCommit, (*Execution).isOver)
	if len(s.readyToCommit) == 0 {
		return
	}
	s.committing = s.readyToCommit[0]
	s.readyToCommit = s.readyToCommit[1:]
	s.committing.mayCommit.Store(true)
	close(s.committing.commit)
}

func (a *Attempt) awaitCommit(plan *agenda) error {
	run := a.committing
	if !run.returned && run.mayCommit.Load() {
		return a.awaitSteps(plan)
	}
	a.committing = nil
	if run.returned && run.entry != nil {
		return a.storeRuns(run)
	}
	return nil
}

// recoverCommits stores the results that an earlier attempt has committed. It precedes any other input,
// which might give up their steps.
func (a *Attempt) recoverCommits() (err error) {
	for _, c := range slices.Clone(a.live.openCalls()) {
		if !c.Transactional || c.Done() || a.live.done || a.nextRun(c) == nil || c.run.interrupt != nil {
			continue
		}
		c.run.entry, err = c.run.body.FindCommitted()
		if c.run.entry != nil {
			err = a.storeRuns(c.run)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
