package client

import (
	"cmp"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// lockOptions has the options that only [Lock] takes.
type lockOptions struct {
	maxWait         *time.Duration
	ownerName, kind string
	temporary       *bool
	slots           *int
}

// WithMaxWait limits how long [Lock] waits, and unlike a deadline does not limit the work. Zero tries
// once. Lock then returns a [*BusyError]. During an outage it returns the cluster's error instead, a few
// seconds after the limit.
func WithMaxWait(limit time.Duration) LeaseOption {
	return func(o *leaseOptions) { o.lock.maxWait = &limit }
}

// WithOwnerName sets the owner ID under which [Lock] holds the lock, such as the address of a leader.
// Observers and other waiters see it. The default is the host name. Equal names still exclude each other.
func WithOwnerName(name string) LeaseOption {
	return func(o *leaseOptions) { o.lock.ownerName = name }
}

// WithPermanent makes [Lock] create a lock that stays registered while it is free, for calls that do not
// create a missing one, such as [Client.Claim] or AppendEvent. An existing lock stays as it is.
func WithPermanent() LeaseOption { return func(o *leaseOptions) { o.lock.temporary = new(false) } }

// WithTemporary makes [Lock] create a temporary lock, which is the default. With a wrapper of a registry,
// Lock then fails with [registry.ErrUnsupported] instead of creating a permanent one.
func WithTemporary() LeaseOption { return func(o *leaseOptions) { o.lock.temporary = new(true) } }

// WithKind sets the kind under which [Lock] creates a missing lock, for a token that is limited to some
// kinds. The default is "external".
func WithKind(kind string) LeaseOption { return func(o *leaseOptions) { o.lock.kind = kind } }

// WithSlots makes [Lock] a semaphore with up to [registry.MaxLockSlots] holders. Each holds one slot, which
// is a lock of its own: see [Lease.Slot]. Fencing tokens compare only within a slot. No holder shares
// the name with more holders than its own call allows, and a call without slots allows one.
func WithSlots(slots int) LeaseOption { return func(o *leaseOptions) { o.lock.slots = &slots } }

// slotCount returns 0 for a lock that is no semaphore.
func (o lockOptions) slotCount() uint32 { return uint32(*cmp.Or(o.slots, new(0))) }

func (o lockOptions) check() error {
	switch {
	case o.maxWait != nil && *o.maxWait < 0:
		return invalid("max_wait", "the wait must not be negative, got %v: use 0 to try once", *o.maxWait)
	case o.slots != nil && (*o.slots < 1 || *o.slots > registry.MaxLockSlots):
		return invalid("slots", "a semaphore must have 1 to %d slots, got %d", registry.MaxLockSlots, *o.slots)
	}
	return nil
}
