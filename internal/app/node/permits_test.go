package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func tokenCount(n uint64) []registry.Amount { return []registry.Amount{{Unit: "tokens", Value: n}} }

func withBudget(tokens uint64) work.Option {
	return func(r *registry.ProcessRegistration) {
		r.Budget = &registry.Budget{Amounts: tokenCount(tokens), Wait: true}
	}
}

// stepRunner makes the calls of a worker for the steps of one job.
type stepRunner struct {
	t      *testing.T
	client *client.Client
	lease  *registry.ProcessLease
	runs   uint64
}

func claimSteps(t *testing.T, c *client.Client, id string) *stepRunner {
	claim := must(c.ClaimProcessLease(t.Context(), id, client.LocalOwner("test"), uint64(time.Hour.Milliseconds())))
	return &stepRunner{t: t, client: c, lease: claim.Acquired}
}

// acquire asks for the permit of a new step.
func (r *stepRunner) acquire(tokens uint64, keys ...string) registry.PermitStatus {
	r.runs++
	request := registry.PermitRequest{Path: fmt.Sprint("step", r.runs), Run: r.runs, LimitKeys: keys, Estimate: tokenCount(tokens)}
	return must(r.client.AcquirePermits(r.t.Context(), r.lease.ProcessID, *r.lease.Fence(), []registry.PermitRequest{request}))[0]
}

// settle records a failed attempt of the latest step.
func (r *stepRunner) settle(settlement journal.Settlement) {
	settlement.Run = r.runs
	entry := journal.Entry{Kind: journal.KindRetry, Path: journal.Path(fmt.Sprint("step", r.runs)), N: 1, Error: &journal.Error{Message: "429"}, Settlement: settlement}
	must(r.client.AppendEvent(r.t.Context(), r.lease.ProcessID, must(entry.Request()), r.lease.Fence()))
}

// startBudgetedTree submits "root" of the kind research, with a budget, and its child "child" of the kind search.
func startBudgetedTree(t *testing.T, childOptions ...work.Option) *teams {
	s, ctx := startTeams(t), t.Context()
	nodetest.Eventually(t, "the cluster has budgets", func() error {
		_, err := work.Submit(ctx, s.app, "research", nil, work.ID("root"), withBudget(100))
		return err
	})
	attached := func(r *registry.ProcessRegistration) { r.Parent = &registry.ParentLink{Name: "part"} }
	must(work.Submit(ctx, s.app, "search", nil, append(childOptions, work.ID("child"), work.CausedBy("root"), attached)...))
	return s
}

func TestKindToken_RaiseBudget(t *testing.T) {
	for name, childOptions := range map[string][]work.Option{"shared": nil, "the child has its own": {withBudget(10)}} {
		t.Run(name, func(t *testing.T) {
			s, ctx := startBudgetedTree(t, childOptions...), t.Context()
			for _, id := range []string{"root", "child"} {
				for _, kind := range []string{"mail", "search"} {
					wantCode(t, kind+" raises "+id, s.as(t, registry.RoleApp, kind).RaiseBudget(ctx, id, tokenCount(1), kind), registry.CodePermissionDenied)
				}
			}
			wantCode(t, "a submitter", s.as(t, registry.RoleSubmitter).RaiseBudget(ctx, "root", tokenCount(1), "submitter"), registry.CodePermissionDenied)
			wantCode(t, "the root's kind", s.as(t, registry.RoleApp, "research").RaiseBudget(ctx, "root", tokenCount(20), "owner"), 0)
			wantCode(t, "an operator", s.as(t, registry.RoleOperator).RaiseBudget(ctx, "root", tokenCount(300), "operator"), 0)
			if total := must(s.app.GetProcess(ctx, "root")).Budgets[0].Total[0].Value; total != 420 {
				t.Errorf("the budget is %d, want 420", total)
			}
		})
	}
}

func TestKindToken_Permits(t *testing.T) {
	s, ctx := startBudgetedTree(t), t.Context()
	owner := claimSteps(t, s.as(t, registry.RoleApp, "search"), "child")
	other := s.as(t, registry.RoleApp, "mail")
	_, err := other.AcquirePermits(ctx, "child", *owner.lease.Fence(), []registry.PermitRequest{{Path: "a", Run: 1, Estimate: tokenCount(100)}})
	wantCode(t, "another kind acquires, with the right fence", err, registry.CodePermissionDenied)
	if !owner.acquire(100).Granted || owner.acquire(1).Granted {
		t.Fatal("the job's own kind does not get exactly its budget")
	}
	wantCode(t, "raise", s.app.RaiseBudget(ctx, "root", tokenCount(1), "more"), 0)
	if paths := must(owner.client.AwaitPermits(ctx, "child", 0)); len(paths) != 1 {
		t.Errorf("the job's own kind sees %q", paths)
	}
	if paths, err := other.AwaitPermits(ctx, "child", 0); len(paths) > 0 {
		t.Errorf("another kind sees %q, %v", paths, err)
	}
}

func TestKindToken_PausesOnlyOpenKeys(t *testing.T) {
	s, ctx := startBudgetedTree(t), t.Context()
	operator := s.as(t, registry.RoleOperator)
	restricted, unrestricted := claimSteps(t, s.as(t, registry.RoleApp, "search"), "child"), claimSteps(t, s.app, "root")
	for key, test := range map[string]struct {
		runner     *stepRunner
		pausableBy []string
		paused     bool
	}{
		"closed":       {restricted, nil, false},
		"other kinds":  {restricted, []string{"research", "sea", "mail*"}, false},
		"its kind":     {restricted, []string{"mail", "search"}, true},
		"its prefix":   {restricted, []string{"sea*"}, true},
		"unrestricted": {unrestricted, nil, true},
	} {
		wantCode(t, key, operator.SetLimit(ctx, registry.LimitTarget{Key: key}, registry.Limit{PausableBy: &registry.KindList{Kinds: test.pausableBy}}), 0)
		test.runner.acquire(1, key)
		test.runner.settle(journal.Settlement{Pause: &journal.KeyPause{Key: key, Ms: registry.MaxStepPauseMs}})
		if paused := !test.runner.acquire(1, key).Granted; paused != test.paused {
			t.Errorf("%s: the next step waits: %t, want %t", key, paused, test.paused)
		}
	}
	if warnings := must(s.app.GetProcess(ctx, "child")).Runs.Warnings; len(warnings) == 0 {
		t.Error("the job has no warning about the pauses that were not allowed")
	}
}

func TestExhaustedBudget_FindingNamesTheJobOnlyToItsReaders(t *testing.T) {
	s, ctx := startBudgetedTree(t), t.Context()
	claimSteps(t, s.app, "child").acquire(101)
	const named, counted = "holdfast job budget --add tokens=N root", "at least 1"
	for want, callers := range map[string][]*client.Client{
		named:   {s.as(t, registry.RoleObserver), s.dial(t, 0, s.with(t, "ann", certs.RoleOperator))},
		counted: {s.as(t, registry.RoleMonitor)},
		"":      {s.as(t, registry.RoleApp, "mail")},
	} {
		for _, caller := range callers {
			found := fmt.Sprint(must(caller.ClusterStatus(ctx)).Findings)
			if strings.Contains(found, "root") != (want == named) || strings.Contains(found, "budget") != (want != "") || !strings.Contains(found, want) {
				t.Errorf("want %q in %s", want, found)
			}
		}
	}
}

func TestPermits_Metrics(t *testing.T) {
	t.Parallel()
	nodes, ctx := nodetest.Start(t, 1, withHTTP), t.Context()
	wantCode(t, "format", nodes.Nodes[nodes.AwaitLeader()].AwaitFormat(ctx), 0)
	c := must(client.Dial(nodes.Addrs()))
	defer c.Close()
	rates := &registry.UnitRates{Rates: []registry.UnitRate{{Unit: "tokens", Amount: 90, PerMs: 3_600_000}}}
	wantCode(t, "limit", c.SetLimit(ctx, registry.LimitTarget{Key: "api"}, registry.Limit{UnitRates: rates}), 0)
	must(work.Submit(ctx, c, "agent", nil, work.ID("j"), withBudget(100)))
	steps := claimSteps(t, c, "j")
	steps.acquire(5, "api")
	steps.acquire(10, "api")
	steps.settle(journal.Settlement{Usage: journal.Units{"tokens": 30}, Pause: &journal.KeyPause{Key: "api", Ms: registry.MaxStepPauseMs}})
	steps.acquire(1, "api")
	steps.acquire(80)

	_, text := get(t, "http://"+nodes.Nodes[0].HTTPAddr()+"/metrics")
	for _, want := range []string{
		`holdfast_usage_total{kind="agent",unit="tokens"} 30` + "\n", "holdfast_budgets_exhausted 1\n",
		`holdfast_limit_steps{key="api",state="running"} 1` + "\n", `holdfast_limit_steps{key="api",state="waiting"} 1` + "\n",
		`holdfast_limit_unit_rate{key="api",unit="tokens"} 90` + "\n", `holdfast_limit_unit_rate_used{key="api",unit="tokens"} 35` + "\n",
		`holdfast_limit_paused_until_timestamp_seconds{key="api"} `,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
	if strings.Contains(text, "holdfast_limit_paused_timestamp_seconds") {
		t.Error("the pause of a step is reported like an operator's")
	}

	nodes.Stop(0)
	nodes.StartNode(0, nodes.Dir(0))
	must(c.GetProcess(ctx, "j"))
	if _, text := get(t, "http://"+nodes.Nodes[0].HTTPAddr()+"/metrics"); strings.Contains(text, "holdfast_usage_total{") {
		t.Error("the replay of the log has counted the usage again")
	}
}
