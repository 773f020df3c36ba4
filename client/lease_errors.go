package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// The reasons why a [Lease] stops being usable. [Lease.Err], the cause of [Lease.Context] and
// writes that the handle rejects match one of these, and also a [*registry.Error]. They match both
// if the lease was released through another handle.
var (
	// ErrLeaseLost is returned when the lease has expired (LeaseExpired) or was superseded
	// (Fenced).
	ErrLeaseLost = errors.New("lease lost")
	// ErrLeaseClosed is returned after [Lease.Release], [Lease.Close] or [Client.Close].
	ErrLeaseClosed = errors.New("lease handle is closed")

	errEndedByOther = errors.Join(ErrLeaseLost, ErrLeaseClosed)
)

// leaseError is why a handle ended. Its reason is ErrLeaseLost, ErrLeaseClosed or
// errEndedByOther.
type leaseError struct {
	reason error
	// failed is nil for a closed handle: every job closes one, and the message is rarely read.
	failed    *registry.Error
	processID string
}

func (e *leaseError) detail() *registry.Error {
	if e.failed != nil {
		return e.failed
	}
	return leaseExpired(e.processID, "the lease handle of process `%s` is closed: claim the process again to resume", e.processID)
}

func (e *leaseError) Error() string { return e.detail().Error() }

func (e *leaseError) Unwrap() []error { return []error{e.reason, e.detail()} }

func leaseExpired(processID, format string, args ...any) *registry.Error {
	return registry.Errorf(registry.CodeLeaseExpired, registry.Fields{ProcessID: processID}, format, args...)
}

// expiredError returns the error of a lease that was not renewed in time.
func (l *Lease) expiredError(now time.Duration) *leaseError {
	why := ""
	if l.failed != nil {
		why = fmt.Sprintf("; last renewal error: %v", l.failed)
	}
	return &leaseError{reason: ErrLeaseLost, failed: leaseExpired(l.lease.ProcessID,
		"the lease of process `%s` with fencing token %d may have expired: it was last renewed %v ago with a TTL of %v; stop the work, or claim it again%s",
		l.lease.ProcessID, l.lease.FencingToken, (now - l.sent).Round(time.Millisecond), l.ttl, why)}
}

func (l *Lease) endedByOther() *leaseError {
	return &leaseError{reason: errEndedByOther, failed: leaseExpired(l.key.processID,
		"the lease of process `%s` was released or parked through another handle: stop the work, and use client.Lock for mutual exclusion", l.key.processID)}
}

// BusyError is returned by a claim when another owner holds the lease. It is not a
// [*registry.Error], because contention is a normal outcome of a claim.
type BusyError struct {
	// Holder is the other owner's lease. Each renewal extends its expiry. It can be that of a slot of the
	// lock, or the reverse. If [Lock] has found the lock free, but kept for an earlier waiter, only ProcessID is set.
	Holder registry.ProcessLease
}

func (e *BusyError) Error() string {
	owner := e.Holder.Owner
	if owner.OwnerID == "" {
		return fmt.Sprintf("other waiters are ahead for lock `%s`: wait for it, or try again later", e.Holder.ProcessID)
	}
	return fmt.Sprintf("process `%s` is leased to owner %q (incarnation %q) with fencing token %d: claim it again after the lease is released or expires",
		e.Holder.ProcessID, owner.OwnerID, owner.IncarnationID, e.Holder.FencingToken)
}
