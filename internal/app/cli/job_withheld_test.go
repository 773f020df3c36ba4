package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestJobGet_NamesWhyOlderWorkersDoNotGetAJob(t *testing.T) {
	t.Parallel()
	nodes, ctx := nodetest.Start(t, 1, nil), t.Context()
	c, err := client.Dial(nodes.Addrs())
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(err)
	t.Cleanup(func() { c.Close() })
	check(nodes.Nodes[nodes.AwaitLeader()].AwaitFormat(ctx))
	d := newDesk(t)
	d.server = struct {
		sharedClient
		registry.Workers
	}{sharedClient{c, d}, c}

	// Each job has a kind of its own.
	submit := func(kind string, input any, options ...work.Option) {
		_, err := work.Submit(ctx, c, kind, input, append(options, work.ID(kind))...)
		check(err)
	}
	claim := func(kind, worker string, versions ...registry.HandlerVersion) []registry.ClaimedProcess {
		request := registry.ClaimNextRequest{
			Owner: client.LocalOwner(worker), TTLMs: 60_000, Limit: 1, Start: true, Kinds: []string{kind}, DerivesKeys: worker == "new", HandlerVersions: versions,
		}
		claims, err := c.ClaimNext(ctx, request)
		check(err)
		return claims
	}
	start := func(kind string, versions ...registry.HandlerVersion) registry.ProcessLease {
		submit(kind, nil)
		return claim(kind, "new", versions...)[0].Lease
	}
	release := func(lease registry.ProcessLease, entries ...*journal.Entry) {
		for _, entry := range entries {
			request, err := entry.Request()
			check(err)
			_, err = c.AppendEvent(ctx, lease.ProcessID, request, lease.Fence())
			check(err)
		}
		check(c.ReleaseForRetry(ctx, registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}, registry.Retry{}))
	}
	withHints := func(hints string) *journal.Entry {
		return &journal.Entry{Kind: journal.KindResult, Path: "load", Value: registry.JSON("[]"), Hints: registry.JSON(hints)}
	}

	release(start("required-hints"), withHints(`{"required":true}`))
	release(start("optional-hints"), withHints(`{"required":false}`))
	release(start("version", registry.HandlerVersion{Kind: "version", Version: 2}))
	child := journal.NewJob("child", "child", registry.JSON("null"))
	child.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "version"}
	child.Parent = &registry.ParentLink{Name: "child", KeyID: "child"}
	_, err = c.RegisterProcess(ctx, child)
	check(err)
	lease := start("permit")
	_, err = c.AcquirePermits(ctx, "permit", *lease.Fence(), []registry.PermitRequest{{Path: "call", Run: 1, LimitKeys: []string{"api"}}})
	check(err)
	release(lease, resultUsing("call", 1, 1))
	lease = start("continued")
	request, err := withHints(`{"required":true}`).Request()
	check(err)
	_, err = c.AppendEvent(ctx, "continued", request, lease.Fence())
	check(err)
	check(c.ContinueAsNew(ctx, "continued", registry.JSON("null"), nil, *lease.Fence()))
	d.must("job", "submit", "budget", "--id", "budget", "--budget", "tokens=5")
	_, err = work.SignalOrSubmit(ctx, c, "chat", "ann", nil, "message", "hello", work.ID("chat"))
	check(err)
	submit("large", strings.Repeat("a", registry.MaxJSONBytes+1))

	for _, id := range []string{"required-hints", "budget"} {
		if output := d.sees("job get "+id, "status queued"); strings.Contains(output, "withheld") {
			t.Errorf("no worker is old, but:\n%s", output)
		}
	}
	for kind, reason := range map[string]string{
		"required-hints": `the result of step "load" cannot be restored without its type hints`,
		"version":        "it has a handler version: it needs a worker of 0.4.0 or later with at least that version",
		"child":          "it descends from a job with a handler version",
		"permit":         "a step has limit keys",
		"budget":         "it has a budget: it needs a worker of 0.4.0 or later",
		"continued":      "if an earlier generation had type hints",
		"chat":           "it has had a signal-or-submit",
		"large":          "it has a large value",
	} {
		if claims := claim(kind, "old"); len(claims) > 0 {
			t.Errorf("an old worker gets the job %s", kind)
		}
		d.sees("job get "+kind, "withheld from workers of", reason)
	}

	release(claim("optional-hints", "old")[0].Lease)
	if output := d.sees("job get optional-hints", "status queued"); strings.Contains(output, "withheld") {
		t.Errorf("an old worker gets the job, but:\n%s", output)
	}
}
