//go:build unix

package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// demoPoll is how often the registry is asked.
const demoPoll = 100 * time.Millisecond

// Each check returns how a promise was broken, or nil.

func sameLease(before, after *registry.ProcessLease) error {
	switch {
	case before == nil || after == nil:
		return errors.New("there is no lease")
	case after.LeaseToken != before.LeaseToken || after.FencingToken != before.FencingToken || after.ExpiresAtMs < before.ExpiresAtMs:
		return fmt.Errorf("it was %+v, and is %+v", *before, *after)
	}
	return nil
}

// stillCompleted checks that processes are completed whose completion was
// acked.
func (d *demo) stillCompleted(ctx context.Context, ended map[string]bool) error {
	for id := range ended {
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

// isRunning tells whether an attempt holds the lease and has not ended the
// process.
func (d *demo) isRunning(ctx context.Context, line demoLine) bool {
	status, err := d.client.CheckFence(ctx, line.ID, line.Token)
	if err != nil || !status.Live {
		return false
	}
	record, err := d.client.GetProcess(ctx, line.ID)
	return err == nil && !record.Status.State.Terminal()
}

func tookOver(from, to demoLine) error {
	if to.Worker == from.Worker || to.Token <= from.Token {
		return fmt.Errorf("%s had token %d, and then %s token %d", from.Worker, from.Token, to.Worker, to.Token)
	}
	return nil
}

// lateWrite checks that a write with a superseded lease is refused.
func (d *demo) lateWrite(ctx context.Context, stale *registry.ProcessLease) error {
	if stale == nil {
		return errors.New("the worker had no lease")
	}
	_, err := d.client.CompleteProcess(ctx, stale.ProcessID,
		registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`"late"`)}, stale.Fence())
	if !errors.Is(err, registry.ErrFenced) {
		return fmt.Errorf("the answer was %w", errors.Join(err, errors.New("not Fenced")))
	}
	record, err := d.client.GetProcess(ctx, stale.ProcessID)
	if err == nil && record.Status.AwaitOutput != nil && string(record.Status.AwaitOutput.Value) == `"late"` {
		err = errors.New("it ended the process")
	}
	return err
}

// awaitAll waits until all processes have ended, and shows what the workers do.
func (d *demo) awaitAll(ctx context.Context, ids []string) error {
	again := time.NewTicker(demoPoll)
	defer again.Stop()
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
		case line := <-d.team.lines:
			if line.Did == demoEnded {
				d.say("  %s sent %s", line.Worker, line.ID)
			}
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("%s has not ended: %w", ids[0], ctx.Err())
		}
	}
	return nil
}

// eachSentOnce checks that each process has exactly the two events of one run.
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
			return fmt.Errorf("the log of %s is %v", id, types)
		}
	}
	return nil
}

// statesAgree waits until all nodes answer, and checks that their states are
// equal.
func (d *demo) statesAgree(ctx context.Context) error {
	for {
		report, err := d.client.VerifyState(ctx)
		missing := err
		for _, m := range report.Members {
			if m.Hash == "" {
				missing = fmt.Errorf("%s: %s", m.ID, m.Error)
			}
		}
		if missing == nil && (!report.Agree || len(report.Members) != demoNodes) {
			return fmt.Errorf("at entry %d: %+v", report.Index, report.Members)
		} else if missing == nil {
			return nil
		}
		select {
		case <-time.After(demoPoll):
		case <-ctx.Done():
			return missing
		}
	}
}
