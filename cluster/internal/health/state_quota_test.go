package health

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestMemoryFinding_Advice(t *testing.T) {
	for name, test := range map[string]struct {
		status registry.NodeStatus
		want   []string
	}{
		"a full state": {registry.NodeStatus{StateBytes: 101 << 20, StateQuota: 100 << 20},
			[]string{"critical the state has reached its quota (101%): new jobs are rejected | free memory now: holdfast process prune"}},
		"low headroom under a new leader": {registry.NodeStatus{StateBytes: 125 << 20, StateQuota: 100 << 20, RetentionWaitMs: 90_000},
			[]string{"queued jobs start one at a time", "retention rules delete nothing for another 1m30s"}},
		"a quota above a third of the memory": {registry.NodeStatus{StateQuota: 400 << 20, MemoryBytes: 1 << 30},
			[]string{"warning the state quota of 400 MiB needs 1200 MiB of memory, but the node has 1024 MiB | set --state-quota to 256MiB"}},
		"the largest quota":         {registry.NodeStatus{StateQuota: 1<<64 - 1, MemoryBytes: 1 << 30}, []string{"set --state-quota to 256MiB"}},
		"the default quota":         {registry.NodeStatus{StateQuota: 256 << 20, MemoryBytes: 1 << 30}, nil},
		"a node that does not tell": {registry.NodeStatus{StateQuota: 1 << 40}, nil},
	} {
		c := healthyChecker()
		c.memory(&registry.MemberStatus{ID: c.Status.Leader, NodeStatus: test.status})
		var got string
		for _, f := range c.found {
			got += f.Severity + " " + f.Text + " | " + f.Advice
		}
		if test.want == nil && got != "" {
			t.Errorf("%s: unexpected finding %q", name, got)
		}
		for _, part := range test.want {
			if !strings.Contains(got, part) {
				t.Errorf("%s: %q lacks %q", name, got, part)
			}
		}
	}
}

func TestMemoryFinding_WarnsOnlyOnceTheRuleHasFailedToMakeRoom(t *testing.T) {
	makesRoom := registry.RetentionRule{CompletedMs: 86_400_000, WhenFullAfterMs: new(uint64(3_600_000))}
	ofOneKind := makesRoom
	ofOneKind.Kind = "email"
	for name, test := range map[string]struct {
		rule             registry.RetentionRule
		percent, waitMs  uint64
		severity, advice string
	}{
		"a rule by age":        {registry.RetentionRule{CompletedMs: 86_400_000}, 60, 0, registry.SeverityWarning, "with a retention rule"},
		"only for one kind":    {ofOneKind, 60, 0, registry.SeverityWarning, "with a retention rule"},
		"a rule by size":       {makesRoom, 70, 0, registry.SeverityNotice, "only successful jobs"},
		"beyond its threshold": {makesRoom, 75, 0, registry.SeverityWarning, "only successful jobs"},
		"after an election":    {makesRoom, 75, 60_000, registry.SeverityNotice, "for another 1m0s"},
		"at the quota":         {makesRoom, 100, 0, registry.SeverityCritical, "only successful jobs"},
		"at the alarm":         {makesRoom, 80, 60_000, registry.SeverityWarning, "for another 1m0s"},
	} {
		c := healthyChecker()
		c.Retention([]registry.RetentionRule{test.rule})
		c.memory(&registry.MemberStatus{ID: c.Status.Leader, NodeStatus: registry.NodeStatus{
			StateBytes: test.percent << 20, StateQuota: 100 << 20, StateFullMs: uint64(c.Now.UnixMilli()) + 3_600_000, RetentionWaitMs: test.waitMs,
		}})
		if len(c.found) != 1 || c.found[0].Severity != test.severity || !strings.Contains(c.found[0].Advice, test.advice) {
			t.Errorf("%s: the findings are %+v", name, c.found)
		}
	}
}
