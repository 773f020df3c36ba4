package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// TestStateQuota_FullStateCanBeEmptied fills a cluster to its quota. Existing processes can still run and
// finish, and pruning frees space.
func TestStateQuota_FullStateCanBeEmptied(t *testing.T) {
	simulate(t, func(t *testing.T) {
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
		if size := leader.replica.stateBytes(); refused == 0 || refused == count-1 || size > 300<<10 {
			t.Errorf("%d of %d large outputs were refused, and the state takes %d bytes", refused, count-1, size)
		}
		c.eventually("the ended processes are pruned", func() bool {
			// This command exceeds the size that is still allowed for others.
			_, err := leader.PruneProcesses(ctx, leader.replica.position().ClockMs+1, registry.ProcessListFilter{Status: registry.StatusCompleted})
			must("prune", err)
			return leader.replica.stateBytes() < 10<<10
		})
		mustRegister(t, leader, "q")
		_, err = leader.AppendEvent(ctx, "q", note, nil)
		must("append", err)
	})
}

// TestStateQuota_HeadroomLevelOfEachWrite checks the table of spec A16 on one state, under quotas that
// put it at each level.
func TestStateQuota_HeadroomLevelOfEachWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.Timing = Timing{} })
		leader, ctx := c.leader(), t.Context()
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		job := func(id, parent string) registry.ProcessRegistration {
			r := registration(id)
			r.Identity.Kind = id
			r.EventTypes = append(r.EventTypes, registry.ProcessEventType{Name: rules.EventStep, PayloadSchema: registry.JSON("{}")})
			if parent != "" {
				r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent}
			}
			return r
		}
		leases := map[string]registry.ProcessLease{}
		claim := func(id string) registry.ProcessLeaseCompletion {
			owner := registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: id}
			claims, err := leader.ClaimNext(ctx, registry.ClaimNextRequest{Owner: owner, TTLMs: 3_600_000, Limit: 1, Kinds: []string{id}})
			must(nil, err)
			leases[id] = claims[0].Lease
			return registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claims[0].Lease.LeaseToken}
		}
		for id, parent := range map[string]string{"queued": "", "first": "", "resumed": "", "yielded": "", "suspended": "", "child": "suspended", "queued child": "first"} {
			must(leader.RegisterProcess(ctx, job(id, parent)))
		}
		claim("first")
		claim("child")
		must(nil, leader.ReleaseForRetry(ctx, claim("resumed"), registry.Retry{}))
		claim("resumed")
		must(leader.AppendEvent(ctx, "resumed", registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON("{}")}, nil))
		must(nil, leader.ReleaseForRetry(ctx, claim("yielded"), registry.Retry{}))
		claim("yielded")
		must(nil, leader.Park(ctx, claim("suspended"), registry.Parking{EventTypes: []string{"note"}}))

		must(leader.RegisterProcess(ctx, job("continued", "")))
		claim("continued")
		must(nil, leader.ContinueAsNew(ctx, "continued", registry.JSON("{}"), nil, *new(leases["continued"]).Fence()))

		event := func(id, eventType string, fence *registry.Fence) fsm.Command {
			return fsm.Command{Body: &fsm.AppendEvent{ProcessID: id, EventType: eventType}, Fence: fence}
		}
		fenceOf := func(id string) *registry.Fence { return new(leases[id]).Fence() }
		step := func(id string) fsm.Command { return event(id, rules.EventStep, fenceOf(id)) }
		withQuota := func(percent uint64) *stateQuota {
			return &stateQuota{replica: leader.replica, env: &env{config: Config{Limits: Limits{StateBytes: leader.replica.stateBytes() * 100 / percent}}}}
		}
		// check returns the code for commands that arrive in turn at a state of this size.
		check := func(percent, inFlightPercent uint64, commands ...fsm.Command) (codes []registry.Code) {
			n := withQuota(percent)
			for _, command := range commands {
				codes = append(codes, registry.CodeOf(n.check(&command, 2*smallCommand, n.config.Limits.StateBytes*inFlightPercent/100)))
			}
			return codes
		}
		const rejected, waits = registry.CodeQuotaExceeded, registry.CodeOverloaded
		for name, test := range map[string]struct {
			command fsm.Command
			level   uint64
			code    registry.Code
		}{
			"a new job":                   {fsm.Command{Body: &fsm.RegisterProcess{Registration: job("new", "")}}, 100, rejected},
			"a child of a queued job":     {fsm.Command{Body: &fsm.RegisterProcess{Registration: job("new", "queued")}}, 100, rejected},
			"a child of no job":           {fsm.Command{Body: &fsm.RegisterProcess{Registration: job("new", "unknown")}}, 100, rejected},
			"a signal to a queued job":    {event("queued", "note", nil), 100, rejected},
			"a signal to a queued child":  {event("queued child", "note", nil), 140, rejected},
			"a signal to a continued job": {event("continued", "note", nil), 140, rejected},
			"a repeated registration":     {fsm.Command{Body: &fsm.RegisterProcess{Registration: job("queued", "")}}, 300, 0},
			"a signal to a running job":   {event("first", "note", nil), 140, rejected},
			"an event that wakes nothing": {event("suspended", rules.EventStep, nil), 140, rejected},
			"a child of a running job":    {fsm.Command{Body: &fsm.RegisterProcess{Registration: job("new", "first")}}, 145, rejected},
			"a fenced event":              {event("first", "note", fenceOf("first")), 145, rejected},
			"a step of a first attempt":   {step("first"), 145, waits},
			"a step of a resumed job":     {step("resumed"), 150, waits},
			"a step after a mere yield":   {step("yielded"), 145, waits},
			"a step of a child":           {step("child"), 150, waits},
			"a signal that resumes a job": {event("suspended", "note", nil), 150, rejected},
			"the result of a job":         {fsm.Command{Body: &fsm.CompleteProcess{ProcessID: "first"}, Fence: fenceOf("first")}, 150, waits},
			"an unfenced completion":      {fsm.Command{Body: &fsm.CompleteProcess{ProcessID: "first"}}, 150, rejected},
			"a claim":                     {fsm.Command{Body: &fsm.ClaimNextLease{}}, 300, 0},
			"a bulk cancellation":         {fsm.Command{Body: &fsm.StepBulk{}}, 300, 0},
			"a step of a stale owner":     {event("first", rules.EventStep, fenceOf("child")), 300, 0},
		} {
			if below, above := check(test.level-1, 0, test.command)[0], check(test.level+1, 0, test.command)[0]; below != 0 || above != test.code {
				t.Errorf("%s: %v below %d%% and %v above, want success and %v", name, below, test.level, above, test.code)
			}
		}
		for name, test := range map[string]struct{ got, want []registry.Code }{
			"all jobs share the headroom":  {check(139, 0, step("first"), step("resumed"), step("child")), []registry.Code{0, 0, 0}},
			"one job gets the rest":        {check(141, 0, step("first"), step("resumed"), step("first")), []registry.Code{0, waits, 0}},
			"a job that cannot use it":     {check(146, 0, step("first"), step("resumed"), step("child")), []registry.Code{waits, 0, waits}},
			"writes in flight hold a step": {check(90, 70, step("first")), []registry.Code{waits}},
			"but nothing else below 100%":  {check(90, 70, event("first", "note", nil)), []registry.Code{0}},
		} {
			if !slices.Equal(test.got, test.want) {
				t.Errorf("%s: %v, want %v", name, test.got, test.want)
			}
		}

		n := withQuota(141)
		n.holder, n.heldLast = attempt{"first", leases["first"].FencingToken, firstAttemptLevel}, time.Now().Add(-holdTimeout)
		if err := n.check(new(step("child")), 0, 0); err != nil {
			t.Errorf("a job that does not write keeps the headroom: %v", err)
		}

		spawn := func(id, parent string) fsm.Command {
			child := job(id, parent)
			child.Parent = new(registry.ParentLink)
			return fsm.Command{Body: &fsm.RegisterProcess{Registration: child}}
		}
		n = withQuota(135)
		must(nil, n.check(new(spawn("new", "suspended")), 0, 0))
		n.spawner.activeAt = time.Now().Add(-idleTreeTimeout)
		if err := n.check(new(spawn("new", "first")), 0, 0); err != nil {
			t.Errorf("a tree that waits keeps its turn: %v", err)
		}

		// The results of these children may take more than the rest of the headroom.
		for i := range 50 {
			child := spawn(fmt.Sprint("part-", i), []string{"first", "resumed"}[i%2]).Body.(*fsm.RegisterProcess).Registration
			child.Identity.Kind = "part"
			must(leader.RegisterProcess(ctx, child))
		}
		joined := func(id string) fsm.Command {
			return fsm.Command{Body: &fsm.AppendEvent{ProcessID: id, EventType: rules.EventStep, Payload: registry.JSON(`{"kind":"joined"}`)}, Fence: fenceOf(id)}
		}
		first, second, fresh := spawn("new", "first"), spawn("new", "resumed"), spawn("new", "yielded")
		for name, test := range map[string]struct{ got, want []registry.Code }{
			"all trees spawn":             {check(109, 0, fresh, first, second), []registry.Code{0, 0, 0}},
			"one that has begun spawns":   {check(125, 0, fresh, first, second, first), []registry.Code{rejected, 0, rejected, 0}},
			"a parent joins its children": {check(170, 0, joined("first"), step("first"), joined("yielded")), []registry.Code{0, waits, waits}},
		} {
			if !slices.Equal(test.got, test.want) {
				t.Errorf("%s: %v, want %v", name, test.got, test.want)
			}
		}
	})
}

func TestRestrictClaim_PassesOverUnreadableValues(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.Timing = Timing{} })
		leader, ctx := c.leader(), registry.WithLargeValues(t.Context())
		large := rules.DescribeValue(make([]byte, 2*registry.MaxJSONBytes))
		upload, err := leader.BeginUpload(ctx, large)
		if err != nil {
			t.Fatal(err)
		}
		job := registration("large")
		leader.replica.machine.Read(func(v fsm.View) {
			value, _ := v.Value(upload)
			jobs.SetLargeInput(&job, value.Reference())
		})
		if _, err := leader.RegisterProcess(ctx, job); err != nil {
			t.Fatal(err)
		}
		for _, readable := range []bool{false, true} {
			leader.SetValueStoreHealth(nil, !readable)
			var ready bool
			waitErr := leader.AwaitReady(ctx, nil, 1, func(v fsm.View) bool {
				ready = v.WithLargeValues().AnyReady(nil)
				return true
			})
			owner := registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}
			claims, err := leader.ClaimNext(ctx, registry.ClaimNextRequest{Owner: owner, TTLMs: 60_000, Limit: 1})
			if err := errors.Join(waitErr, err); err != nil || ready != readable || (len(claims) == 1) != readable {
				t.Errorf("readable %v: ready %v, %d claims, %v", readable, ready, len(claims), err)
			}
		}
	})
}
