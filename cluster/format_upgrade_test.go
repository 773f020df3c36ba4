package cluster

import (
	"testing"

	"github.com/holdfast-registry/holdfast/decide"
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
		kind := c.leader().replica.machine.Process("p").Identity.Kind
		// Each new format needs a command of its own here.
		startWorkflow := func() error {
			body := &fsm.ClaimNextLease{
				Owner: workerClaim("w").Owner, TTLMs: 60_000, LeaseTokens: []string{"token"},
				Workflows: []registry.WorkflowHandler{{Kind: kind, Language: "python", Version: 1}},
			}
			_, err := c.leader().Propose(t.Context(), func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: body}, nil })
			return err
		}
		agree := func() bool {
			report, err := c.leader().VerifyState(t.Context())
			return err == nil && report.Agree
		}
		for id := range reads {
			if err := startWorkflow(); registry.CodeOf(err) != registry.CodeUnsupported {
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
		if err := startWorkflow(); err != nil {
			t.Fatal(err)
		}
		c.eventually("all have the same state", agree)
		for id := range reads {
			if runs := c.node(id).replica.machine.Process("p").Runs; runs.Workflow != "python" {
				t.Errorf("%s has %+v", id, runs)
			}
		}
	})
}
