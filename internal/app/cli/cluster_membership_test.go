package cli

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

// The fake cluster implements FormCluster, AddMember and RemoveMember by changing its status.

func (f *fakeAdmin) FormCluster(_ context.Context, leaveOut []string) error {
	f.status.ClusterID, f.status.Leader = "without "+strings.Join(leaveOut, ","), "n1"
	return nil
}

func (f *fakeAdmin) AddMember(_ context.Context, id, addr string, _ bool) error {
	f.status.Members = append(f.status.Members, registry.MemberStatus{ID: id, Addr: addr, Voter: true})
	return nil
}

func (f *fakeAdmin) RemoveMember(_ context.Context, id string, _ bool) error {
	before := len(f.status.Members)
	f.status.Members = slices.DeleteFunc(f.status.Members, func(m registry.MemberStatus) bool { return m.ID == id })
	f.atRemoval = nil
	for _, m := range f.status.Members {
		f.atRemoval = append(f.atRemoval, m.ID)
	}
	if len(f.status.Members) == before {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "id"}, "%s is not a member", id)
	}
	return nil
}

func TestClusterMembershipCommands(t *testing.T) {
	d := newDesk(t)
	d.status = registry.ClusterStatus{Leader: "n1", Members: []registry.MemberStatus{{ID: "n1", Addr: "a:1", Voter: true}, {ID: "n2", Addr: "a:2", Error: "connection refused"}}}
	t.Run("add shows the cluster with the new member", func(t *testing.T) {
		status := decode[registry.ClusterStatus](t, d.must("cluster", "add", "--id", "n4", "--addr", "a:4", "--output", "json"))
		if len(status.Members) != 3 || status.Members[2].ID != "n4" || status.Members[2].Addr != "a:4" {
			t.Errorf("%+v", status.Members)
		}
	})
	t.Run("add needs an id and an address", func(t *testing.T) {
		if got := d.run("cluster", "add", "--id", "n4"); got.code != cmdline.ExitUsage {
			t.Errorf("exit code %d", got.code)
		}
	})
	t.Run("remove shows the cluster without it, and refuses a stranger", func(t *testing.T) {
		if text := d.must("cluster", "remove", "n4"); strings.Contains(text, "n4") {
			t.Errorf("still there: %s", text)
		}
		if got := d.run("cluster", "remove", "n4"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "not a member") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
}

func TestClusterInit_LeavesOutUnreachableNodes(t *testing.T) {
	d := newDesk(t)
	d.status = registry.ClusterStatus{Members: []registry.MemberStatus{{ID: "n1", Addr: "a:1"}, {ID: "n3", Addr: "a:3", Error: "connection refused"}}}
	if got := d.run("cluster", "init"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "  n3 at a:3: connection refused\nThis bootstraps a NEW, EMPTY cluster") || d.status.ClusterID != "" {
		t.Fatalf("without an answer to the question: exit code %d, stderr %q", got.code, got.stderr)
	}
	d.must("cluster", "init", "--yes")
	if d.status.ClusterID != "without n3" {
		t.Errorf("%+v", d.status)
	}
}

func TestClusterReplace_RemovesUnreachableNodeFirst(t *testing.T) {
	for why, order := range map[string]string{"": "n2 n4", "connection refused": "n2"} {
		d := newDesk(t)
		d.status = registry.ClusterStatus{Leader: "n2", ClusterID: "c", Members: []registry.MemberStatus{{ID: "n1", Error: why}, {ID: "n2"}}}
		d.must("cluster", "replace", "n1", "--with", "n4=a:4")
		if before := strings.Join(d.atRemoval, " "); before != order {
			t.Errorf("n1 answers %q: %q were left after its removal, want %q", why, before, order)
		}
	}
	if got := newDesk(t).run("cluster", "replace", "n1", "--with", "n1=a:1"); got.code != cmdline.ExitUsage {
		t.Errorf("exit code %d", got.code)
	}
}
