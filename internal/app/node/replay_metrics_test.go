package node_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

func TestReplayProblemsAreCounted(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, withHTTP)
	n, ctx := c.Nodes[c.AwaitLeader()], t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(nil, n.AwaitFormat(ctx))
	warning := func(code, message string) registry.ProcessEventAppendRequest {
		request, err := journal.Warning(code, message).Request()
		must(nil, err)
		return request
	}
	must(n.RegisterProcess(ctx, journal.NewJob("j", "order", registry.JSON("1"))))
	must(n.AppendEvent(ctx, "j", warning("other", "a"), nil))
	must(n.AppendEvent(ctx, "j", warning("replay_timeout", "a"), nil))
	must(n.Batch(ctx, []registry.Operation{operation.AppendEvent{ProcessID: "j", Request: warning("replay_timeout", "b")}}))
	if _, err := n.AppendEvent(ctx, "j", warning("replay_timeout", "c"), &registry.Fence{LeaseToken: "stale", FencingToken: 1}); err == nil {
		t.Fatal("a stale fence was accepted")
	}
	worker := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1", Liveness: registry.LeaseOwnerLiveness{Kind: registry.LivenessOpaque}}
	for _, code := range []string{"down", "replay_diverged", "not_deterministic"} {
		claims, err := n.ClaimNext(ctx, registry.ClaimNextRequest{Owner: worker, TTLMs: 60_000, Limit: 1})
		must(nil, err)
		completion := registry.ProcessLeaseCompletion{ProcessID: "j", LeaseToken: claims[0].Lease.LeaseToken}
		must(nil, n.ReleaseForRetry(ctx, completion, registry.Retry{Failure: &registry.RunFailure{Code: code}}))
	}
	_, text := get(t, "http://"+n.HTTPAddr()+"/metrics")
	for _, want := range []string{`holdfast_replay_timeouts_total{kind="order"} 2`, `holdfast_replay_divergences_total{kind="order"} 2`} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}
}
