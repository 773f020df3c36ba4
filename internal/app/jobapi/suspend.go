package jobapi

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

const (
	// Waits up to these lengths stay in the worker.
	shortTimerMs   = 200
	shortBackoffMs = 2000
	// pollMs is how often a worker looks for signals and children while steps are in flight. For a long
	// journal, the pause is at least pollShare times as long as the look.
	pollMs    = 200
	pollShare = 20
	// maxRecheckMs bounds the drift between the worker's clock and the cluster's.
	maxRecheckMs = 10_000
)

// condition is what a pending wait needs. Any one of its parts may be enough.
type condition struct {
	untilMs  uint64
	signals  bool
	names    jobs.WaitNames
	children []string
	// inPlace keeps the job from being suspended.
	inPlace bool
	// backoff is the retry of an earlier attempt, whose delay an operator can waive.
	backoff *journal.Entry
}

func (c *condition) add(other condition) {
	if other.untilMs > 0 && (c.untilMs == 0 || other.untilMs < c.untilMs) {
		c.untilMs = other.untilMs
	}
	c.signals, c.inPlace, c.children = c.signals || other.signals, c.inPlace || other.inPlace, append(c.children, other.children...)
	c.names.Add(other.names)
}

// suspension collects the pending waits of a request.
type suspension struct {
	*advance
	any      condition
	groups   map[uint32]*registry.ChildWait
	backoffs []progress
	// more means that the worker has a result to act on. That of a member of one of the groups in started
	// matters only if no other member is pending.
	more    bool
	started []uint32
	began   time.Time
}

func newSuspension(d *advance) *suspension {
	return &suspension{advance: d, groups: make(map[uint32]*registry.ChildWait), began: time.Now()}
}

func (s *suspension) add(w *pb.JobWait, c condition) {
	if w.Group > 0 && len(w.Members) == 0 && len(c.children) > 0 {
		s.groups[w.Group] = cmp.Or(s.groups[w.Group], &registry.ChildWait{FailFast: !w.Settle})
		s.groups[w.Group].ProcessIDs = append(s.groups[w.Group].ProcessIDs, c.children...)
		return
	}
	s.any.add(c)
	if c.backoff != nil {
		s.backoffs = append(s.backoffs, progress{result: c.backoff})
	}
}

// addOver takes note of a wait that has ended. With thousands of children some have always just
// finished, and must not keep their parent from being suspended.
func (s *suspension) addOver(w *pb.JobWait, result *journal.Entry) {
	if w.Group > 0 && len(w.Members) == 0 && (w.Settle || !result.Failure()) {
		s.started = append(s.started, w.Group)
	} else {
		s.more = true
	}
}

// settle suspends the job if the worker asks for that and nothing speaks against it, and otherwise
// tells the worker when to ask again.
func (s *suspension) settle(ctx context.Context) error {
	s.status.RecheckMs = cmp.Or(s.status.RecheckMs, s.recheckMs())
	complete := func(group uint32) bool { return s.groups[group] == nil }
	switch {
	case !s.in.Suspend || s.more || slices.ContainsFunc(s.started, complete) || s.any.inPlace:
		return nil
	case jobs.AtMostOnce(&s.job):
		return jobs.ErrAtMostOnce
	case s.stop().Immediate(&s.job):
		return s.complete(ctx, s.stoppedOutput(true))
	case len(s.backoffs) > 0 && s.wokenByOperator():
		return s.resolve(ctx, nil, s.backoffs)
	}
	var children []registry.ChildWait
	for _, number := range slices.Sorted(maps.Keys(s.groups)) {
		children = append(children, *s.groups[number])
	}
	for _, id := range s.any.children {
		children = append(children, registry.ChildWait{ProcessIDs: []string{id}})
	}
	parking := journal.Parking(s.read, s.any.untilMs, s.any.signals, children)
	parking.Provisional = s.in.Provisional
	s.any.names.Record(&parking)
	err := s.node.Park(ctx, s.completion(), parking)
	if journal.NeverStored(err) {
		return &jobs.Failure{Code: rules.FailureCannotWait, Message: err.Error()}
	}
	s.status.State = pb.JobAttemptState_JOB_ATTEMPT_STATE_SUSPENDED
	return err
}

func (s *suspension) recheckMs() uint64 {
	ms := uint64(maxRecheckMs)
	if s.any.signals || len(s.any.children)+len(s.groups) > 0 {
		ms = max(pollMs, pollShare*uint64((time.Since(s.began)+s.loading).Milliseconds()))
	}
	// A backoff that needs a new claim stays pending after its time.
	if now := s.node.NowMs(); s.any.untilMs > 0 && (s.any.untilMs > now || s.any.inPlace) {
		ms = min(ms, s.any.untilMs-min(now, s.any.untilMs))
	} else if s.any.untilMs > 0 {
		ms = min(ms, pollMs)
	}
	return max(1, ms)
}

// wokenByOperator reports that the job was woken although nothing that it waits for has happened.
func (s *suspension) wokenByOperator() bool {
	return !s.progressed && !s.stop().Requested() && s.replay.Released(&s.job, s.any.signals)
}
