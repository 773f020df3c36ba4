package jobapi

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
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

// suspension collects the pending waits of a request.
type suspension struct {
	*advance
	any      jobs.Condition
	groups   jobs.GroupedWaits
	backoffs []progress
	inPlace  bool
	// permits counts the steps that wait for one, and permitSoon means that one of them has only just asked.
	permits    int
	permitSoon bool
	// more means that the worker has a result to act on. That of a member of one of the groups in started
	// matters only if no other member is pending.
	more    bool
	started []uint32
	began   time.Time
	// wokenByMember means that a part of a workflow's group has become ready, which leaves no entry.
	wokenByMember bool
	// retained is nil unless the request has wait_changes.
	retained *retainedWaits
}

func (d *advance) newSuspension() *suspension {
	return &suspension{advance: d, began: time.Now()}
}

func (s *suspension) add(w *pb.JobWait, p progress) {
	canBeGrouped := len(p.Children) > 0 || p.timer && !p.inPlace
	if canBeGrouped && len(w.Members) == 0 && s.groups.Add(w.Group, w.Settle, p.Condition) {
		return
	}
	s.any.Add(p.Condition)
	s.inPlace = s.inPlace || p.inPlace
	if p.backoff != nil {
		s.backoffs = append(s.backoffs, recorded(p.backoff, journal.Readiness{}))
	}
}

// settle suspends the job if the worker asks for that and nothing speaks against it, and otherwise
// tells the worker when to ask again.
func (s *suspension) settle(ctx context.Context) error {
	s.any.Add(s.groups.Condition())
	s.status.RecheckMs = cmp.Or(s.status.RecheckMs, s.recheckMs())
	if !s.in.Suspend || s.more || slices.ContainsFunc(s.started, s.groups.IsComplete) || s.inPlace {
		return nil
	}
	if s.replay == nil {
		if err := s.loadJournal(ctx); err != nil || s.hasNewsOfStop() {
			return err
		}
	}
	switch {
	case s.superseded():
		return nil
	case jobs.AtMostOnce(&s.job):
		return jobs.ErrAtMostOnce
	case s.stop().Immediate(&s.job):
		s.closeJournal()
		return s.complete(ctx, s.stoppedOutput(true))
	case len(s.backoffs) > 0 && !s.progressed && !s.wokenByMember && s.any.WokenByOperator(&s.job, s.replay.Journal, s.stop()):
		return s.resolve(ctx, nil, s.backoffs)
	}
	if s.retained != nil {
		s.any.Add(s.retained.Suspend())
	}
	s.closeJournal()
	err := s.park(ctx, s.any.Parking(s.read, s.in.Provisional))
	if journal.NeverStored(err) {
		return &jobs.Failure{Code: rules.FailureCannotWait, Message: err.Error()}
	}
	s.status.State = pb.JobAttemptState_JOB_ATTEMPT_STATE_SUSPENDED
	return err
}

func (s *suspension) recheckMs() uint64 {
	ms := uint64(maxRecheckMs)
	if s.any.Listens() || len(s.any.Children) > 0 || s.retained != nil && s.retained.AwaitedChildren() > 0 {
		ms = max(pollMs, pollShare*uint64((time.Since(s.began)+s.loading).Milliseconds()))
	}
	if s.skipper != nil { // a timer may be due at any moment
		ms = min(ms, pollMs)
	}
	if s.any.Permits {
		ms = min(ms, s.permitRecheckMs())
	}
	// A backoff that needs a new claim stays pending after its time.
	if now := s.node.NowMs(); s.any.UntilMs > 0 && (s.any.UntilMs > now || s.inPlace) {
		ms = min(ms, s.any.UntilMs-min(now, s.any.UntilMs))
	} else if s.any.UntilMs > 0 {
		ms = min(ms, pollMs)
	}
	return max(1, ms)
}
