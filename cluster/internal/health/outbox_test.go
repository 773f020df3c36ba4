package health

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestOutboxFindings(t *testing.T) {
	type backlog = registry.OutboxBacklog
	for name, test := range map[string]struct {
		idleMs  uint64
		backlog backlog
		want    []string
	}{
		"healthy":  {59_000, backlog{Rows: 9, Delayed: 1, LagMs: 59_000}, nil},
		"silent":   {60_000, backlog{LagMs: 90_000, Problem: "disk full"}, []string{"shop for 1m0s, so its rows are not being delivered; the last one reported: disk full"}},
		"problem":  {0, backlog{LagMs: 90_000, Problem: "disk full"}, []string{"the relay of the outbox shop reported: disk full"}},
		"lag":      {0, backlog{Rows: 9, LagMs: 60_000}, []string{"is 1m0s behind (waiting rows: 9): check the load"}},
		"quota":    {0, backlog{Rows: 9, Delayed: 7, LagMs: 60_000}, []string{"a quota delays 7 of them: raise"}},
		"rejected": {60_000, backlog{Rejected: 2}, []string{"holdfast outbox drop shop", "2: read their reasons in the table holdfast_outbox_rejected"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := healthyChecker()
			c.Outboxes = []registry.Outbox{{Name: "shop", IdleMs: test.idleMs, Backlog: test.backlog}}
			c.Run()
			var got []string
			for _, f := range c.found {
				if f.Check == "outbox" && f.Severity == registry.SeverityWarning {
					got = append(got, f.Text+": "+f.Advice)
				}
			}
			if len(got) != len(test.want) {
				t.Fatalf("the findings are %q, want %q", got, test.want)
			}
			for i, want := range test.want {
				if !strings.Contains(got[i], want) {
					t.Errorf("the finding is %q, want %q", got[i], want)
				}
			}
		})
	}
}
