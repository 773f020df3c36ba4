package work

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// releaseTimeout bounds the writes with which a worker stops.
const releaseTimeout = 5 * time.Second

// finishAttempt writes the result: it ends the process if there is an output,
// and gives the lease back.
func (w *Worker) finishAttempt(writeCtx context.Context, run *Run, end result) (Outcome, error) {
	outcome, err := end.outcome, error(nil)
	if end.output != nil {
		outcome, err = w.complete(writeCtx, run, end)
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
		release = run.lease.ReleaseForRetry(ctx, registry.Retry{Failure: &registry.RunFailure{Code: FailureCannotWait, Message: truncate(release.Error())}})
	}
	if release != nil {
		w.logger.Warn("a release failed: the lease will expire", "job", run.process.ID, "error", release)
	}
	return outcome, err
}

// complete ends the process. If the registry refuses the output, the process
// fails instead, with the refusal as the message.
func (w *Worker) complete(writeCtx context.Context, run *Run, end result) (Outcome, error) {
	output, unknown := *end.output, false
	write := func(ctx context.Context) error {
		err := run.lease.CompleteAndRelease(ctx, output)
		unknown = unknown || err != nil && !registry.IsDefinite(err)
		return err
	}
	err, outcome := retryWhileTrusted(writeCtx, run.lease, write), end.outcome
	if neverStored(err) {
		output, outcome = failed(FailureOutput, err.Error()), OutcomeFailed
		err = retryWhileTrusted(writeCtx, run.lease, write)
	}
	if unknown && errors.Is(err, registry.ErrFenced) && w.hasEnded(writeCtx, run, output.Kind) {
		// An earlier attempt ended the process and released the lease.
		err = nil
	}
	switch registry.CodeOf(err) {
	case 0:
		return outcome, nil
	case registry.CodeTerminal, registry.CodeReplayConflict, registry.CodeNotFound:
		return OutcomeReleased, errors.Join(ErrProcessEnded, err)
	}
	w.logger.Warn("the end of a process could not be written", "job", run.process.ID, "outcome", outcome, "error", err)
	return OutcomeLost, err
}

// hasEnded tells whether the process has ended in the way that the output says.
func (w *Worker) hasEnded(writeCtx context.Context, run *Run, kind registry.OutputKind) bool {
	ctx, cancel := context.WithTimeout(writeCtx, releaseTimeout)
	defer cancel()
	record, err := w.registry.GetProcess(ctx, run.process.ID)
	return err == nil && record.Life == run.process.Life && record.Status.State == kind.State()
}

// retryWhileTrusted repeats an idempotent write until it is answered or the
// lease is not trusted any more.
func retryWhileTrusted(writeCtx context.Context, lease *client.Lease, write func(context.Context) error) error {
	for tries := 1; ; tries++ {
		ctx, cancel := context.WithTimeout(writeCtx, lease.TrustLeft())
		err := write(ctx)
		cancel()
		if err == nil || !retry.Transient(err) {
			return err
		}
		wait := retry.Delay(registry.AsError(err), tries)
		if lease.TrustLeft() <= wait || !retry.Sleep(writeCtx, wait) {
			return err
		}
	}
}

// abandonLost ends an owner_bound process that this worker started and whose
// lease it lost. Nobody may start it again, and others do not judge the owner
// dead while this program runs. It claims with the identity of the attempt, so
// it gets a lease back that is still live. If that fails, for example because
// another owner has the lease, the next sweep tries again. Spec A22.
func (w *Worker) abandonLost(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity) (written bool) {
	written, err := w.claimAndAbandon(ctx, processID, owner)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch code := registry.CodeOf(err); code {
	case 0, registry.CodeNotFound, registry.CodeTerminal, registry.CodeReplayConflict:
		delete(w.orphans, processID)
	default:
		w.orphans[processID] = owner
		w.logger.Warn("work that was started and lost could not be abandoned yet", "job", processID, "error", err)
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

// claim takes the lease of a process that claim-next did not hand out.
func (w *Worker) claim(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity, opts ...client.LeaseOption) (*client.Lease, error) {
	return client.Claim(ctx, w.registry, processID, owner, w.leaseTTL, opts...)
}
