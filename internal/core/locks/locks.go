// Package locks registers locks and waits for them, for the client and for `holdfast lease hold`.
package locks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The pause between two reads doubles from firstPause up to lastPause. Jitter subtracts up to half
// of it, so that few waiters claim at once.
const (
	firstPause = 10 * time.Millisecond
	lastPause  = 250 * time.Millisecond
)

// Register creates a process that only names a lock, unless the ID is in use.
func Register(ctx context.Context, r registry.Processes, id string) error {
	_, err := r.RegisterProcess(ctx, rules.LockRegistration(id))
	if errors.Is(err, registry.ErrAlreadyExists) {
		return nil
	}
	return err
}

// RejectJob returns an error if the ID is that of a job, whose lease belongs to its worker. It registers a
// missing lock, so that no job can get the ID before the claim. Like [Wait], it outlasts an outage.
func RejectJob(ctx context.Context, r registry.Processes, id string, warn func(error)) error {
	reading := registry.WithLargeValues(retry.Promptly(ctx))
	return poll(ctx, id, warn, func() error {
		record, err := r.GetProcess(reading, id)
		// A wrapper of the registry may prefix the IDs of its writes and not those of this read, so the
		// registration has the last word.
		if errors.Is(err, registry.ErrNotFound) || err == nil && rules.IsJob(&record.ProcessRegistration) {
			if _, err := r.RegisterProcess(ctx, rules.LockRegistration(id)); err == nil || isTemporary(err) {
				return err
			}
			record, err = r.GetProcess(reading, id)
		}
		switch {
		case err != nil && (isTemporary(err) || ctx.Err() != nil):
			return err
		case err == nil && rules.IsJob(&record.ProcessRegistration):
			return errJob(&record)
		}
		// Any other error is left to the claim, which may not need what was denied here.
		return nil
	})
}

// errJob has the code that a claim would get if the job has finished.
func errJob(job *registry.ProcessRecord) error {
	code, fields := registry.CodeInvalidArgument, registry.Fields{ProcessID: job.ID, Field: "name"}
	if state := job.Status.State; state.Terminal() {
		code, fields = registry.CodeTerminal, registry.Fields{ProcessID: job.ID, State: state.String()}
	}
	return registry.Errorf(code, fields, "`%s` is the ID of a job, so it cannot name a lock: use another name, such as `locks/%s`", job.ID, job.ID)
}

// ErrHeld is what the claim of [Wait] returns if another owner has the lease.
var ErrHeld = errors.New("another owner holds it")

// Wait calls claim whenever the lease is free or mayTakeFrom accepts its holder, until a claim
// succeeds, an error is permanent or ctx is done. It polls with reads, because even a rejected claim
// is a write, and the only watch that reports leases covers every process.
//
// A wrong address or certificate looks like an outage, so warn gets the first error of each outage.
func Wait(ctx context.Context, r registry.Leases, id string, mayTakeFrom func(registry.LeaseOwnerIdentity) bool, claim func() error, warn func(error)) error {
	// The cluster may disagree with mayTakeFrom, for example if the holder has other credentials.
	var deniedToken uint64
	return poll(ctx, id, warn, func() error {
		held, err := LiveLease(retry.Promptly(ctx), r, id)
		switch {
		case err != nil:
			return err
		case held == nil:
			return claim()
		case held.FencingToken != deniedToken && mayTakeFrom(held.Owner):
			if err := claim(); !errors.Is(err, ErrHeld) {
				return err
			}
			deniedToken = held.FencingToken
		}
		return fmt.Errorf("%w: %q", ErrHeld, held.Owner.OwnerID)
	})
}

// poll repeats try until it succeeds, its error is permanent or ctx is done.
func poll(ctx context.Context, id string, warn func(error), try func() error) error {
	reason := ErrHeld
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		err := try()
		if err == nil || ctx.Err() == nil && !isTemporary(err) {
			return err
		}
		if ctx.Err() == nil && errors.Is(reason, ErrHeld) && !errors.Is(err, ErrHeld) {
			warn(err)
		}
		// The error of an interrupted call says less than the previous one.
		if ctx.Err() == nil || pause == firstPause {
			reason = err
		}
		if !retry.Sleep(ctx, pause-rand.N(pause/2)) {
			return fmt.Errorf("stopped waiting for lock `%s`: %w (%v)", id, ctx.Err(), reason)
		}
	}
}

// isTemporary includes LeaseExpired, which means that a grant has arrived too late to be trusted.
func isTemporary(err error) bool {
	return errors.Is(err, ErrHeld) || errors.Is(err, registry.ErrLeaseExpired) || retry.Transient(err) && !retry.StateFull(err)
}

// LiveLease returns the lease of a process, or nil if that is free or has expired.
func LiveLease(ctx context.Context, r registry.Leases, id string) (*registry.ProcessLease, error) {
	var info registry.AnswerInfo
	lease, err := r.GetProcessLease(registry.WithAnswerInfo(ctx, &info), id)
	if err != nil || lease == nil || lease.ExpiresAtMs <= info.ClockMs {
		return nil, err
	}
	return lease, nil
}
