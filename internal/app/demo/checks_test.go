//go:build unix && slow

package demo

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// fakeCluster is an in-memory registry with a canned state report.
type fakeCluster struct {
	*memory.Registry
	state registry.StateReport
}

func (f *fakeCluster) VerifyState(context.Context) (registry.StateReport, error) { return f.state, nil }
func (f *fakeCluster) Close() error                                              { return nil }

// TestTheDemoNoticesABrokenPromise shows that each check can fail.
func TestTheDemoNoticesABrokenPromise(t *testing.T) {
	ctx := t.Context()
	cluster := &fakeCluster{Registry: memory.New()}
	d := &demo{client: cluster}
	input := registry.ProcessInput{Kind: registry.InputExternal}
	if _, err := cluster.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: "p", Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.Rerunnable,
		EventTypes: []registry.ProcessEventType{{Name: "progress", PayloadSchema: registry.JSON("{}")}},
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.AppendEvent(ctx, "p", registry.ProcessEventAppendRequest{EventType: "progress", Payload: registry.JSON("1")}, nil); err != nil {
		t.Fatal(err)
	}
	claim, err := cluster.ClaimProcessLease(ctx, "p", registry.LeaseOwnerIdentity{OwnerID: "a", IncarnationID: "a"}, 30_000)
	if err != nil || claim.Acquired == nil {
		t.Fatalf("claim: %+v, %v", claim, err)
	}
	lease := *claim.Acquired
	other := lease
	other.FencingToken++
	earlier := lease
	earlier.ExpiresAtMs--
	cluster.state = registry.StateReport{Members: []registry.MemberState{{ID: "n1", Hash: "aa"}, {ID: "n2", Hash: "bb"}, {ID: "n3", Hash: "aa"}}}
	for name, violation := range map[string]error{
		"a different lease":            sameLease(&lease, &other),
		"a lease that expires earlier": sameLease(&lease, &earlier),
		"a missing lease":              sameLease(&lease, nil),
		"a lost completion":            d.stillCompleted(ctx, map[string]bool{"p": true}),
		"the same worker":              tookOver(workerEvent{Worker: "a", Token: 1}, workerEvent{Worker: "a", Token: 2}),
		"a token that is not higher":   tookOver(workerEvent{Worker: "a", Token: 2}, workerEvent{Worker: "b", Token: 2}),
		"an unexpected event":          d.eachSentOnce(ctx, []string{"p"}),
		"diverged replicas":            d.statesAgree(ctx),
		"a write that is not fenced":   d.lateWrite(ctx, &lease),
	} {
		if violation == nil {
			t.Errorf("%s was not detected", name)
		}
	}
	cluster.state = registry.StateReport{Agree: true, Members: cluster.state.Members[:2]}
	if d.statesAgree(ctx) == nil {
		t.Error("a missing node was not detected")
	}

	d.check(nil, "one")
	d.check(errors.New("it was lost"), "two")
	if want := []Check{{Promise: "one", Held: true}, {Promise: "two", Broken: "it was lost"}}; !slices.Equal(d.report.Checks, want) {
		t.Errorf("recorded %+v, want %+v", d.report.Checks, want)
	}
}
