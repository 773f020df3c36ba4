//go:build slow

package outboxcmd

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// replacedCluster responds to each claim as if another cluster had appeared at its addresses.
type replacedCluster struct {
	remote.Server
	claimed func(registry.OutboxClaim)
}

func (c replacedCluster) AcquireOutbox(_ context.Context, claim registry.OutboxClaim) (registry.OutboxLease, error) {
	c.claimed(claim)
	return registry.OutboxLease{}, registry.Errorf(registry.CodeOtherCluster, registry.Fields{}, "another cluster")
}

func (replacedCluster) Close() error { return nil }

func TestRun_AdoptsOnlyTheFirstCluster(t *testing.T) {
	file := filepath.Join(t.TempDir(), "app.db")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var adopts []bool
	cluster := replacedCluster{claimed: func(claim registry.OutboxClaim) {
		adopts = append(adopts, claim.Adopt)
		if len(adopts) == 2 {
			stop()
		}
	}}
	term := &ui.Terminal{Stdout: io.Discard, Stderr: t.Output()}
	env := &cmdline.Environment{Lookup: func(string) (string, bool) { return "", false }}
	dial := func([]string, time.Duration, ...client.Option) (remote.Server, error) { return cluster, nil }
	cmd := Outbox(term, remote.NewConnector(term, env, dial), env)
	cmd.SetArgs([]string{"run", "--from", "sqlite:" + file, "--adopt"})
	if err := cmd.ExecuteContext(ctx); err != nil || !slices.Equal(adopts, []bool{true, false}) {
		t.Errorf("the claims adopt: %v, %v", adopts, err)
	}
}
