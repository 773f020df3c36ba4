package node_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Limits = httpRegistry{}

func (r httpRegistry) do(ctx context.Context, method string, request args) error {
	_, err := post[none](ctx, r, method, request)
	return err
}

func (r httpRegistry) SetLimit(ctx context.Context, target registry.LimitTarget, limit registry.Limit) error {
	return r.do(ctx, "SetLimit", args{"target": target, "limit": limit})
}

func (r httpRegistry) RemoveLimit(ctx context.Context, target registry.LimitTarget) error {
	return r.do(ctx, "RemoveLimit", args{"target": target})
}

func (r httpRegistry) PauseLimit(ctx context.Context, target registry.LimitTarget, reason string) error {
	return r.do(ctx, "PauseLimit", args{"target": target, "reason": reason})
}

func (r httpRegistry) ResumeLimit(ctx context.Context, target registry.LimitTarget) error {
	return r.do(ctx, "ResumeLimit", args{"target": target})
}

type limitList struct {
	Limits, Keys []registry.LimitRecord
	Next         string `json:"next_page_token"`
}

func (r httpRegistry) ListLimits(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
	answer, err := post[limitList](ctx, r, "ListLimits", args{"page": pageOf(page)})
	return registry.Page[registry.LimitRecord]{Items: answer.Limits, NextToken: answer.Next}, err
}

func (r httpRegistry) ListLimitKeys(ctx context.Context, prefix string, page registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
	answer, err := post[limitList](ctx, r, "ListLimitKeys", args{"prefix": prefix, "page": pageOf(page)})
	return registry.Page[registry.LimitRecord]{Items: answer.Keys, NextToken: answer.Next}, err
}

func TestAPauseIsInTheStatusAndTheMetrics(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, withHTTP)
	n, ctx := c.Nodes[c.AwaitLeader()], registry.WithAuthor(t.Context(), "ann@laptop")
	job := registration("p")
	job.Disposition, job.LimitKeys = registry.Rerunnable, []string{"api"}
	if _, err := n.RegisterProcess(ctx, job); err != nil {
		t.Fatal(err)
	}
	if err := n.PauseLimit(ctx, registry.LimitTarget{Key: "api"}, "down"); err != nil {
		t.Fatal(err)
	}
	status, err := n.ClusterStatus(ctx)
	if err != nil || !slices.ContainsFunc(status.Findings, func(f registry.Finding) bool { return strings.HasSuffix(f.Text, "by ann@laptop (not verified): down") }) {
		t.Errorf("findings %+v, %v", status.Findings, err)
	}
	_, metrics := get(t, "http://"+n.HTTPAddr()+"/metrics")
	for _, line := range []string{
		`holdfast_limit_held_back{key="api"} 1`, `holdfast_limit_paused_timestamp_seconds{by="ann@laptop",each="false",key="api",reason="down"}`,
		`state="ready"} 0`, `state="waiting"} 1`,
	} {
		if !strings.Contains(metrics, line) {
			t.Errorf("the metrics lack %s", line)
		}
	}
}
