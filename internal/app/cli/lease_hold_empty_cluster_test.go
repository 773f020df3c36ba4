//go:build unix && slow

package cli

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

func TestLeaseHold_StopsCommandWhenTheClusterComesBackEmpty(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	s.register("p")
	h := s.hold(`echo $$ > pid; echo > ready; exec sleep 600`, "--ttl", "24s", "--grace", "0s")
	pid, err := strconv.Atoi(h.awaitFile("pid"))
	s.check(err)

	node := s.cluster.Node(0)
	s.check(node.Kill())
	s.check(os.RemoveAll(node.DataDir))
	s.check(node.Start())

	if code := h.awaitEnd(); code != cmdline.ExitLost {
		t.Errorf("exit code %d", code)
	}
	nodetest.Eventually(t, "the command is gone", func() error { return gone(pid) })
	// A lease that was trusted until its TTL had elapsed is reported as one that may have expired.
	if stderr := h.stderr.String(); strings.Contains(stderr, "may have expired") || !strings.Contains(stderr, "cluster") {
		t.Errorf("stderr %s", stderr)
	}
}
