package jobapi

import (
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file asks for the permits of steps, and converts their settlements. Spec 13.6.

const (
	// permitPollMs is how often a worker asks for a permit that may be moments away.
	permitPollMs = 50
	// permitsPerPollMs makes a worker with thousands of waiting steps ask less often, though within a hold.
	permitsPerPollMs = 4
)

func isNoPermit(w *pb.JobWait) bool { return w.Permit == nil }

func amountsOf(list []*pb.Amount) (amounts []registry.Amount) {
	for _, m := range list {
		amounts = append(amounts, registry.Amount{Unit: m.GetUnit(), Value: m.GetValue()})
	}
	return rules.SortedAmounts(amounts)
}

func permitRequestOf(w *pb.JobWait) (registry.PermitRequest, error) {
	m := w.Permit
	request := registry.PermitRequest{Path: w.Path, Run: m.Run, LimitKeys: m.LimitKeys, Estimate: amountsOf(m.Estimate), Once: m.Once, Cleanup: m.Cleanup}
	if err := journal.Path(w.Path).Check(); err != nil {
		return request, jobs.Fatal(rules.FailureInvalidStep, "%v", err)
	}
	return request, jobs.CheckPermit(&request)
}

// acquire asks for the permits among the waits, and adds those that are not granted to pending. It returns
// the outcomes of the steps that are denied. Most requests need no journal, and so do not read it.
func (d *advance) acquire(ctx context.Context, waits []*pb.JobWait, pending *suspension) (over []progress, err error) {
	if len(waits) > registry.MaxPermits {
		return nil, jobs.Fatal(rules.FailureInvalidStep, "more than %d steps wait for a limit: start fewer at a time, or use children", registry.MaxPermits)
	}
	requests := make([]registry.PermitRequest, len(waits))
	for i, w := range waits {
		if requests[i], err = permitRequestOf(w); err != nil {
			return nil, err
		}
	}
	var statuses []registry.PermitStatus
	err = d.unlocked(func() (err error) {
		statuses, err = d.node.AcquirePermits(ctx, d.job.ID, *d.fence(), requests)
		return err
	})
	if err != nil {
		return nil, err
	}
	if d.replay == nil && slices.ContainsFunc(statuses, func(s registry.PermitStatus) bool { return s.Stale || s.Code != "" }) {
		if err := d.loadJournal(ctx); err != nil {
			return nil, err
		}
	}
	for i, status := range statuses {
		path := journal.Path(requests[i].Path)
		switch {
		case status.Granted:
			d.status.Granted = append(d.status.Granted, requests[i].Path)
		case !status.Stale && status.Code == "":
			pending.addPermit(status)
			continue
		case d.replay.Outcome(path) != nil: // the response with the denial was lost
			over = append(over, recorded(d.replay.Outcome(path), journal.Readiness{}))
		case status.Stale:
			d.status.Stale = append(d.status.Stale, requests[i].Path)
		default:
			denied := jobs.Denied(&requests[i], status)
			denied.After = journal.Path(rules.CutText(waits[i].Permit.After, journal.MaxPathBytes))
			over = append(over, unrecorded(jobs.WaitState{Outcome: denied}))
		}
		pending.more = true
	}
	return over, nil
}

func (s *suspension) addPermit(status registry.PermitStatus) {
	s.any.Permits = true
	s.permits++
	s.inPlace = s.inPlace || status.InPlaceMs > 0 || jobs.AtMostOnce(&s.job)
	s.permitSoon = s.permitSoon || status.InPlaceMs > 0
}

// permitRecheckMs returns when to ask again for the permits that are waiting.
func (s *suspension) permitRecheckMs() uint64 {
	ms := uint64(pollMs)
	if s.permitSoon {
		ms = permitPollMs
	}
	return max(ms, uint64(s.permits/permitsPerPollMs))
}

// settlementOf converts a settlement, which may be nil. The leader warns of invalid usage when it stores
// the entry, because the step has run by then.
func settlementOf(m *pb.JobSettlement) journal.Settlement {
	settlement := journal.Settlement{Run: m.GetRun(), Usage: journal.UnitsOf(amountsOf(m.GetUsage())), Once: m.GetOnce()}
	if m.GetPauseKey() != "" {
		settlement.Pause = &journal.KeyPause{Key: rules.CutText(m.PauseKey, 2*registry.MaxLimitKeyBytes), Ms: m.PauseMs}
	}
	return settlement
}

func (d *advance) releaseOf(r *pb.JobRecord) (*journal.Entry, error) {
	path, settlement := journal.Path(r.Path), settlementOf(r.Settlement)
	if r.GetRelease() == nil || settlement.Run == 0 || path.Check() != nil {
		return nil, jobs.Fatal(rules.FailureInvalidStep, "the release of %q needs a valid path, and a settlement with a run", rules.CutText(r.Path, journal.MaxPathBytes))
	}
	settlement.Unused = r.GetRelease().Unused
	return journal.Release(path, d.lease.FencingToken, settlement), nil
}
