package health

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestDiskSpaceFinding(t *testing.T) {
	for short, want := range map[uint64]string{0: "", 1: "add at least 1 GiB to its disk", 3 << 30: "add at least 3 GiB to its disk"} {
		c := healthyChecker()
		c.Status.Members[1].DiskShortBytes = short
		c.members()
		var got string
		for _, f := range c.found {
			if f.Check == "disk" && f.Severity == registry.SeverityNotice && f.Node == c.Status.Members[1].ID {
				got += f.Advice
			}
		}
		if got != want {
			t.Errorf("%d bytes are missing: the advice is %q, want %q", short, got, want)
		}
	}
}
