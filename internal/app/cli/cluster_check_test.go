package cli

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/clustercmd"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestClusterCheck(t *testing.T) {
	finding := func(severity, node, text string) registry.Finding {
		return registry.Finding{Severity: severity, Node: node, Text: text, Advice: "look"}
	}
	for _, test := range []struct {
		name     string
		findings []registry.Finding
		code     int
		says     string
	}{
		{"all is well", nil, 0, "OK: n1 leads 3 nodes\n"},
		{"a notice wakes nobody", []registry.Finding{finding("notice", "", "no backup")}, 0, "OK: n1 leads 3 nodes\n"},
		{"a warning", []registry.Finding{finding("warning", "n3", "a | b\nc"), finding("notice", "", "no backup")}, 1, "WARNING: n3: a / b c\n"},
		{"the worst counts", []registry.Finding{finding("critical", "", "no leader"), finding("warning", "n3", "away")}, 2, "CRITICAL: no leader; n3: away\n"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := newDesk(t)
			d.status = registry.ClusterStatus{Leader: "n1", Members: make([]registry.MemberStatus, 3), Findings: test.findings}
			if got := d.run("cluster", "check"); got.code != test.code || got.stdout != test.says {
				t.Errorf("exit code %d, %q, want %d, %q", got.code, got.stdout, test.code, test.says)
			}
			report := decode[checkReport](t, d.run("cluster", "check", "--output", "json").stdout)
			if report.Code != test.code || len(report.Findings) != len(test.findings) {
				t.Errorf("as JSON: %+v", report)
			}
		})
	}
	// A monitoring system would read exit code 2 as CRITICAL.
	for _, args := range [][]string{{"--nonsense"}, {"n1"}, {"--timeout", "0s"}} {
		if got := newDesk(t).run(append([]string{"cluster", "check"}, args...)...); got.code != clustercmd.CheckUnknown || got.stderr == "" {
			t.Errorf("wrong usage %q: exit code %d, %q", args, got.code, got.stderr)
		}
	}
}
