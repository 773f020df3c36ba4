package deploycheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// session is one run of the worker. The checker's lock guards it.
type session struct {
	*checker
	// handlers is nil until the worker has announced some.
	handlers handlerSet
	inFlight map[string]*replay
	// activeAt is when the worker last took or finished a job, or had none to take.
	activeAt time.Time
	// progressed means that a job has got its verdict.
	progressed bool
	// over is set once the worker's reports no longer count.
	over bool
}

// replay is a job that the worker has.
type replay struct {
	*recording
	// alone means that it is a suspect, beside which the worker gets no other job.
	alone    bool
	deadline time.Time
	sdk      sdkAttempt
}

// The reasons for which a session ends, besides the exit of its worker.
var (
	errFinished = errors.New("every job has its verdict")
	errOverdue  = errors.New("a replay is overdue")
	errStalled  = errors.New("the worker takes no more jobs")
	errSilent   = errors.New("the worker did not report for the check within --start-timeout, and was killed. If it uses no SDK, " +
		"or does not get this command's environment, it may have run real jobs meanwhile: see `holdfast worker list`")
	errRealWorker = errors.New("the worker ignored " + rules.CheckVariable + ", and tried to connect as a real worker: use a current SDK, and pass the variable on to it")
)

// otherWorkersWait is how long a program with several workers has to start the next one.
const otherWorkersWait = 5 * time.Second

// runWorker starts the worker, and serves it until it has to be killed. again means that another run can
// check more jobs. load gets the worker's handlers.
func (c *checker) runWorker(outer context.Context, load func(handlerSet)) (again bool, err error) {
	ctx, end := context.WithCancelCause(outer)
	defer end(nil)
	s := &session{checker: c, inFlight: make(map[string]*replay)}
	endpoint, err := s.listen(func() { end(errRealWorker) })
	if err != nil {
		return false, err
	}
	output := new(tail)
	wait := func() {}
	if c.Attach != nil {
		c.Attach(endpoint.url) // the endpoint stays, so that the caller can shut its worker down
	} else {
		defer endpoint.close()
		if wait, err = c.startWorker(ctx, endpoint, output, end); err != nil {
			return false, err
		}
	}
	if handlers := s.awaitHandlers(ctx); handlers == nil {
		end(errSilent)
	} else if ctx.Err() == nil {
		load(handlers)
		end(s.supervise(ctx))
	}
	c.mu.Lock()
	s.over = true
	c.mu.Unlock()
	wait()
	if outer.Err() != nil {
		return false, outer.Err()
	}
	return s.afterEnd(context.Cause(ctx), output.String()), nil
}

// awaitHandlers returns nil if the worker has not announced any in time.
func (s *session) awaitHandlers(ctx context.Context) handlerSet {
	starting, cancel := context.WithTimeout(ctx, s.StartTimeout)
	defer cancel()
	if !s.await(starting, func() bool { return s.handlers != nil }) {
		return nil
	}
	others, cancel := context.WithTimeout(starting, otherWorkersWait)
	defer cancel()
	var handlers handlerSet
	s.await(others, func() bool {
		handlers = s.handlers
		return s.Attach != nil || !slices.ContainsFunc(s.Kinds, func(kind string) bool { return handlers.ofKind(kind).Kind == "" })
	})
	return handlers
}

// supervise returns why the session has to end.
func (s *session) supervise(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.activeAt = time.Now()
	for ctx.Err() == nil {
		if s.isDone() {
			return errFinished
		}
		deadline, reason := s.nextDeadline()
		if reason != nil && !time.Now().Before(deadline) {
			return reason
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(time.Until(deadline)):
		case <-ctx.Done():
		}
		s.mu.Lock()
		if reason == nil {
			s.activeAt = time.Now()
		}
	}
	return context.Cause(ctx)
}

// nextDeadline returns when the worker will be at fault, and for what. It cannot be while it has nothing to do.
func (s *session) nextDeadline() (deadline time.Time, reason error) {
	for _, r := range s.inFlight {
		if reason == nil || r.deadline.Before(deadline) {
			deadline, reason = r.deadline, errOverdue
		}
	}
	switch {
	case reason != nil:
		return deadline, reason
	case len(s.ready)+len(s.suspects) > 0:
		return s.activeAt.Add(s.StartTimeout), errStalled
	}
	return time.Now().Add(time.Hour), nil
}

// afterEnd deals with the jobs that were in flight, and reports whether to start the worker again.
func (s *session) afterEnd(cause error, output string) (again bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cause == errFinished {
		return false
	}
	s.report.WorkerOutput = output
	restarts := s.Attach == nil && cause != errRealWorker
	if cause == errRealWorker || len(s.inFlight) == 0 && !(restarts && s.progressed) {
		s.addFinding(Finding{Verdict: Unchecked, Message: s.describe(cause)})
		return false
	}
	for id, r := range s.inFlight {
		switch kind := r.Record.Identity.Kind; {
		case restarts && (!r.alone || s.progressed): // another job may be the cause, even one that is over
			s.suspects = slices.Insert(s.suspects, 0, r.recording)
		case cause == errOverdue:
			s.conclude(id, kind, Hangs, fmt.Sprintf("the replay did not end within %v: the handler blocks outside of a step", s.timeoutOf(r.recording).Round(time.Millisecond)))
		default:
			s.conclude(id, kind, Crashes, cause.Error()+" during the replay")
		}
	}
	if !restarts && !s.isDone() {
		s.addFinding(Finding{Verdict: Unchecked, Message: cause.Error()})
	}
	return restarts && !s.isDone()
}

func (s *session) describe(cause error) string {
	if _, exited := errors.AsType[exitError](cause); exited && s.handlers == nil {
		return cause.Error() + " before it reported for the check. If it uses the cluster at startup, skip that while HOLDFAST_CHECK is set"
	}
	return cause.Error()
}

// timeoutOf allows for a strict replay that diverges: it waits for the missing call as long as the first run
// took, then repeats that run's pace, and waits again.
func (s *session) timeoutOf(r *recording) time.Duration { return s.JobTimeout + 3*r.took }

// take gives the worker up to limit jobs for some handlers. It waits for one until ctx is done.
func (s *session) take(ctx context.Context, handlers []handlerID, limit int) (taken []*replay) {
	s.await(ctx, func() bool {
		taken = s.takeNow(handlers, limit)
		return len(taken) > 0
	})
	return taken
}

func (s *session) takeNow(handlers []handlerID, limit int) (taken []*replay) {
	isolating := len(s.suspects) > 0
	for _, r := range s.inFlight {
		isolating = isolating || r.alone
	}
	queue := &s.ready
	if isolating {
		queue, limit = &s.suspects, min(limit, 1-len(s.inFlight))
	}
	*queue = slices.DeleteFunc(*queue, func(r *recording) bool {
		id := r.Record.ID
		// Two exported histories may have the same ID.
		if s.over || len(taken) >= limit || !slices.Contains(handlers, r.handlerID()) || s.inFlight[id] != nil {
			return false
		}
		s.inFlight[id] = &replay{recording: r, alone: isolating, deadline: time.Now().Add(s.timeoutOf(r))}
		taken = append(taken, s.inFlight[id])
		return true
	})
	if len(taken) > 0 {
		s.activeAt = time.Now()
		s.notify()
	}
	return taken
}

// end gives a job the verdict for what the worker has observed.
func (s *session) end(seen *rehearsal.Observation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.inFlight[seen.JobID]
	if r == nil || s.over { // a repeated request
		return
	}
	r.sdk.complete(seen)
	verdict, reason := r.judge(seen)
	delete(s.inFlight, seen.JobID)
	s.activeAt, s.progressed = time.Now(), true
	s.conclude(seen.JobID, r.Record.Identity.Kind, verdict, reason)
}
