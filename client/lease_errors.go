package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Why a handle ended. Errors of its methods and the cause of its context match
// one of these, and a *registry.Error too.
var (
	// ErrLeaseLost is returned when the lease ran out (LeaseExpired) or the
	// cluster refused it (Fenced).
	ErrLeaseLost = errors.New("the lease is lost")
	// ErrLeaseClosed is returned after Release or Close of the handle, or Close of
	// its client.
	ErrLeaseClosed = errors.New("the handle of the lease is closed")
)

// leaseError is why a handle ended. Its reason is ErrLeaseLost or
// ErrLeaseClosed.
type leaseError struct {
	reason error
	// failed is nil for a closed handle: every job ends so, and hardly anybody reads the text.
	failed    *registry.Error
	processID string
}

func (e *leaseError) detail() *registry.Error {
	if e.failed != nil {
		return e.failed
	}
	return leaseExpired(e.processID, "the handle of the lease of process `%s` is closed: claim the process again to go on with it", e.processID)
}

func (e *leaseError) Error() string { return e.detail().Error() }

func (e *leaseError) Unwrap() []error { return []error{e.reason, e.detail()} }

func leaseExpired(processID, format string, args ...any) *registry.Error {
	return registry.Errorf(registry.CodeLeaseExpired, registry.Fields{ProcessID: processID}, format, args...)
}

// expiredError is for a handle whose renewals were not answered in time.
func (l *Lease) expiredError(now time.Duration) *leaseError {
	why := ""
	if l.failed != nil {
		why = fmt.Sprintf("; the last attempt to renew it: %v", l.failed)
	}
	return &leaseError{reason: ErrLeaseLost, failed: leaseExpired(l.lease.ProcessID,
		"the lease of process `%s` with fencing token %d is not to be trusted: %v ago it was last renewed, for %v: stop the work, or claim it again%s",
		l.lease.ProcessID, l.lease.FencingToken, (now - l.sent).Round(time.Millisecond), l.ttl, why)}
}

// BusyError says that another owner holds the lease. It is no *registry.Error,
// because a busy lease is a normal outcome of a claim.
type BusyError struct {
	// Holder is the lease of the other owner. Each renewal moves its end.
	Holder registry.ProcessLease
}

func (e *BusyError) Error() string {
	owner := e.Holder.Owner
	return fmt.Sprintf("process `%s` is leased to owner %q (incarnation %q) with fencing token %d: leave the work to it, or claim again once it has released the lease or let it expire",
		e.Holder.ProcessID, owner.OwnerID, owner.IncarnationID, e.Holder.FencingToken)
}
