package cluster

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestFailureHandlers_EmptyAFullState fails so many jobs that the state passes its last level, while none of
// them can be deleted.
func TestFailureHandlers_EmptyAFullState(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		const quota = 64 << 10
		c := newTestCluster(t, 3, func(config *Config) { config.Limits, config.Timing = Limits{StateBytes: quota}, Timing{} })
		leader, ctx := c.leader(), t.Context()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		created := func() (count int) {
			leader.replica.machine.Read(func(v fsm.View) { count = v.FailureJobs() })
			return count
		}
		count := 0
		for ; ; count++ {
			job := registration(fmt.Sprint(count))
			job.OnFailure = "mark"
			_, err := leader.RegisterProcess(ctx, job)
			if errors.Is(err, registry.ErrQuotaExceeded) {
				break
			}
			must(nil, err)
		}
		failure := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "broken", Message: strings.Repeat("x", 200)}
		for i := range count {
			must(leader.CompleteProcess(ctx, fmt.Sprint(i), failure, nil))
		}
		must(leader.runFailureHandlers(ctx))
		must(leader.PruneTerminalProcesses(ctx, math.MaxUint64))
		if size := leader.replica.stateBytes(); size < quota*lastLevel/100 || created() != failureJobsPerKind {
			t.Fatalf("%d failed jobs and %d failure jobs take %d bytes", count, created(), size)
		}
		must(nil, leader.CancelFailureHandler(ctx, fmt.Sprint(count-1)))
		must(nil, leader.TransferLeadership(ctx, ""))
		leader = c.leader(leader.config.ID)

		text := func(bytes int) registry.JSON { return registry.JSON(`"` + strings.Repeat("x", bytes) + `"`) }
		recordStep := func(claim registry.ClaimedProcess, step, bytes int) error {
			event := registry.ProcessEventAppendRequest{EventType: rules.EventStep, Payload: text(bytes), Replay: &registry.Replay{Key: fmt.Sprint(step)}}
			_, err := leader.AppendEvent(ctx, claim.Record.ID, event, claim.Lease.Fence())
			return err
		}
		fillJournal := func(claim registry.ClaimedProcess, bytes, steps int) {
			for step := range steps {
				must(nil, recordStep(claim, step, bytes))
			}
			if err := recordStep(claim, steps, bytes); !errors.Is(err, registry.ErrOverloaded) {
				t.Fatalf("after %d steps of %d bytes: %v", steps, bytes, err)
			}
		}
		complete := func(claim registry.ClaimedProcess, bytes int) error {
			_, err := leader.CompleteProcess(ctx, claim.Record.ID, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: text(bytes)}, claim.Lease.Fence())
			return err
		}
		handled := make(map[string]bool)
		request := registry.ClaimNextRequest{Owner: registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}, TTLMs: 600_000, Limit: 16, Kinds: []string{"mark"}}
		c.eventually("every other failure is handled", func() bool {
			claims, err := leader.ClaimNext(ctx, request)
			must(nil, err)
			for _, claim := range claims {
				handled[claim.Record.Runs.FailureOf.ProcessID] = true
				switch len(handled) {
				case 1:
					fillJournal(claim, 1, failureJobEvents)
				case 2:
					fillJournal(claim, failureJobBytes/3, 2)
				case 3:
					// Commands in flight count as state.
					leader.quota.proposed.Add(2*quota + failureJobReserve)
					fillJournal(claim, 1, 0)
					leader.quota.proposed.Add(-2*quota - failureJobReserve)
				default:
					must(nil, recordStep(claim, 0, 1))
				}
				if err := complete(claim, failureJobBytes); !errors.Is(err, registry.ErrOverloaded) {
					t.Fatalf("a large result: %v", err)
				}
				must(nil, complete(claim, smallCommand))
			}
			return len(handled) == count-1
		})
		report, err := leader.PruneTerminalProcesses(ctx, math.MaxUint64)
		if err != nil || report.PrunedProcesses != uint64(2*count-1) {
			t.Errorf("after %d failures, a prune deleted %d jobs: %v", count, report.PrunedProcesses, err)
		}
	})
}
