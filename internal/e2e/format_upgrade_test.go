//go:build unix && slow

package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

// TestOlderRelease_RollIsRejected follows an operator who tries a rolling upgrade from a release whose
// format is no longer served, and then takes the step that the error names.
func TestOlderRelease_RollIsRejected(t *testing.T) {
	t.Parallel()
	r := release.V0_6
	_, old := buildRelease(t, r)
	files, known := openRelease(t, r)
	c := releasedCluster(t, files, known)
	startNodes(t, old, c.Nodes()...)

	// The first attempt stops a follower, and the second the leader.
	for _, distance := range []int{1, 0} {
		leader, err := c.Leader(t.Context())
		noError(t, err)
		n := c.Node((leader + distance) % c.Len())
		noError(t, n.Stop())
		requireExit(t, n, binary, "stop all nodes")
		requireServingAt(t, c, r.Format)

		startNodes(t, old, n)
		awaitSameState(t, c)
		awaitFormat(t, c, r.Format)
	}

	for _, n := range c.Nodes() {
		noError(t, n.Stop())
	}
	startNodes(t, binary, c.Node(0), c.Node(1))
	requireServingAt(t, c, fsm.OldestServedFormat)

	forgotten := c.Node(2)
	requireExit(t, forgotten, old, fmt.Sprint("format ", fsm.OldestServedFormat))
	requireServingAt(t, c, fsm.OldestServedFormat)
	known.await(t, dialWorker(t, c, &known))

	startNodes(t, binary, forgotten)
	awaitFormat(t, c, fsm.NewestFormat)
	awaitSameState(t, c)
}

// requireExit starts a node with a binary, which must fail by itself and log the given text.
func requireExit(t *testing.T, n *localcluster.Node, binary, text string) {
	t.Helper()
	noError(t, os.Remove(n.LogPath()))
	n.Use(binary)
	noError(t, n.Start())
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	code, err := n.AwaitExit(ctx)
	if log := readLog(t, n); err != nil || code <= 0 || !strings.Contains(log, text) {
		t.Fatalf("%s: exit code %d, %v; want a failure with %q in its log:\n%s", n.ID, code, err, text, log)
	}
}

func readLog(t *testing.T, n *localcluster.Node) string {
	t.Helper()
	log, err := os.ReadFile(n.LogPath())
	noError(t, err)
	return string(log)
}

// TestNewerFormat_WaitsForEveryMember: a majority suffices only for the oldest served format, because a
// rollback from a newer one must stay possible.
func TestNewerFormat_WaitsForEveryMember(t *testing.T) {
	t.Parallel()
	next := buildNextFormat(t)
	files, known := openRelease(t, release.V0_1)
	c := releasedCluster(t, files, known)
	startNodes(t, next, c.Node(0), c.Node(1))
	last := c.Node(2)
	awaitBlockedUpgrade(t, c, last.ID)
	requireServingAt(t, c, fsm.OldestServedFormat)

	startNodes(t, binary, last)
	awaitBlockedUpgrade(t, c, fmt.Sprintf("%s, which supports format %d", last.ID, fsm.NewestFormat))
	awaitFormat(t, c, fsm.NewestFormat)
	requireServingAt(t, c, fsm.NewestFormat)

	noError(t, last.Stop())
	startNodes(t, next, last)
	awaitFormat(t, c, fsm.NewestFormat+1)
	awaitSameState(t, c)
}

// awaitBlockedUpgrade waits until a leader has asked the members for their formats, and logged the blocker.
func awaitBlockedUpgrade(t *testing.T, c *localcluster.Cluster, blocker string) {
	t.Helper()
	nodetest.Eventually(t, "the upgrade is blocked by "+blocker, func() error {
		if logs := readLog(t, c.Node(0)) + readLog(t, c.Node(1)); !strings.Contains(logs, "blocked by "+blocker) {
			return errors.New(logs)
		}
		return nil
	})
}

// buildNextFormat builds a binary that reads one more format than today's.
func buildNextFormat(t *testing.T) string {
	t.Helper()
	original, err := filepath.Abs("../../fsm/format.go")
	noError(t, err)
	source, err := os.ReadFile(original)
	noError(t, err)
	const declaration = "NewestFormat uint32 = "
	edited := strings.Replace(string(source), declaration, declaration+"1 + ", 1)

	dir := t.TempDir()
	replacement, overlay := filepath.Join(dir, "format.go"), filepath.Join(dir, "overlay.json")
	list, err := json.Marshal(map[string]any{"Replace": map[string]string{original: replacement}})
	noError(t, err)
	noError(t, os.WriteFile(replacement, []byte(edited), 0o600))
	noError(t, os.WriteFile(overlay, list, 0o600))
	next, err := gobuild.Holdfast(t.Context(), dir, "-tags=failpoints", "-overlay="+overlay)
	noError(t, err)
	return next
}
