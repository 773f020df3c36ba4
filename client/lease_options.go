package client

import (
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// LeaseOption configures how a lease is claimed and renewed.
type LeaseOption func(*leaseOptions)

type leaseOptions struct {
	timings
	// reclaim takes the lease over from a dead holder.
	reclaim bool
	lock    lockOptions
}

// timings holds the durations that govern a lease.
type timings struct {
	ttl        time.Duration
	renewEvery time.Duration
	margin     time.Duration
	stopTime   time.Duration
}

// unset marks a duration that is derived from the TTL.
const unset = -1 << 63

// WithRenewInterval sets the heartbeat interval: the time between the sending of two renewals. It
// must be at least a millisecond and at most a third of the TTL, so that two renewals can fail. The
// default is a third of the TTL.
func WithRenewInterval(interval time.Duration) LeaseOption {
	return func(o *leaseOptions) { o.renewEvery = interval }
}

// WithMargin sets the safety margin for clock drift: the handle stops trusting the lease this long
// before the cluster may grant it to another owner. It must be at least a millisecond, the
// resolution of the cluster's clock. The default is a twentieth of the TTL plus one millisecond.
func WithMargin(margin time.Duration) LeaseOption {
	return func(o *leaseOptions) { o.margin = margin }
}

// WithStopTime sets the grace period for the work to stop: [Lease.Context] is canceled this long
// before the trust window ends. The default is a twentieth of the TTL.
func WithStopTime(stopTime time.Duration) LeaseOption {
	return func(o *leaseOptions) { o.stopTime = stopTime }
}

// WithReclaim takes over the lease of a holder that this host can prove dead, without waiting for
// it to expire: see [ClaimOrReclaim]. Child processes of the dead holder may still be running.
func WithReclaim() LeaseOption { return func(o *leaseOptions) { o.reclaim = true } }

// newLeaseOptions applies the defaults and validates the durations, in the order of spec 7.1.
func newLeaseOptions(ttl time.Duration, opts []LeaseOption) (leaseOptions, error) {
	// The cluster counts whole milliseconds, and the trust window must not outlast its TTL.
	ttl = ttl.Truncate(time.Millisecond)
	if err := rules.ValidateAllPresent("opts", opts); err != nil {
		return leaseOptions{}, err
	}
	o := leaseOptions{timings: timings{ttl: ttl, renewEvery: unset, margin: unset, stopTime: unset}}
	for _, opt := range opts {
		opt(&o)
	}
	o.renewEvery = orDefault(o.renewEvery, ttl/3)
	o.margin = orDefault(o.margin, ttl/20+time.Millisecond)
	o.stopTime = orDefault(o.stopTime, ttl/20)
	return o, o.check()
}

func orDefault(given, otherwise time.Duration) time.Duration {
	if given == unset {
		return otherwise
	}
	return given
}

func (t timings) check() error {
	switch {
	case t.ttl < time.Millisecond:
		return invalid("ttl", "lease TTL must be at least 1ms, for example 30s")
	case t.ttl > registry.MaxLeaseTTLMs*time.Millisecond:
		limit, value := uint64(registry.MaxLeaseTTLMs), uint64(t.ttl.Milliseconds())
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "ttl", Limit: &limit, Value: &value},
			"lease TTL %v exceeds the maximum of %v", t.ttl, registry.MaxLeaseTTLMs*time.Millisecond)
	case t.renewEvery < time.Millisecond:
		return invalid("renew_interval", "a lease of %v would be renewed every %v, but the renew interval must be at least 1ms: use a longer TTL", t.ttl, t.renewEvery)
	case t.renewEvery > t.ttl/3:
		return invalid("renew_interval", "renew interval %v exceeds %v, a third of the TTL of %v", t.renewEvery, t.ttl/3, t.ttl)
	case t.margin < time.Millisecond:
		return invalid("margin", "margin must be at least 1ms, got %v", t.margin)
	case t.stopTime < 0:
		return invalid("stop_time", "stop time must not be negative, got %v", t.stopTime)
	case t.margin > t.ttl || t.stopTime > t.ttl || t.workTime() <= t.renewEvery:
		return invalid("stop_time", "margin %v and stop time %v are too long for a TTL of %v that is renewed every %v: use a longer TTL", t.margin, t.stopTime, t.ttl, t.renewEvery)
	}
	return nil
}

// trustTime is how long a lease is trusted after its request was first sent.
func (t timings) trustTime() time.Duration { return t.ttl - t.margin }

// workTime is how long the work may continue if no renewal succeeds.
func (t timings) workTime() time.Duration { return t.trustTime() - t.stopTime }

func (t timings) ttlMs() uint64 { return uint64(t.ttl.Milliseconds()) }
