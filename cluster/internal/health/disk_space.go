package health

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// diskSpace reports a member that has fallen back to the fixed spacing of snapshots. That is only a
// notice, because the member is no closer to a full disk than with an earlier release.
func (c *Checker) diskSpace(m *registry.MemberStatus) {
	if m.DiskShortBytes == 0 {
		return
	}
	const gib = 1 << 30
	c.add(registry.SeverityNotice, "disk", m.ID, "too little free disk space to space snapshots by their size: frequent snapshots slow down writes",
		fmt.Sprintf("add at least %d GiB to its disk", (m.DiskShortBytes-1)/gib+1))
}
