package jobtext

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The API has a single status, running, for all unfinished jobs. Text output tells them apart.
const (
	statusQueued     = "queued"
	statusRunning    = "running"
	statusWaiting    = "waiting"
	statusBackingOff = "backing off"
	// statusUnfinished is queued or running: only the lease tells which, and it was not read.
	statusUnfinished = "unfinished"
)

// RecordStatus returns the status as far as the record tells it.
func RecordStatus(r *registry.ProcessRecord) string {
	runs := &r.Runs
	_, stepRetry := stepInBackoff(runs)
	lastAttemptFailed := len(runs.PastLeases) > 0 && runs.PastLeases[len(runs.PastLeases)-1].Code != ""
	switch {
	case r.Status.State.Terminal():
		return r.Status.State.String()
	case r.Disposition == registry.ExternallyOwned, r.Disposition == registry.OwnerBound && r.FirstStarted != nil:
		return statusRunning // it is never dispatched again
	case stepRetry, runs.NotBeforeMs > 0 && runs.Parked == nil && lastAttemptFailed:
		return statusBackingOff
	case runs.NotBeforeMs > 0, runs.Parked != nil, len(r.HeldBackBy) > 0, r.SerialWait != nil:
		return statusWaiting
	}
	return statusUnfinished
}

// readStatus refines recordStatus with the lease, and returns the holder of a live one. It ignores
// errors, because the session role may read a record but not its lease.
func readStatus(ctx context.Context, s remote.Server, r *registry.ProcessRecord) (status, holder string) {
	var answer registry.AnswerInfo
	lease, err := s.GetProcessLease(registry.WithAnswerInfo(ctx, &answer), r.ID)
	switch status = RecordStatus(r); {
	case err == nil && lease != nil && lease.ExpiresAtMs > answer.ClockMs:
		return statusRunning, lease.Owner.OwnerID
	case err != nil || status != statusUnfinished:
		return status, ""
	case r.AbandonRequest != nil:
		return statusWaiting, ""
	}
	return statusQueued, ""
}

const (
	// maxLeaseReads limits the calls that a list makes, and leaseReaders how many run at once.
	maxLeaseReads = 2000
	leaseReaders  = 16
)

// readStatuses returns the status of each record. Leases take a call each, so it reads them only
// for kinds of which something is running, beginning with the jobs that have been started.
func readStatuses(ctx context.Context, s remote.Server, records []registry.ProcessRecord) []string {
	statuses := make([]string, len(records))
	for i := range records {
		statuses[i] = RecordStatus(&records[i])
	}
	if !slices.Contains(statuses, statusUnfinished) {
		return statuses
	}
	counts, _ := s.WorkCounts(ctx)
	idle := make(map[string]bool)
	for _, c := range counts {
		idle[c.Kind] = c.Running == 0
	}
	var started, fresh []int
	for i := range records {
		switch r := &records[i]; {
		case statuses[i] != statusUnfinished:
		case r.Runs.Attempts == 0 && r.FirstStarted == nil && r.AbandonRequest == nil:
			// Only a claim by ID leaves no trace in the record, so this holds unless the lease is read.
			statuses[i] = statusQueued
			if !idle[r.Identity.Kind] {
				fresh = append(fresh, i)
			}
		case idle[r.Identity.Kind] && r.AbandonRequest == nil:
			statuses[i] = statusQueued
		default:
			started = append(started, i)
		}
	}
	open := append(started, fresh...)
	open = open[:min(len(open), maxLeaseReads)]
	var reading sync.WaitGroup
	for share := range slices.Chunk(open, len(open)/leaseReaders+1) {
		reading.Go(func() {
			for _, i := range share {
				statuses[i], _ = readStatus(ctx, s, &records[i])
			}
		})
	}
	reading.Wait()
	return statuses
}

// LiveRows prints what a job is doing at present, and reads what the record lacks for that.
func LiveRows(ctx context.Context, t *ui.Table, s remote.Server, r *registry.ProcessRecord) {
	if r.Status.State.Terminal() {
		t.Row("status", RecordStatus(r))
		return
	}
	status, holder := readStatus(ctx, s, r)
	t.Row("status", status)
	t.Fact("worker", holder)
	if r.Suspect {
		t.Row("crash isolation", "it has lost two leases in a row, and each worker runs one such job at a time; if it was not at fault, release it")
	}
	if status != statusRunning {
		list, err := ListWorkers(ctx, s, registry.WorkerQuery{Kind: r.Identity.Kind, Limit: 1})
		if len(list.Unserved) > 0 {
			t.Row("worker", NoWorkerText)
		} else if len(list.Unmatched) > 0 && status == statusQueued && needsNewerWorker(r) {
			t.Row("worker", "some ready jobs of this kind need a higher handler version or a newer client library than any worker has")
		} else if err == nil && list.Total == 0 && !list.Complete {
			t.Row("worker", "none is known for this kind yet; the leader may not have heard from all workers")
		}
	}
	if slices.ContainsFunc(r.EventTypes, func(declared registry.ProcessEventType) bool { return declared.Name == rules.EventProgress }) {
		journalRows(ctx, t, s, r.ID)
	}
}

// recentEvents is how far back "get" looks for progress and open waits.
const recentEvents = 200

// journalRows prints a job's latest progress, and the signals and answers that it is waiting for.
func journalRows(ctx context.Context, t *ui.Table, s remote.Server, id string) {
	events, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return s.RecentEvents(ctx, id, recentEvents, page)
	})
	if err != nil {
		t.Row("progress", "cannot read events: "+err.Error())
		return
	}
	var progress registry.JSON
	var waits []*journal.Entry
	for i := range events {
		if events[i].EventType == rules.EventProgress {
			progress = events[i].Payload
		} else if entry := journal.Parse(&events[i]); entry != nil && entry.Path != "" {
			switch entry.Kind {
			case journal.KindListen, journal.KindQuestion, journal.KindReceived, journal.KindAnswered, journal.KindExpired, journal.KindInterrupted:
				waits = slices.DeleteFunc(waits, func(wait *journal.Entry) bool { return wait.Path == entry.Path })
			}
			if entry.Kind == journal.KindListen || entry.Kind == journal.KindQuestion {
				waits = append(waits, entry)
			}
		}
	}
	t.Fact("progress", ui.ValueText(progress))
	for _, wait := range waits {
		what := "signal"
		if wait.Kind == journal.KindQuestion {
			what = "an answer to"
		}
		t.Row("waiting for", fmt.Sprint(what, " ", ui.Shorten(cmp.Or(wait.Signal, wait.Path.String()), ui.MaxNameBytes)))
	}
}

// CleaningUp reports whether an unfinished process has been canceled and given time to clean up.
func CleaningUp(r *registry.ProcessRecord) bool {
	return !r.Status.State.Terminal() && r.Runs.Cancellation != nil && r.Policy.CleanupMs > 0
}

// CancelingMark returns what lists append to the status of a process with a pending cancellation.
func CancelingMark(r *registry.ProcessRecord) string {
	switch {
	case CleaningUp(r):
		return " (cleaning up)"
	case !r.Status.State.Terminal() && r.Runs.Cancellation != nil:
		return " (canceling)"
	}
	return ""
}
