package fsm

import (
	"cmp"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps a recovered cluster from granting a lock that a client of the lost cluster still trusts.
// See ADR 0064.

const (
	// lockDelayMs is the default TTL. It covers the grants that the recovered state lacks.
	lockDelayMs = 30_000
	// recoveredIncarnation takes the place of an old holder's incarnation.
	recoveredIncarnation = "recovered"
)

// ttlToStore returns the value for [lease.TTLMs].
func (s *state) ttlToStore(ttlMs uint64) uint64 {
	if s.Format < LockFormat {
		return 0
	}
	return ttlMs
}

// recoverLease removes the lease of the lost cluster. If it is a live lease of a lock, one that no client
// can renew or reclaim takes its place for a TTL.
func (s *state) recoverLease(p *process, token string) {
	old := p.lease
	if !s.live(old) || p.common.Disposition != registry.ExternallyOwned && old.Bound == 0 {
		s.clearLease(p)
		return
	}
	// An older format stores no TTL. A holder renews its lease before half of the TTL has passed.
	ttlMs := cmp.Or(old.TTLMs, min(old.EndMs-old.BeganMs, 2*(old.EndMs-s.LeaseTimeMs)))
	owner := registry.LeaseOwnerIdentity{OwnerID: old.Owner.OwnerID, IncarnationID: recoveredIncarnation}
	s.grantLease(p, Command{}, owner, token, max(ttlMs, lockDelayMs))
	p.lease.Bound, p.lease.Caller = old.Bound, recoveryAuthor
}

// lockDelayLeftMs returns for how much longer no lock is granted.
func (s *state) lockDelayLeftMs() uint64 { return addClamped(s.LocksFromMs, 0, s.LeaseTimeMs) }

// LocksDelayedAt reports whether the next entry could grant no lock, if that entry has this timestamp.
func (v View) LocksDelayedAt(stampMs uint64) bool {
	return v.state.leaseTimeAt(stampMs) < v.state.LocksFromMs
}

// LockDelay returns the holder that the claimants of a lock are told about during the delay, and otherwise nil.
func (v View) LockDelay(id string) *registry.ProcessLease {
	leftMs := v.state.lockDelayLeftMs()
	if leftMs == 0 {
		return nil
	}
	endMs := v.state.ClockMs + leftMs
	owner := registry.LeaseOwnerIdentity{OwnerID: recoveryAuthor, IncarnationID: recoveredIncarnation}
	return &registry.ProcessLease{ProcessID: id, Owner: owner, ClaimedAtMs: addClamped(endMs, 0, lockDelayMs), ExpiresAtMs: endMs}
}

// IsExternallyOwned reports whether a process is unfinished and externally owned, and so may serve as a lock.
func (v View) IsExternallyOwned(id string) bool {
	p, _ := v.state.processes.Get(id)
	return p.listedAsLock()
}
