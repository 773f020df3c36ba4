package client

import (
	"context"
	"crypto/rand"
	"encoding/hex"

	"github.com/holdfast-registry/holdfast/client/liveness"
	"github.com/holdfast-registry/holdfast/registry"
)

// LocalOwner returns a unique identity for holding leases. It consists of ownerID, a random
// incarnation, and liveness information that lets other processes on this host detect when this one
// has died. If that information is unavailable, the liveness is opaque. Every call returns a new
// incarnation, so keep the identity for as long as you may want its leases back. Spec 3.17, A5.
func LocalOwner(ownerID string) registry.LeaseOwnerIdentity {
	var incarnation [16]byte
	_, _ = rand.Read(incarnation[:]) // never fails
	return registry.LeaseOwnerIdentity{
		OwnerID:       ownerID,
		IncarnationID: hex.EncodeToString(incarnation[:]),
		Liveness:      liveness.Self(),
	}
}

// JudgeHolder reports whether this process can prove that the holder of a lease is dead. claimant
// is the owner that wants the lease. It reads /proc and makes no network call: see package
// [liveness]. Spec 5.27.
func JudgeHolder(holder, claimant registry.LeaseOwnerIdentity) registry.HolderVerdict {
	return liveness.Judge(holder.Liveness, claimant.Liveness).Verdict
}

// ClaimOrReclaim acquires the lease of a process if it is free, or if [JudgeHolder] finds its
// holder dead. Otherwise the outcome is Busy. It makes one claim and at most one reclaim, and is
// safe to retry after any result, because the same incarnation gets its own lease back. It does not
// renew the lease; for that, use [Client.Claim] with [WithReclaim]. Spec 5.26, 5.27.
//
// Errors: [registry.ErrInvalidArgument], [registry.ErrNotFound], [registry.ErrTerminal].
func ClaimOrReclaim(ctx context.Context, leases registry.Leases, processID string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	outcome, err := leases.ClaimProcessLease(ctx, processID, owner, ttlMs)
	if err != nil || outcome.Busy == nil {
		return outcome, err
	}
	verdict := JudgeHolder(outcome.Busy.Owner, owner)
	if verdict != registry.VerdictDead {
		return outcome, nil
	}
	return leases.ReclaimProcessLease(ctx, processID, owner, *outcome.Busy, verdict, ttlMs)
}
