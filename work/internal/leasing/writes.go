package leasing

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// AppendSome is like Append for as many of the writes as fit into one atomic batch, and returns their number.
func (a *Attempt) AppendSome(ctx context.Context, writes []journal.Write) (int, error) {
	batches, ok := a.Shared.Registry.(registry.Batches)
	if !ok {
		return 0, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Batches")
	}
	// A write with an upload goes alone, so that an expired receipt is known to be its own.
	writes = writes[:min(len(writes), registry.MaxBatchOperations)]
	if i := slices.IndexFunc(writes, needsUpload); i >= 0 {
		writes = writes[:max(i, 1)]
	}
	var appends []int
	var answers []registry.OperationAnswer
	err := a.storeWrite(ctx, writes[0], func() (err error) {
		var operations []registry.Operation
		if operations, appends, err = journal.Batch(a.Process.ID, a.Granted.Fence(), writes); err != nil {
			return err
		}
		a.FlushText(0)
		ctx := a.WhileLeased(ctx)
		return journal.Unbatched(a.Store(ctx, func(ctx context.Context) (err error) {
			if err = a.Lease.Err(); err == nil {
				answers, err = batches.Batch(ctx, operations)
			}
			return err
		}))
	})
	if rules.RejectedByProxy(err) && len(appends) > 1 {
		return a.AppendSome(ctx, writes[:len(appends)/2])
	}
	if err != nil {
		return 0, err
	}
	for i, at := range appends {
		event := &answers[at].Append.Event
		a.Journal.stored(writes[i].Entry, event.Sequence, event.OccurredAtMs)
	}
	return len(appends), nil
}

// Append stores an entry. The effect has already happened, so Append keeps trying for as long as the lease
// is trusted, even if ctx is done. It expects the journal's lock.
func (a *Attempt) Append(ctx context.Context, entry *journal.Entry) error {
	var stored registry.AppendedEvent
	err := a.storeWrite(ctx, journal.Write{Entry: entry}, func() (err error) {
		var request registry.ProcessEventAppendRequest
		for request, err = entry.Request(); err == nil && len(request.Payload) > registry.MaxJSONBytes && entry.Shrink(); {
			request, err = entry.Request()
		}
		if err != nil {
			return err
		}
		a.FlushText(0)
		ctx := a.WhileLeased(ctx)
		write := func(ctx context.Context) (err error) {
			stored, err = a.Lease.Append(ctx, request)
			return err
		}
		if entry.Kind == journal.KindWarning { // it must not wait for room, which the job's end may free
			return RetryWhileTrusted(ctx, a.Lease, write)
		}
		return a.Store(ctx, write)
	})
	if err == nil {
		a.Journal.stored(entry, stored.Sequence, stored.OccurredAtMs)
	}
	return err
}

// stored adds an entry that this attempt has written.
func (j *Journal) stored(entry *journal.Entry, sequence, atMs uint64) {
	entry.Sequence, entry.AtMs = sequence, atMs
	j.observeClock(entry.AtMs)
	if !j.learn(entry.Sequence) {
		return
	}
	j.add(entry)
	if j.Origin != nil {
		j.written = append(j.written, entry)
	}
}

// needsUpload reports whether a write has a value that is too large, or that belongs to another job.
func needsUpload(w journal.Write) bool {
	return jobs.HasOversizedInput(w.Child) || w.Entry.Large != nil || w.Entry.NeedsValueStore()
}

// storeWrite calls store, after moving the value of a write to the value store if it needs that. It
// expects the journal's lock, and releases it meanwhile.
func (a *Attempt) storeWrite(ctx context.Context, w journal.Write, store func() error) (err error) {
	j, value := &a.Journal, w.Entry.Value
	spawn := j.Entries.Start(w.Entry.Path)
	j.writes++
	defer func() { j.writes-- }()
	a.UnstoredBytes.Add(int64(len(value)))
	defer a.UnstoredBytes.Add(-int64(len(value)))
	j.Unlocked(func() {
		defer a.ReclaimSlot()
		switch {
		case !needsUpload(w):
			err = store()
		case w.Child != nil:
			err = a.Upload(ctx, w.Child.Input.Metadata, func(large registry.LargeValue) error { jobs.SetLargeInput(w.Child, large); return store() })
		default:
			if w.Entry.Large != nil {
				value, err = a.Download(registry.ValueLocation{ProcessID: spawn.Child, Entry: registry.EntryResult})
			}
			if err == nil {
				err = a.Upload(ctx, value, func(large registry.LargeValue) error { w.Entry.SetLarge(large); return store() })
			}
		}
	})
	return err
}

// fullWarningInterval is how often a worker logs that its jobs are waiting for memory.
const fullWarningInterval = time.Minute

// Store makes an idempotent write to the job. If the state is full, it yields and returns ErrWaiting, or
// waits for room if another attempt would repeat work.
func (a *Attempt) Store(ctx context.Context, write func(context.Context) error) error {
	return a.AwaitQuota(ctx, a.Owner.VacateSlot, func() error { return RetryWhileTrusted(ctx, a.Lease, write) })
}

// AwaitQuota repeats a write while the cluster's state is full, until the attempt has yielded.
func (a *Attempt) AwaitQuota(ctx context.Context, yields func(blockedAt time.Time) bool, write func() error) error {
	began := time.Now()
	for tries := 1; ; tries++ {
		err := write()
		if !retry.StateFull(err) || a.Owner.StopsWaiting() {
			return err
		}
		a.Shared.warnFull(a, err)
		if yields(began) {
			return ErrWaiting
		}
		if !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			return err
		}
	}
}

func (s *Shared) warnFull(a *Attempt, err error) {
	now := time.Now()
	if last := s.warnedFull.Load(); (last == nil || now.Sub(*last) >= fullWarningInterval) && s.warnedFull.CompareAndSwap(last, &now) {
		s.Logger.Warn("cluster state is full; jobs are waiting for room", "job", a.Process.ID, "error", err)
	}
}
