package work

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file stores the trace with the journal's entries. Each write has all the events that are not known
// to be stored, so concurrent writes leave no gap, in whatever order they succeed. Spec 9.11.

const (
	// maxSharedEvents is how many events concurrent writes may repeat. With more, one write goes first.
	maxSharedEvents = 16
	// maxUnstoredIdleTime is how long a strict function may spend between calls before its next step is
	// taken for a choice, which is stored before the step runs.
	maxUnstoredIdleTime = 50 * time.Millisecond
)

// withTrace adds the unstored events to an entry, and calls write.
func (r *plainRun) withTrace(ctx context.Context, entry *journal.Entry, write func() error) error {
	j := &r.Journal
	switch {
	case !entry.Carries():
		return write()
	case !entry.Takes(r.trace.Unstored()):
		if err := r.storeTrace(ctx, r.trace.Len()); err != nil {
			return err
		}
		return write()
	}
	written := false
	if len(r.trace.Unstored()) > maxSharedEvents {
		err := j.Exclusively(r.tracing, func() error {
			if written = len(r.trace.Unstored()) > maxSharedEvents; written {
				return r.attachTrace(ctx, entry, write)
			}
			return nil
		})
		if written {
			return err
		}
	}
	return r.attachTrace(ctx, entry, write)
}

// storeTrace stores at least the first n events, in notes.
func (r *plainRun) storeTrace(ctx context.Context, n int) error {
	j := &r.Journal
	if r.trace.Stored() >= n {
		return nil
	}
	return j.Exclusively(r.tracing, func() error {
		if r.trace.Stored() >= n {
			return nil
		}
		return r.attachTrace(ctx, nil, func() error { return nil })
	})
}

func (r *plainRun) attachTrace(ctx context.Context, carrier *journal.Entry, write func() error) error {
	trace := r.trace
	n := trace.Len()
	for _, note := range journal.Attach(trace.Unstored(), carrier, r.Granted.FencingToken) {
		if err := r.record(ctx, note.Entry); err != nil {
			return err
		}
	}
	if err := write(); err != nil {
		return err
	}
	trace.MarkStored(n)
	return nil
}

func (r *plainRun) afterFirstRead() {
	r.failing, r.spawning, r.tracing = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	r.trace = r.Journal.Entries.Trace(journal.LastContinue(&r.Process))
	r.trace.Strict = rules.Strict(&r.Process)
}

// record stores an entry together with the trace.
func (r *plainRun) record(ctx context.Context, entry *journal.Entry) error {
	return r.withTrace(ctx, entry, func() error { return r.Append(ctx, entry) })
}

// recordSome stores as many of the writes as fit into one atomic batch, and returns their number.
func (r *plainRun) recordSome(ctx context.Context, writes []journal.Write) (written int, err error) {
	err = r.withTrace(ctx, writes[0].Entry, func() (err error) {
		written, err = r.AppendSome(ctx, writes)
		return err
	})
	return written, err
}
