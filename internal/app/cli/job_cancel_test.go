package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// start claims and starts the next job of a kind.
func (d *desk) start(kind string) registry.ProcessLeaseCompletion {
	d.t.Helper()
	claims, err := d.ClaimNext(d.t.Context(), registry.ClaimNextRequest{
		Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 60_000, Limit: 1, Kinds: []string{kind}, Start: true,
	})
	if err != nil || len(claims) != 1 {
		d.t.Fatalf("%d claims: %v", len(claims), err)
	}
	return registry.ProcessLeaseCompletion{ProcessID: claims[0].Record.ID, LeaseToken: claims[0].Lease.LeaseToken}
}

func (d *desk) unfinished(want string) {
	d.t.Helper()
	var ids []string
	for _, record := range decode[[]registry.ProcessRecord](d.t, d.must("job", "list", "--output", "json")) {
		ids = append(ids, record.ID)
	}
	if got := strings.Join(ids, " "); got != want {
		d.t.Errorf("unfinished are %q, want %q", got, want)
	}
}

func TestJobCancel_TreeReachesCausedByChildren(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	d.child("run", "spawned", named("a"))
	d.child("spawned", "below-spawned", nil)
	d.child("run", "done", nil)
	d.child("done", "below-done", nil)
	d.child("run", "detached", &registry.ParentLink{Detached: true})
	d.child("detached", "below-detached", nil)
	d.succeed("done")
	d.nowMs++
	copied := decode[registry.ProcessRecord](t, d.must("job", "retry", "done", "--again", "--output", "json")).ID

	d.sees("job cancel run --wait", "run is canceled", "the whole tree has finished")
	d.unfinished("below-detached below-done below-spawned detached " + copied)
	d.must("job", "retry", "run", "--output", "json")
	d.sees("job cancel run --tree", "sent 2 cancel requests")
	d.unfinished("below-detached detached " + copied + " run-retry-1")
	d.sees("job cancel run --tree --output json", `{"id":"run","state":"cancelled","requests":0,"tree_finished":true}`)

	d.nowMs++
	d.must("job", "continue", "spawned", "--force", "--output", "json") // although the copy of its parent replaces it
	d.sees("job cancel run --wait --timeout 1m", "sent 1 cancel request;")
	d.shows(t, "job cancel --kind tool --tree", `do not apply to bulk operations`)
}

func TestJobCancel_TreeSparesCleanupUnlessForced(t *testing.T) {
	d := newDesk(t)
	d.child("", "run", nil, work.CleanupTimeout(time.Hour))
	d.start("tool")
	d.must("job", "cancel", "run")
	d.child("run", "refund", &registry.ParentLink{Cleanup: true})
	d.child("refund", "below-refund", nil)
	d.child("run", "notice", nil)
	d.must("job", "cancel", "run", "--tree")
	d.unfinished("below-refund notice refund run")
	d.shows(t, "job cancel run --wait --timeout 50ms", "the tree of `run` has not finished")
	d.sees("job cancel run --force --timeout 1m", "run is canceled")
	d.unfinished("below-refund notice")
	d.must("job", "cancel", "run", "--force", "--tree")
	d.unfinished("")
}

func TestJobCancel_ForceReachesCompensatingChild(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	d.child("run", "refund", &registry.ParentLink{Compensating: true})
	d.child("refund", "below-refund", nil)
	d.sees("job cancel run --tree", "run is canceled")
	d.unfinished("below-refund refund")
	d.sees("job cancel run --force --timeout 10s", "the whole tree has finished")
	d.unfinished("below-refund")
}

func TestJobCancel_ForcePassesFinishedChild(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	d.child("run", "middle", named("a"), work.After(time.Hour))
	d.child("middle", "stubborn", named("b"))
	d.start("tool")
	d.sees("job cancel run", "unfinished descendants: 1")
	d.sees("job list", "running (canceling)")
	d.sees("job cancel run --force", "the whole tree has finished")
	d.sees("job get stubborn", "status cancelled", "by its parent, forced")
}

// intercepted passes cancel requests to a function instead of the registry.
type intercepted struct {
	remote.Server
	cancel func(id string, request registry.ProcessEventAppendRequest) error
}

func (i intercepted) AppendEvent(_ context.Context, id string, request registry.ProcessEventAppendRequest, _ *registry.Fence) (registry.ProcessEventAppendResult, error) {
	return registry.ProcessEventAppendResult{}, i.cancel(id, request)
}

// cancelThrough cancels the job "run" with these flags.
func cancelThrough(d *desk, flags string, cancel func(string, registry.ProcessEventAppendRequest) error) outcome {
	d.server = intercepted{d, cancel}
	defer func() { d.server = nil }()
	return d.run(strings.Fields("job cancel run " + flags)...)
}

func TestJobCancel_ForceWithoutEffectFails(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	got := cancelThrough(d, "--force", func(string, registry.ProcessEventAppendRequest) error { return nil })
	if got.code != cmdline.ExitError || !strings.Contains(got.stderr, "is still running") {
		t.Errorf("%+v", got)
	}
}

func TestJobCancel_WaitCancelsLateChild(t *testing.T) {
	d := newDesk(t)
	d.job("run")
	d.child("run", "first", nil)
	got := cancelThrough(d, "--tree --wait", func(id string, request registry.ProcessEventAppendRequest) error {
		if id == "first" { // the children of run have been read
			d.child("run", "late", nil)
		}
		_, err := d.AppendEvent(t.Context(), id, request, nil)
		return err
	})
	if got.code != cmdline.ExitOK || got.stderr != "waiting for 1 unfinished\n" {
		t.Errorf("%+v", got)
	}
	d.unfinished("")
}
