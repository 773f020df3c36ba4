package jobapi

import (
	"context"
	"regexp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file has what only an attempt without turns stores: version markers, undelivered signals, and
// text whose source counts calls.

// version returns the value of a new version marker. Spec 9.5.
func (d *advance) version(m *pb.JobVersion) uint64 {
	first := d.job.Runs.Attempts == 1 && journal.BeginsEpoch(&d.job)
	if m.GetUnreached() || !first && (m.GetConcurrent() || !d.replay.Resumed()) {
		return 0
	}
	return uint64(m.GetLatest())
}

func reportsDeliveries(r *pb.JobRecord) bool { return len(r.Undelivered)+len(r.Delivered) > 0 }

// checkReachedReceipt fails an attempt that would drop a signal which an earlier one has taken.
func (a *attempt) checkReachedReceipt(ctx context.Context, unreached []string, find func(*journal.Journal) *journal.Entry) error {
	if len(unreached) == 0 {
		return nil
	}
	parsed, err := a.openJournal(ctx)
	if err != nil {
		return err
	}
	defer parsed.Unlock()
	receipt := find(parsed.Journal)
	if receipt != nil && slices.ContainsFunc(unreached, func(path string) bool { return journal.Within(string(receipt.Path), path) }) {
		return &jobs.Failure{Code: rules.FailureStepChanged, Message: journal.EndsEarly(receipt).Error()}
	}
	return nil
}

// recordUndelivered tells the leader which waits have taken a signal that the handler has not got.
func (a *attempt) recordUndelivered(ctx context.Context, waits []string) error {
	if len(waits) == 0 {
		return nil
	}
	parsed, err := a.openJournal(ctx)
	if err != nil {
		return err
	}
	signals := parsed.TakenBy(pathsOf(waits))
	parsed.Unlock()
	if signals == nil {
		return nil
	}
	return a.write(ctx, []journal.Write{{Entry: journal.UndeliveredNote(signals, a.lease.FencingToken)}})
}

// uncountedSource matches the source of a handler's own text if it does not say how many named calls
// precede it. The SDKs send such a source until the first named call, and its number counts other calls.
var uncountedSource = regexp.MustCompile(`^/[1-9]\d{0,8}$`)

// markUncounted keeps the state machine from taking such a number for the count. Spec 10.1.
func markUncounted(writes []registry.StreamWrite) {
	for _, w := range writes {
		for i := range w.Texts {
			if uncountedSource.MatchString(w.Texts[i].Source) {
				w.Texts[i].Source += "@"
			}
		}
	}
}
