package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestTimeZones_DifferBetweenNodes gives n1 older data than the embedded, n2 newer data, and n3 none.
func TestTimeZones_DifferBetweenNodes(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		dirs := make(map[string]string)
		for id, version := range map[string]string{"n1": "2020a", "n2": "2099a"} {
			dirs[id] = t.TempDir()
			for name, data := range map[string][]byte{"+VERSION": []byte(version), "Japan": cron.Embedded().Files["Etc/GMT-8"]} {
				if err := os.WriteFile(filepath.Join(dirs[id], name), data, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		c := newTimeCluster(t, 3, func(config *Config) { config.TZData = dirs[config.ID] })
		n := c.leader()
		lead := func(id string) {
			if n.config.ID != id {
				n = c.move(n, id, false, 0)
			}
		}
		job := registration("yearly")
		job.Disposition = registry.Rerunnable
		set := func(times string) registry.ScheduleRecord {
			record, err := n.SetSchedule(t.Context(), registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: times, Registration: job}}})
			if err != nil {
				t.Fatal(err)
			}
			return record
		}
		lead("n1")
		before := set("TZ=Japan 0 9 1 7 *")
		if before.NextMs/hourMs%24 != 0 || before.TZData != cron.Embedded().Version {
			t.Errorf("with older data: %+v", before)
		}
		lead("n2")
		c.eventually("the next run is corrected", func() bool {
			list, err := n.ListSchedules(t.Context(), registry.PageRequest{})
			return err == nil && list.Items[0].NextMs == before.NextMs+hourMs
		})
		lead("n3")
		if after := set("TZ=Japan 0 9 2 7 *"); after.NextMs != before.NextMs+25*hourMs || after.TZData != "2099a" {
			t.Errorf("after the node with newer data has led: %+v", after)
		}
		c.eventually("the status reports the nodes with older data", func() bool {
			status, _ := n.ClusterStatus(t.Context())
			var nodes []string
			for _, finding := range status.Findings {
				if strings.Contains(finding.Text, "another node has 2099a") {
					nodes = append(nodes, finding.Node)
				}
			}
			slices.Sort(nodes)
			return slices.Equal(nodes, []string{"n1", "n3"})
		})
	})
}
