// Package locks registers locks and waits for them, for the client and for `holdfast lease hold`.
package locks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// The pause between two reads doubles from firstPause up to lastPause. Jitter subtracts up to half
// of it, so that few waiters claim at once.
const (
	firstPause = 10 * time.Millisecond
	lastPause  = 250 * time.Millisecond
)

// Register creates a process that only names a lock, unless the ID is in use. Workers ignore
// externally owned processes.
func Register(ctx context.Context, r registry.Processes, id string) error {
	input := registry.ProcessInput{Kind: registry.InputExternal}
	_, err := r.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: id, Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.ExternallyOwned,
	})
	if errors.Is(err, registry.ErrAlreadyExists) {
		return nil
	}
	return err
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
	try := func() error {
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
	}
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
