package cluster

import (
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestStateQuota_AdmitsABoundedRunOfTurns(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.Timing = Timing{} })
		leader, ctx := c.leader(), t.Context()
		if _, err := leader.RegisterProcess(ctx, journal.NewJob("j", "flow", registry.JSON("1"))); err != nil {
			t.Fatal(err)
		}
		claims, err := leader.ClaimNext(ctx, registry.ClaimNextRequest{
			Owner: registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}, TTLMs: 3_600_000, Limit: 1, Start: true,
			Kinds: []string{"flow"}, Workflows: []registry.WorkflowHandler{{Kind: "flow", Language: "python", Version: 1}},
		})
		if err != nil {
			t.Fatal(err)
		}
		fence := claims[0].Lease.Fence()
		full := &stateQuota{replica: leader.replica, env: &env{config: Config{Limits: Limits{StateBytes: leader.replica.stateBytes() / 2}}}}
		for write := uint64(1); write <= maxConsecutiveTurns+1; write++ {
			turns, _ := (&journal.Entry{Kind: journal.KindTurns, WorkflowFields: journal.WorkflowFields{Write: write}}).Request()
			command := fsm.Command{Body: &fsm.AppendEvent{ProcessID: "j", EventType: turns.EventType, Replay: turns.Replay}, Fence: fence}
			if err := full.check(&command, 2*smallCommand, 0); (err == nil) != (write <= maxConsecutiveTurns) {
				t.Errorf("write %d: %v", write, err)
			}
			if _, err := leader.AppendEvent(ctx, "j", turns, fence); err != nil {
				t.Fatal(err)
			}
		}
	})
}
