package health

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestArchiveFinding_LagOrSize(t *testing.T) {
	for want, archive := range map[string]registry.Archive{
		"": {LagMs: 299_000, BacklogBytes: 19 << 20},
		"warning the archive is 5m0s behind: 7 finished jobs": {LagMs: 300_000, Last: 9, Cursor: registry.ArchiveCursor{Position: 2}},
		"20.0 MiB (20% of the memory quota)":                  {BacklogBytes: 20 << 20},
		"critical":                                            {BacklogBytes: 50 << 20},
		"the archiver reported: disk full":                    {LagMs: 30_000, Problem: "disk full"},
	} {
		c := healthyChecker()
		c.leader().StateQuota, c.Archive = 100<<20, archive
		c.Run()
		var got string
		for _, f := range c.found {
			if f.Check == "archive" {
				got += f.Severity + " " + f.Text
			}
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("the finding is %q, want %q", got, want)
		}
	}
}

func TestMemoryFinding_BacklogIsNotPrunable(t *testing.T) {
	c := healthyChecker()
	c.Archive.BacklogBytes = 90 << 20
	c.memory(&registry.MemberStatus{ID: c.Status.Leader, NodeStatus: registry.NodeStatus{StateBytes: 101 << 20, StateQuota: 100 << 20}})
	if advice := c.found[0].Advice; !strings.Contains(advice, "archive status") || strings.Contains(advice, "process prune") {
		t.Errorf("the advice is %q", advice)
	}
}
