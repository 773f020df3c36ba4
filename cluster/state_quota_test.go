package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// TestAFullStateCanBeEmptied fills a cluster to its quota. Existing processes can still run and
// finish, and pruning frees space.
func TestAFullStateCanBeEmptied(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 3, func(config *Config) {
		config.Limits = Limits{StateBytes: 100 << 10, LagInterval: 20 * time.Millisecond}
		config.Timing = Timing{} // the defaults: a busy machine must not change the leader
	})
	leader, ctx := c.leader(), t.Context()
	owner := registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}
	scope := registry.SessionScope{SessionID: "s"}
	note := registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`{}`)}
	must := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	mustRegister(t, leader, "p")
	_, err := leader.GrantHandle(ctx, scope, "p", registry.ProcessHandleDescriptor{})
	must("grant", err)
	count := 1
	for ; ; count++ {
		_, err := leader.RegisterProcess(ctx, registration(fmt.Sprint(count)))
		if errors.Is(err, registry.ErrQuotaExceeded) {
			break
		}
		must("register", err)
	}
	c.eventually("an alarm is raised", func() bool { return alarms(leader, watchdogQuota) == 1 })

	full := func(what string, err error) {
		t.Helper()
		var refusal *registry.Error
		if !errors.As(err, &refusal) || refusal.Code != registry.CodeQuotaExceeded || *refusal.Fields.Limit != 100<<10 || *refusal.Fields.Value < 100<<10 {
			t.Errorf("%s: %v", what, err)
		}
	}
	_, err = leader.AppendEvent(ctx, "p", note, nil)
	full("an event", err)
	_, err = leader.GrantHandle(ctx, registry.SessionScope{SessionID: "t"}, "p", registry.ProcessHandleDescriptor{})
	full("a grant", err)
	_, err = leader.Batch(ctx, []registry.Operation{operation.RegisterProcess{Registration: registration("q")}})
	full("a batch", err)

	mustRegister(t, leader, "p") // again
	_, err = leader.OpenSession(ctx)
	must("open a session", err)
	claim, err := leader.ClaimProcessLease(ctx, "p", owner, 60_000)
	must("claim", err)
	_, err = leader.RenewProcessLease(ctx, *claim.Acquired, 60_000)
	must("renew", err)
	must("revoke", leader.RevokeHandle(ctx, scope, "p"))
	must("transfer the leadership", leader.TransferLeadership(ctx, ""))
	leader = c.leader(leader.config.ID)
	output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}
	_, err = leader.CompleteProcess(ctx, "p", output, claim.Acquired.Fence())
	must("complete", err)
	_, err = leader.RegisterProcess(ctx, registration("q"))
	full("a registration at the next leader", err)
	// Large outputs are accepted too, up to a limit.
	large := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`"` + strings.Repeat("x", 20_000) + `"`)}
	refused := 0
	for i := 1; i < count; i++ {
		_, err = leader.CompleteProcess(ctx, fmt.Sprint(i), large, nil)
		if errors.Is(err, registry.ErrQuotaExceeded) {
			refused++
			_, err = leader.CompleteProcess(ctx, fmt.Sprint(i), output, nil)
		}
		must("complete", err)
	}
	if size := leader.stateBytes(); refused == 0 || refused == count-1 || size > 300<<10 {
		t.Errorf("%d of %d large outputs were refused, and the state takes %d bytes", refused, count-1, size)
	}
	c.eventually("the ended processes are pruned", func() bool {
		// This command exceeds the size that is still allowed for others.
		_, err := leader.PruneProcesses(ctx, leader.replica.position().ClockMs+1, registry.ProcessListFilter{Status: registry.StatusCompleted})
		if errors.Is(err, registry.ErrUnsupported) {
			return false // the format is about to be raised
		}
		must("prune", err)
		return leader.stateBytes() < 10<<10
	})
	mustRegister(t, leader, "q")
	_, err = leader.AppendEvent(ctx, "q", note, nil)
	must("append", err)
}
