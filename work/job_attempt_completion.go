package work

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// releaseTimeout bounds the final writes of an attempt or of a shutdown.
const releaseTimeout = 5 * time.Second

// finishAttempt writes the result of an attempt: it completes the job if there is an output, and
// releases the lease.
func (w *Worker) finishAttempt(writeCtx context.Context, run *Run, end *result) (Outcome, error) {
	outcome, err := end.outcome, error(nil)
	if end.output != nil {
		outcome, err = w.complete(writeCtx, run, end)
		if _, released := w.registry.(registry.Batches); released && err == nil && end.retry == nil {
			run.lease.Close()
			return outcome, nil
		}
	}
	if outcome == OutcomeLost && run.mayHaveBegun() {
		run.lease.Close()
		if w.abandonLost(writeCtx, run.process.ID, run.granted.Owner) {
			return OutcomeAbandoned, err
		}
		return outcome, err
	}
	ctx, cancel := context.WithTimeout(writeCtx, releaseTimeout)
	defer cancel()
	release := end.release(ctx, run.lease)
	if end.parking != nil && release != nil && !retry.Transient(release) {
		outcome, err = OutcomeRetried, release
		release = run.lease.ReleaseForRetry(ctx, registry.Retry{Failure: &registry.RunFailure{Code: FailureCannotWait, Message: journal.Truncate(release.Error())}})
	}
	if release != nil {
		w.logger.Warn("failed to release lease; leaving it to expire", "job", run.process.ID, "error", release)
	}
	return outcome, err
}

// complete finishes the job. If the registry rejects the output, the job fails instead, with that
// error as its message, and end gets the error for the log.
func (w *Worker) complete(writeCtx context.Context, run *Run, end *result) (Outcome, error) {
	output, outcome, unknown := *end.output, end.outcome, false
	store := func(write func(context.Context) error) error {
		return run.store(writeCtx, func(ctx context.Context) error {
			err := write(ctx)
			unknown = unknown || err != nil && !registry.IsDefinite(err)
			return err
		})
	}
	inline := func(ctx context.Context) error { return run.lease.CompleteAndRelease(ctx, output) }
	var err error
	oversized := len(output.Value) > registry.MaxJSONBytes
	if !oversized {
		err = store(inline)
	}
	if oversized || journal.TooManyBytes(err, output.Value) {
		if err = checkJSON(output.Value); err == nil {
			err = run.upload(writeCtx, output.Value, func(large registry.LargeValue) error {
				return store(func(ctx context.Context) error { return run.finishWithLargeResult(ctx, large) })
			})
		}
	}
	code, final := FailureOutput, journal.NeverStored(err)
	if rules.RejectedByProxy(err) {
		code, final = FailureRequestTooLarge, run.process.Disposition != registry.Rerunnable
	}
	if final {
		output, outcome, end.err = journal.Failed(code, err.Error()), OutcomeFailed, errors.Join(end.err, err)
		err = store(inline)
	}
	if unknown && errors.Is(err, registry.ErrFenced) && w.hasEnded(writeCtx, run, output.Kind) {
		// An earlier try, whose response was lost, completed the job and released the lease.
		err = nil
	}
	if rules.RejectedByProxy(err) && !final {
		failure, _ := failureOf(err)
		end.retry, end.err = retryOf(err, &failure), err
		return OutcomeRetried, nil
	}
	switch registry.CodeOf(err) {
	case 0:
		return outcome, nil
	case registry.CodeTerminal, registry.CodeReplayConflict, registry.CodeNotFound:
		return OutcomeReleased, errors.Join(ErrProcessEnded, err)
	}
	w.logger.Warn("failed to record job result", "job", run.process.ID, "outcome", outcome, "error", err)
	return OutcomeLost, err
}

// hasEnded reports whether the job has finished in the state that kind implies.
func (w *Worker) hasEnded(writeCtx context.Context, run *Run, kind registry.OutputKind) bool {
	ctx, cancel := context.WithTimeout(writeCtx, releaseTimeout)
	defer cancel()
	record, err := w.registry.GetProcess(ctx, run.process.ID)
	return err == nil && record.Life == run.process.Life && record.Status.State == kind.State()
}

// retryWhileTrusted retries an idempotent write after transient errors, for as long as the lease is
// trusted.
func retryWhileTrusted(writeCtx context.Context, lease *client.Lease, write func(context.Context) error) error {
	for tries := 1; ; tries++ {
		ctx, cancel := context.WithTimeout(writeCtx, lease.TrustLeft())
		err := write(ctx)
		cancel()
		if !retry.Transient(err) || retry.StateFull(err) {
			return err
		}
		wait := retry.Delay(registry.AsError(err), tries)
		if lease.TrustLeft() <= wait || !retry.Sleep(writeCtx, wait) {
			return err
		}
	}
}

// abandonLost abandons an owner_bound job that this worker started and whose lease it lost. No
// worker may start the job again, and no other will consider its owner dead while this process
// runs. The claim uses the attempt's identity, so it recovers the lease if that is still live. If
// it fails, for example because another owner holds the lease, the next sweep retries. Spec A22.
func (w *Worker) abandonLost(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity) (written bool) {
	written, err := w.claimAndAbandon(ctx, processID, owner)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch code := registry.CodeOf(err); code {
	case 0, registry.CodeNotFound, registry.CodeTerminal, registry.CodeReplayConflict:
		delete(w.orphans, processID)
	default:
		w.orphans[processID] = owner
		w.logger.Warn("failed to abandon at-most-once job after losing its lease; will retry", "job", processID, "error", err)
	}
	return written
}

func (w *Worker) abandonOrphans(ctx context.Context) {
	w.mu.Lock()
	orphans := maps.Clone(w.orphans)
	w.mu.Unlock()
	for id, owner := range orphans {
		w.abandonLost(ctx, id, owner)
	}
}

func (w *Worker) claimAndAbandon(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity) (bool, error) {
	lease, err := w.claim(ctx, processID, owner)
	if err != nil {
		return false, err
	}
	defer lease.Release(ctx)
	record, err := w.registry.GetProcess(ctx, processID)
	if err != nil || record.Status.State.Terminal() || record.FirstStarted == nil || !record.FirstStarted.Owner.SameIncarnation(owner) {
		return false, err
	}
	err = retryWhileTrusted(ctx, lease, func(ctx context.Context) error {
		_, err := lease.CompleteProcess(ctx, abandoned(registry.WriterOwnerDrain, &owner))
		return err
	})
	return err == nil, err
}

// claim acquires the lease of a specific job, outside of ClaimNext.
func (w *Worker) claim(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity, opts ...client.LeaseOption) (*client.Lease, error) {
	return client.Claim(ctx, w.registry, processID, owner, w.leaseTTL, opts...)
}
