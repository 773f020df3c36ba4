package cluster

import (
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestFormatUpgrade_WaitsForLastMember simulates a rolling upgrade from a version
// that supports only the previous format.
func TestFormatUpgrade_WaitsForLastMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		reads := map[string]uint32{"n1": fsm.NewestFormat - 1, "n2": fsm.NewestFormat - 1, "n3": fsm.NewestFormat - 1}
		c := newTestCluster(t, 3, func(config *Config) { config.ReadsFormat = reads[config.ID] })
		c.register("p")
		// Each new format needs a command of its own here.
		lockTemporarily := func() error {
			owner := registry.LeaseOwnerIdentity{OwnerID: "me", IncarnationID: "1"}
			_, err := c.leader().AcquireLock(t.Context(), registry.LockRequest{Name: "order", Owner: owner, TTLMs: 3_600_000, Register: true, Temporary: true})
			return err
		}
		agree := func() bool {
			report, err := c.leader().VerifyState(t.Context())
			return err == nil && report.Agree
		}
		for id := range reads {
			if err := lockTemporarily(); registry.CodeOf(err) != registry.CodeUnsupported {
				t.Errorf("before %s reads the newest format: %v", id, err)
			}
			c.eventually("all have the same state", agree)
			c.stop(id)
			reads[id] = fsm.NewestFormat
			c.start(id, c.peers)
		}
		c.eventually("the format is raised everywhere", func() bool {
			for id := range reads {
				if c.node(id).replica.position().Format != fsm.NewestFormat {
					return false
				}
			}
			return true
		})
		if err := lockTemporarily(); err != nil {
			t.Fatal(err)
		}
		c.eventually("all have the same state", agree)
		for id := range reads {
			c.node(id).replica.machine.Read(func(v fsm.View) {
				if lock := v.LockAfter(fsm.HolderChange{ProcessID: "order"}, nil); !lock.Temporary {
					t.Errorf("%s has %+v", id, lock)
				}
			})
		}
	})
}
