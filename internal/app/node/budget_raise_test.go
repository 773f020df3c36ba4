package node_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func submitWithBudget(t *testing.T, c *client.Client, id string, budget registry.Budget) error {
	budget.Amounts = tokenCount(10)
	_, err := work.Submit(t.Context(), c, "agent", nil, work.ID(id), func(r *registry.ProcessRegistration) { r.Budget = &budget })
	return err
}

func TestRaiseBudget_WithTLS(t *testing.T) {
	t.Parallel()
	ctx, logs := t.Context(), newLogLines()
	s := &secured{dir: t.TempDir(), authority: must(certs.NewAuthority()), nodeLife: time.Hour}
	wantCode(t, "the authority", s.authority.Pair().Create(s.file("ca"), s.file("ca-key")), 0)
	s.Cluster = nodetest.Start(t, 1, func(c *node.Config) {
		c.TLS, c.Logger = s.issue(t, c.ID, certs.RoleNode), slog.New(slog.NewTextHandler(logs, nil))
	})
	app, operator := s.dial(t, 0, s.with(t, "worker", certs.RoleApp)), s.dial(t, 0, s.with(t, "ann", certs.RoleOperator))
	wantCode(t, "submit with a locked budget", submitWithBudget(t, app, "locked", registry.Budget{Locked: true}), 0)
	wantCode(t, "submit", submitWithBudget(t, app, "open", registry.Budget{}), 0)

	wantCode(t, "an app raises an ordinary budget", app.RaiseBudget(ctx, "open", tokenCount(77), "a"), 0)
	logs.await(t, "caller=certificate/worker method=RaiseBudget process=open", "tokens=77")
	wantCode(t, "an app raises a locked budget", app.RaiseBudget(ctx, "locked", tokenCount(1), "b"), registry.CodePermissionDenied)
	logs.await(t, "method=RaiseBudget process=locked", "refused=PermissionDenied")
	wantCode(t, "an operator raises it", operator.RaiseBudget(ctx, "locked", tokenCount(5), "c"), 0)
	budget := must(app.GetProcess(ctx, "locked")).Budgets[0]
	if budget.Total[0].Value != 15 || len(budget.Raises) != 1 || budget.Raises[0].By != (registry.Author{Name: "certificate/ann"}) {
		t.Errorf("the budget is %+v", budget)
	}
}

func TestRaiseBudget_WithoutTLS(t *testing.T) {
	t.Parallel()
	ctx, logs := registry.WithAuthor(t.Context(), "ann"), newLogLines()
	nodes := nodetest.Start(t, 1, func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(logs, nil)) })
	c := must(client.Dial(nodes.Addrs()))
	defer c.Close()
	wantCode(t, "submit", submitWithBudget(t, c, "open", registry.Budget{}), 0)
	wantCode(t, "raise", c.RaiseBudget(ctx, "open", tokenCount(77), "a"), 0)
	logs.await(t, `caller="ann (not verified)" method=RaiseBudget process=open`, "tokens=77")
}
