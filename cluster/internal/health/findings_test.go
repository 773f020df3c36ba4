package health

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// healthyChecker returns a checker for three healthy nodes.
func healthyChecker() *Checker {
	now := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	nowMs := uint64(now.UnixMilli())
	status := &registry.ClusterStatus{ClusterID: "c", Leader: "n1"}
	for _, id := range []string{"n1", "n2", "n3"} {
		status.Members = append(status.Members, registry.MemberStatus{ID: id, Addr: id + ":1", Voter: true, NodeStatus: registry.NodeStatus{
			FirstLogIndex: 4000, LastLogIndex: 5000,
			AppliedIndex: 5000, ClockMs: nowMs, WallMs: nowMs, Version: "v1", Format: 2, ReadsFormat: 2, StateBytes: 10 << 20, StateQuota: 100 << 20, LogAppendUs: 900,
		}})
	}
	status.Members[1].BackedUpMs = nowMs - uint64((25 * time.Hour).Milliseconds())
	return &Checker{Status: status, Now: now, Offsets: make([]time.Duration, 3), Heartbeat: time.Second, LagEntries: 1024}
}

func TestFindings(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*Checker, []registry.MemberStatus)
		// want has severity, check, node and the beginning of the text.
		want    []string
		mayFail uint32
	}{
		"a sound cluster has none": {func(*Checker, []registry.MemberStatus) {}, nil, 1},
		"no leader": {func(c *Checker, _ []registry.MemberStatus) { c.Status.Leader, c.Status.Waiting = "", "start n3" },
			[]string{"critical leader  the cluster has no leader"}, 1},
		"one voter is away": {func(_ *Checker, m []registry.MemberStatus) { m[2].Error = "connection refused" },
			[]string{"warning quorum  2 of 3 voters are healthy", "warning member n3 unreachable: connection refused"}, 0},
		"most voters are away": {func(_ *Checker, m []registry.MemberStatus) { m[0].Error, m[2].Error = "gone", "gone" },
			[]string{"critical quorum  1 of 3 voters are healthy, but a quorum requires 2", "warning member n1 unreachable", "warning member n3 unreachable"}, 0},
		"a voter does not hear the leader": {func(_ *Checker, m []registry.MemberStatus) { m[1].LastContactMs = 4000 },
			[]string{"warning quorum  2 of 3", "warning member n2 no contact with the leader for 4s"}, 0},
		"one voter": {func(c *Checker, m []registry.MemberStatus) { c.Status.Members = m[:1]; m[0].BackedUpMs = m[0].ClockMs },
			[]string{"notice quorum  the cluster has only one voter"}, 0},
		"two voters": {func(c *Checker, m []registry.MemberStatus) { c.Status.Members = m[:2] },
			[]string{"warning quorum  the cluster has two voters"}, 0},
		"no vote yet":     {func(_ *Checker, m []registry.MemberStatus) { m[2].Voter = false }, []string{"warning quorum  the cluster has two voters", "notice member n3 not a voter"}, 0},
		"a follower lags": {func(_ *Checker, m []registry.MemberStatus) { m[2].AppliedIndex = 3000 }, []string{"warning lag n3 lagging 2000"}, 1},
		"a voter needs a snapshot": {func(_ *Checker, m []registry.MemberStatus) { m[2].LastLogIndex = 3999 },
			[]string{"warning lag n3 cannot acknowledge writes"}, 0},
		"a voter needs a snapshot and another is down": {func(_ *Checker, m []registry.MemberStatus) { m[1].Error, m[2].LastLogIndex = "gone", 3999 },
			[]string{"warning quorum  writes are stalled", "warning member n2 unreachable", "warning lag n3 cannot acknowledge writes"}, 0},
		"a voter's log just reaches the leader's": {func(_ *Checker, m []registry.MemberStatus) { m[2].LastLogIndex = 4000 }, nil, 1},
		"the state will be full next week": {func(c *Checker, m []registry.MemberStatus) {
			m[0].StateFullMs, m[1].StateFullMs = uint64(c.Now.Add(7*day).UnixMilli()), uint64(c.Now.Add(day).UnixMilli())
		},
			[]string{"notice memory n1 at the last day's growth rate, the state will reach its memory quota on 2030-01-09"}, 1},
		"the state will be full tomorrow": {func(c *Checker, m []registry.MemberStatus) { m[0].StateFullMs = uint64(c.Now.Add(day).UnixMilli()) },
			[]string{"warning memory n1 at the last day's growth rate"}, 1},
		"the state will be full next month": {func(c *Checker, m []registry.MemberStatus) {
			m[0].StateFullMs = uint64(c.Now.Add(30 * day).UnixMilli())
		}, nil, 1},
		"a slow disk":      {func(_ *Checker, m []registry.MemberStatus) { m[0].LogAppendUs = 250_000 }, []string{"warning disk n1 median latency of recent disk writes is 250ms"}, 1},
		"a clock is ahead": {func(c *Checker, _ []registry.MemberStatus) { c.Offsets[2] = 3 * time.Second }, []string{"warning clock n3 clock is 3s ahead of"}, 1},
		"two clocks disagree and the third is unknown": {func(c *Checker, m []registry.MemberStatus) { c.Offsets[1], m[2].Error = -time.Hour, "gone" },
			[]string{"warning quorum  2 of 3", "warning member n3 unreachable", "warning clock  the members' clocks differ by 1h0m0s"}, 0},
		"this node's clock is ahead": {func(c *Checker, _ []registry.MemberStatus) {
			c.Offsets[1], c.Offsets[2] = -3*time.Second, -3*time.Second
		},
			[]string{"warning clock n1 clock is 3s ahead of"}, 1},
		"the cluster's clock is ahead": {func(_ *Checker, m []registry.MemberStatus) { m[0].ClockMs += 90_000 }, []string{"warning clock  the cluster clock is 1m30s ahead"}, 1},
		"a certificate ends this month": {func(c *Checker, m []registry.MemberStatus) {
			m[1].Credentials = &registry.Credentials{Known: []registry.Credential{{Kind: registry.CredentialNode, Name: "n2", EndsMs: uint64(c.Now.Add(20 * day).UnixMilli())}}}
		},
			[]string{"warning certificate n2 the node's certificate expires on 2030-01-22"}, 1},
		"a certificate ends this week": {func(c *Checker, m []registry.MemberStatus) {
			m[1].Credentials = &registry.Credentials{Known: []registry.Credential{{Kind: registry.CredentialNode, Name: "n2", EndsMs: uint64(c.Now.Add(2 * day).UnixMilli())}}}
		},
			[]string{"critical certificate n2 the node's certificate expires on"}, 1},
		"a certificate lasts": {func(c *Checker, m []registry.MemberStatus) {
			m[1].Credentials = &registry.Credentials{Known: []registry.Credential{{Kind: registry.CredentialNode, Name: "n2", EndsMs: uint64(c.Now.Add(60 * day).UnixMilli())}}}
		}, nil, 1},
		"other files of a certificate": {func(_ *Checker, m []registry.MemberStatus) {
			m[1].Credentials = &registry.Credentials{Refused: "it is for n1"}
		},
			[]string{"critical certificate n2 failed to reload the changed certificate files: it is for n1"}, 1},
		"credentials that end": {func(c *Checker, m []registry.MemberStatus) {
			known := func(kind, name string, life, left time.Duration) registry.Credential {
				ends := c.Now.Add(left)
				return registry.Credential{Kind: kind, Name: name, Role: "app", SinceMs: uint64(ends.Add(-life).UnixMilli()), EndsMs: uint64(ends.UnixMilli())}
			}
			m[0].Credentials = &registry.Credentials{Known: []registry.Credential{
				known(registry.CredentialClient, "renewed", 365*day, 9*day), known(registry.CredentialClient, "worker", 365*day, 9*day),
				known(registry.CredentialToken, "mailer", 90*day, 13*day), known(registry.CredentialToken, "long", 90*day, 16*day), known(registry.CredentialToken, "each hour", time.Hour, 50*time.Minute),
				known(registry.CredentialCA, "CA", 3650*day, 80*day), known(registry.CredentialNode, "n1", 300*day, 20*day),
			}}
			m[1].Credentials = &registry.Credentials{Known: []registry.Credential{
				known(registry.CredentialClient, "renewed", 365*day, 360*day), known(registry.CredentialCA, "CA", 3650*day, 80*day), known(registry.CredentialNode, "n2", 80*day, 80*day),
			}}
		}, []string{"warning certificate  the certificate of client worker expires on", "warning token  the token mailer expires on 2030-01-15", "warning certificate n1 the node's certificate expires on",
			"warning certificate  CA, along with every certificate that it has issued, expires on 2030-03-23"}, 1},
		"the state is large": {func(_ *Checker, m []registry.MemberStatus) { m[2].StateBytes = 85 << 20 }, []string{"warning memory n3 the state uses 85%"}, 1},
		"the state is full":  {func(_ *Checker, m []registry.MemberStatus) { m[0].StateBytes = 100 << 20 }, []string{"critical memory n1 the state has reached its quota"}, 1},
		"an upgrade": {func(_ *Checker, m []registry.MemberStatus) { m[2].Version, m[2].ReadsFormat = "v2", 3 },
			[]string{"notice version  the nodes run different versions: v1 on n1, n2; v2 on n3", "notice format  the storage format is 2; the upgrade to 3 is blocked by n1, n2"}, 1},
		"lost writes": {func(_ *Checker, m []registry.MemberStatus) {
			m[1].Lost = registry.LostEntries{Folder: "/data/before-1", FirstIndex: 7, LastIndex: 14, Term: 3, Revision: 99, FromMs: 1000, ToMs: 5000, Leader: "n1", LeaderTerm: 4}
		}, []string{"critical history n2 acknowledged writes from 1970-01-01T00:00:01Z to 1970-01-01T00:00:05Z were lost up to revision 99 because other nodes no longer have them: " +
			"this node has log entries 7 to 14 of term 3, but leader n1 of term 4 has conflicting entries"}, 1},
		"lost writes of which nothing is known": {func(_ *Checker, m []registry.MemberStatus) {
			m[1].Lost = registry.LostEntries{Folder: "/data/before-1"}
		},
			[]string{"critical history n2 acknowledged writes were lost because other nodes no longer have them"}, 1},
		"an alarm": {func(c *Checker, m []registry.MemberStatus) {
			m[2].Alarm = registry.Alarm{Watchdog: "log_append", Count: 32, LastMs: uint64(c.Now.Add(-time.Minute).UnixMilli()), Text: "no space: make room"}
			m[1].Alarm = registry.Alarm{Watchdog: "takeover", Count: 1, LastMs: uint64(c.Now.Add(-3 * time.Hour).UnixMilli()), Text: "start it again"}
		}, []string{"warning alarm n3 raised the log_append alarm 32 times, most recently at 2030-01-02 03:03:05 UTC", "notice alarm n2 raised the takeover alarm once"}, 1},
		"no backup":     {func(_ *Checker, m []registry.MemberStatus) { m[1].BackedUpMs = 0 }, []string{"notice backup  no node has a record of a backup"}, 1},
		"an old backup": {func(_ *Checker, m []registry.MemberStatus) { m[1].BackedUpMs -= 2 * 3600 * 1000 }, []string{"warning backup  the last backup was taken at 2030-01-01 00:04:05 UTC"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := healthyChecker()
			test.change(c, c.Status.Members)
			c.Run()
			if c.Status.FailureTolerance != test.mayFail {
				t.Errorf("%d more may fail, want %d", c.Status.FailureTolerance, test.mayFail)
			}
			for i, f := range c.Status.Findings {
				text := strings.Join([]string{f.Severity, f.Check, f.Node, f.Text}, " ")
				if i >= len(test.want) || !strings.HasPrefix(text, test.want[i]) {
					t.Errorf("finding %d is %q, want %q", i, text, test.want)
				}
				if f.Advice == "" {
					t.Errorf("%q has no advice", text)
				}
			}
			if len(c.Status.Findings) < len(test.want) {
				t.Errorf("findings %+v, want %q", c.Status.Findings, test.want)
			}
		})
	}
}

func TestClockOffset_AllowsForRoundTrip(t *testing.T) {
	for _, test := range []struct {
		read, asked, answered uint64
		want                  time.Duration
	}{{150, 100, 200, 0}, {100, 100, 100, 0}, {250, 100, 200, 50 * time.Millisecond}, {40, 100, 200, -60 * time.Millisecond}} {
		if got := ClockOffset(test.read, test.asked, test.answered); got != test.want {
			t.Errorf("read %d between %d and %d: %v, want %v", test.read, test.asked, test.answered, got, test.want)
		}
	}
}
