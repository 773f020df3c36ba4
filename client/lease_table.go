package client

import (
	"slices"
	"sync"
)

// handles lets a release find the other handles of its lease, and a claim find the releases that
// may free its lease. The table is global, because two clients can share an owner. Unrelated
// registries can have equal keys, so only the random lease token identifies a lease. Spec 7.1.
var handles = handleTable{byKey: make(map[claimKey][]*Lease)}

// handleTable never locks a handle, so its callers may hold their handle's locks.
type handleTable struct {
	mu    sync.Mutex
	byKey map[claimKey][]*Lease
}

// claimKey is what a claim knows about its lease before the response.
type claimKey struct{ processID, ownerID, incarnationID string }

type handleState uint8

const (
	unlisted  handleState = iota
	claiming              // the handle has no lease yet
	holding               // the handle may be trusted
	releasing             // a release is in flight or unsettled
)

// tableEntry is the part of a handle that the table's mutex guards.
type tableEntry struct {
	state handleState
	// releasers are the handles that were releasing at any time during the claim. A release can
	// succeed between a grant and its response.
	releasers []*Lease
}

// beginClaim returns the handles that are releasing now.
func (t *handleTable) beginClaim(l *Lease) []*Lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.put(l, claiming)
	for _, other := range t.byKey[l.key] {
		if other.state == releasing {
			l.releasers = append(l.releasers, other)
		}
	}
	return slices.Clone(l.releasers)
}

// hold ends the claim, unless it returns a handle that may have freed the granted lease. Each such
// release is returned once.
func (t *handleTable) hold(l *Lease) (releaser *Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.IndexFunc(l.releasers, l.sharesLease); i >= 0 {
		releaser = l.releasers[i]
		l.releasers = slices.Delete(l.releasers, i, i+1)
		return releaser
	}
	l.state, l.releasers = holding, nil
	return nil
}

// beginRelease keeps further handles from holding the lease.
func (t *handleTable) beginRelease(l *Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.put(l, releasing)
	for _, other := range t.byKey[l.key] {
		if other.state == claiming {
			other.releasers = append(other.releasers, l)
		}
	}
}

// otherHolders returns the other handles that may trust the lease.
func (t *handleTable) otherHolders(l *Lease) (holders []*Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, other := range t.byKey[l.key] {
		if other != l && other.state == holding && l.sharesLease(other) {
			holders = append(holders, other)
		}
	}
	return holders
}

// remove unlists the handle if it is still in that state.
func (t *handleTable) remove(l *Lease, state handleState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.state != state {
		return
	}
	l.state = unlisted
	if rest := slices.DeleteFunc(t.byKey[l.key], func(other *Lease) bool { return other == l }); len(rest) > 0 {
		t.byKey[l.key] = rest
	} else {
		delete(t.byKey, l.key)
	}
}

// put needs the lock.
func (t *handleTable) put(l *Lease, state handleState) {
	if l.state == unlisted {
		t.byKey[l.key] = append(t.byKey[l.key], l)
	}
	l.state = state
}

// sharesLease needs no lock, because a handle's token does not change after its claim.
func (l *Lease) sharesLease(other *Lease) bool { return l.lease.LeaseToken == other.lease.LeaseToken }
