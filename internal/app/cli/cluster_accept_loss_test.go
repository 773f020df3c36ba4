package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

// AcceptLoss clears the losses that clients have reported to the fake cluster.
func (f *fakeAdmin) AcceptLoss(ctx context.Context) error {
	f.status.Members = nil
	if answer := registry.OptionsFrom(ctx).Answer; answer != nil {
		answer.Revision = 5000
	}
	return nil
}

func TestClusterAcceptLoss_NeedsConfirmation(t *testing.T) {
	d := newDesk(t)
	d.status = registry.ClusterStatus{Leader: "n1", Members: []registry.MemberStatus{
		{ID: "n1", NodeStatus: registry.NodeStatus{Missing: registry.MissingWrites{Revision: 70, OwnerID: "worker-7"}}},
		{ID: "n2", NodeStatus: registry.NodeStatus{Missing: registry.MissingWrites{Revision: 60, OwnerID: "worker-6"}}},
	}}
	d.unattended = true
	if got := d.run("cluster", "accept-loss"); got.code != cmdline.ExitUsage {
		t.Errorf("with nobody to ask: exit code %d, %s", got.code, got.stderr)
	}
	d.unattended = false
	got := d.runWith("no\n", "cluster", "accept-loss")
	if got.code != cmdline.ExitError || !strings.Contains(got.stderr, "`worker-7` has seen revision 70") || len(d.status.Members) == 0 {
		t.Errorf("the answer no: exit code %d, %s", got.code, got.stderr)
	}
	if got := d.runWith("yes\n", "cluster", "accept-loss", "--output", "json"); got.code != cmdline.ExitOK || got.stdout != `{"accepted":true,"revision":5000}`+"\n" {
		t.Errorf("the answer yes: exit code %d, %s%s", got.code, got.stdout, got.stderr)
	}
	if got := d.must("cluster", "accept-loss", "--yes", "--output", "json"); got != `{"accepted":false}`+"\n" {
		t.Errorf("without a loss: %s", got)
	}
}
