package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
)

// The nodes only claim to read the next format, so a raise would stop them. The tests of real binaries
// in internal/e2e complete the upgrade.
func TestFormatUpgrade_WaitsForLastMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const next = fsm.NewestFormat + 1
		reads := map[string]uint32{"n1": next, "n2": fsm.NewestFormat, "n3": next}
		c := newTestCluster(t, 3, func(config *Config) { config.ReadsFormat = reads[config.ID] })
		if _, founding := c.leader().identity.founding(); founding.Format != fsm.NewestFormat {
			t.Errorf("the founders agreed on format %d, which is not the newest that all read", founding.Format)
		}
		wantBlocked := func(by string) {
			t.Helper()
			time.Sleep(3 * raiseInterval)
			leader := c.leader()
			_, holders := leader.members.readableFormat(t.Context())
			if format := leader.replica.position().Format; format != fsm.NewestFormat || !strings.HasPrefix(holders, by) {
				t.Errorf("the format is %d, and its upgrade is blocked by %q", format, holders)
			}
		}
		c.makeLeader("n1")
		wantBlocked("n2")
		c.stop("n2")
		wantBlocked("n2, which supports format 0")
	})
}
