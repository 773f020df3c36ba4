//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// pollInterval is how often a check polls the cluster.
const pollInterval = 100 * time.Millisecond

// Each check returns the violation that it found, or nil.

func sameLease(before, after *registry.ProcessLease) error {
	switch {
	case before == nil || after == nil:
		return errors.New("there is no lease")
	case after.LeaseToken != before.LeaseToken || after.FencingToken != before.FencingToken || after.ExpiresAtMs < before.ExpiresAtMs:
		return fmt.Errorf("the lease changed from %+v to %+v", *before, *after)
	}
	return nil
}

// stillCompleted checks that every job whose completion was acknowledged is still completed.
func (d *demo) stillCompleted(ctx context.Context, completed map[string]bool) error {
	for id := range completed {
		record, err := d.client.GetProcess(ctx, id)
		if err != nil {
			return err
		}
		if record.Status.State != registry.StateCompleted {
			return fmt.Errorf("%s is %s", id, record.Status.State)
		}
	}
	return nil
}

// isRunning reports whether an attempt still holds its lease and has not finished the job.
func (d *demo) isRunning(ctx context.Context, event workerEvent) bool {
	status, err := d.client.CheckFence(ctx, event.ID, event.Token)
	if err != nil || !status.Live {
		return false
	}
	record, err := d.client.GetProcess(ctx, event.ID)
	return err == nil && !record.Status.State.Terminal()
}

func tookOver(from, to workerEvent) error {
	if to.Worker == from.Worker || to.Token <= from.Token {
		return fmt.Errorf("%s held fencing token %d, then %s held %d", from.Worker, from.Token, to.Worker, to.Token)
	}
	return nil
}

// lateWrite checks that a write with a superseded lease is rejected.
func (d *demo) lateWrite(ctx context.Context, stale *registry.ProcessLease) error {
	if stale == nil {
		return errors.New("the worker had no lease")
	}
	_, err := d.client.CompleteProcess(ctx, stale.ProcessID,
		registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`"late"`)}, stale.Fence())
	if !errors.Is(err, registry.ErrFenced) {
		return fmt.Errorf("unexpected response: %w", errors.Join(err, errors.New("want Fenced")))
	}
	record, err := d.client.GetProcess(ctx, stale.ProcessID)
	if err == nil && record.Status.AwaitOutput != nil && string(record.Status.AwaitOutput.Value) == `"late"` {
		err = errors.New("the write completed the job")
	}
	return err
}

// awaitAll waits until all jobs have finished, and reports the workers' progress.
func (d *demo) awaitAll(ctx context.Context, ids []string) error {
	again := time.Tick(pollInterval)
	for len(ids) > 0 {
		record, err := d.client.GetProcess(ctx, ids[0])
		if err != nil {
			return err
		}
		if record.Status.State.Terminal() {
			ids = ids[1:]
			continue
		}
		select {
		case event := <-d.workers.events:
			if event.Action == actionCompleted {
				d.logf("  %s sent %s", event.Worker, event.ID)
			}
		case <-again:
		case <-ctx.Done():
			return fmt.Errorf("%s did not finish: %w", ids[0], ctx.Err())
		}
	}
	return nil
}

// eachSentOnce checks that each job has exactly the two events of a single run: one step and the
// completion.
func (d *demo) eachSentOnce(ctx context.Context, ids []string) error {
	for _, id := range ids {
		page, err := d.client.EventsAfter(ctx, id, 0, registry.PageRequest{})
		if err != nil {
			return err
		}
		var types []string
		for _, event := range page.Items {
			types = append(types, event.EventType)
		}
		if !slices.Equal(types, []string{work.EventStep, registry.EventCompleted}) {
			return fmt.Errorf("the events of %s are %v", id, types)
		}
	}
	return nil
}

// statesAgree waits until every node responds, and checks that their state hashes are equal.
func (d *demo) statesAgree(ctx context.Context) error {
	for {
		report, err := d.client.VerifyState(ctx)
		missing := err
		for _, m := range report.Members {
			if m.Hash == "" {
				missing = fmt.Errorf("%s: %s", m.ID, m.Error)
			}
		}
		if missing == nil && (!report.Agree || len(report.Members) != Nodes) {
			return fmt.Errorf("at log index %d: %+v", report.Index, report.Members)
		} else if missing == nil {
			return nil
		}
		if !retry.Sleep(ctx, pollInterval) {
			return missing
		}
	}
}
