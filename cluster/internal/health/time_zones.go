package health

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// timeZones reports the members whose time zone database is older than another member's. Releases
// that do not report theirs are covered by the finding about versions.
func (c *Checker) timeZones() {
	var newest string
	for _, m := range c.Status.Members {
		newest = max(newest, m.TZData)
	}
	for _, m := range c.Status.Members {
		if m.TZData != "" && m.TZData < newest {
			c.add(registry.SeverityNotice, "version", m.ID,
				fmt.Sprintf("has time zone data %s, while another node has %s: schedules get the newer rules only when such a node leads", m.TZData, newest),
				"run the same version with the same --tzdata on every node")
		}
	}
}
