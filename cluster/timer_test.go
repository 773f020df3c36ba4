package cluster

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestUpkeep_FiresTimersOnTime checks that an idle leader writes as soon as a timer is due, rather than
// at its next tick.
func TestUpkeep_FiresTimersOnTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.tick = time.Hour })
		n := c.leader()
		registration := registration("p")
		registration.Disposition, registration.NotBefore = registry.Rerunnable, registry.Moment{AfterMs: 30}
		registration.Policy = registry.ProcessPolicy{MaxFailures: 3, Backoff: registry.Backoff{FirstMs: 20}}
		if _, err := n.RegisterProcess(t.Context(), registration); err != nil {
			t.Fatal(err)
		}
		next := func() registry.ProcessLease {
			t.Helper()
			claimed, err := n.ClaimNext(t.Context(), registry.ClaimNextRequest{
				Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 50, Limit: 1, WaitMs: uint64(patience.Milliseconds()),
			})
			if err != nil || len(claimed) != 1 {
				t.Fatalf("%d were handed out, %v", len(claimed), err)
			}
			return claimed[0].Lease
		}
		lease := next()
		retry := registry.Retry{Failure: &registry.RunFailure{Code: "down"}}
		if err := n.ReleaseForRetry(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: lease.LeaseToken}, retry); err != nil {
			t.Fatal(err)
		}
		next() // and its lease runs out
		next()
		c.eventually("the leader ends what may not be tried again", func() bool {
			record := n.replica.machine.Process("p")
			return record.Status.State == registry.StateFailed && record.Status.AwaitOutput.Code == registry.FailureLeaseExpired
		})
	})
}
