package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// Covers G6.
func TestATakeoverLengthensLeasesByTheInterruption(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	want(t, "expires at", r.must(claim("p", 1000, "mine")).Lease.ExpiresAtMs, 11_000)
	r.tick(400)
	r.pass(60_000)
	r.takeover(2)
	want(t, "after a minute without a leader it is shown to expire at", r.lease("p").ExpiresAtMs, 71_000)
	r.pass(599)
	want(t, "busy before the ttl of lease time is over", r.must(claim("p", 1, "other")).Busy, true)
	r.pass(1)
	want(t, "busy afterwards", r.must(claim("p", 1, "other")).Busy, false)
}

func TestALeaseEndNeverOverflows(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	r.pass(5)
	lease := r.must(claim("p", ^uint64(0), "mine")).Lease
	want(t, "expires at", lease.ExpiresAtMs, ^uint64(0))
	want(t, "busy", r.must(claim("p", 1, "other")).Busy, true)
	want(t, "renewed to", r.must(renewal(*lease, ^uint64(0))).Lease.ExpiresAtMs, ^uint64(0))
}
