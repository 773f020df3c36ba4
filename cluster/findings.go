package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// The limits beyond which checkup reports a finding.
const (
	// maxClockOffset is well above what NTP leaves, and far below the minute at
	// which the watchdog raises its alarm.
	maxClockOffset = time.Second
	// slowAppend is the median of recent writes to the log.
	slowAppend = 100 * time.Millisecond
	// How soon the state may be full at its present pace.
	fullSoon   = 14 * 24 * time.Hour
	fullUrgent = 2 * 24 * time.Hour
	// oldBackup allows for one backup a day, and some time to take it.
	oldBackup = 26 * time.Hour
	// deafFor is how many heartbeat time-outs a member may go without the leader.
	deafFor = 3
)

// checkup makes the findings of a cluster status: problems that somebody should look at.
// Clients only show them, so that all show the same.
type checkup struct {
	status *registry.ClusterStatus
	now    time.Time
	// offsets are how far the members' wall clocks are ahead of this node's at least,
	// by index of the member.
	offsets    []time.Duration
	heartbeat  time.Duration
	lagEntries uint64
	limits     []registry.LimitRecord

	found []registry.Finding
}

// run fills in the findings of the status, and how many voters may fail.
func (c *checkup) run() {
	if c.status.Leader == "" {
		c.add(registry.SeverityCritical, "leader", "", "no leader is known, so nothing is written", c.status.Waiting)
	}
	if c.status.ClusterID != "" {
		c.quorum()
		c.members()
		c.clocks()
		c.versions()
		c.credentials()
		c.backup()
		c.missing()
		c.pauses()
	}
	order := []string{registry.SeverityCritical, registry.SeverityWarning, registry.SeverityNotice}
	slices.SortStableFunc(c.found, func(a, b registry.Finding) int {
		return cmp.Compare(slices.Index(order, a.Severity), slices.Index(order, b.Severity))
	})
	c.status.Findings = c.found
}

func (c *checkup) add(severity, check, node, text, advice string) {
	c.found = append(c.found, registry.Finding{Severity: severity, Check: check, Node: node, Text: text, Advice: advice})
}

// leader returns the leader's status, nil if it is not known.
func (c *checkup) leader() *registry.MemberStatus {
	for i := range c.status.Members {
		if m := &c.status.Members[i]; m.ID == c.status.Leader && m.Error == "" {
			return m
		}
	}
	return nil
}

// deaf tells that a member answers, and does not hear the leader.
func (c *checkup) deaf(m *registry.MemberStatus) bool {
	return c.status.Leader != "" && m.ID != c.status.Leader && time.Duration(m.LastContactMs)*time.Millisecond > deafFor*c.heartbeat
}

func (c *checkup) quorum() {
	var away []string
	voters := 0
	for i := range c.status.Members {
		if m := &c.status.Members[i]; m.Voter {
			voters++
			if m.Error != "" || c.deaf(m) {
				away = append(away, m.ID)
			}
		}
	}
	quorum, working := voters/2+1, voters-len(away)
	c.status.FailureTolerance = uint32(max(0, working-quorum))
	missing := strings.Join(away, ", ")
	switch {
	case working < quorum:
		c.add(registry.SeverityCritical, "quorum", "", fmt.Sprintf("%d of %d voters work, and %d are needed to write anything", working, voters, quorum),
			cmp.Or(c.status.Waiting, "start "+missing+" with their data folders; if these are lost for good, see: holdfast recover --help"))
	case voters == 1:
		c.add(registry.SeverityNotice, "quorum", "", "there is one voter only: everything is lost with its disk", "let two more nodes in: holdfast cluster add --help")
	case voters == 2:
		c.add(registry.SeverityWarning, "quorum", "", "there are two voters: when either fails, nothing is written", "let a third node in: holdfast cluster add --help")
	case working == quorum:
		c.add(registry.SeverityWarning, "quorum", "", fmt.Sprintf("%d of %d voters work: when one more fails, nothing is written", working, voters),
			"bring "+missing+" back, or replace it: holdfast cluster replace --help")
	case voters%2 == 0:
		c.add(registry.SeverityNotice, "quorum", "", fmt.Sprintf("%d voters survive no more failures than %d", voters, voters-1), "let another node in, or take one out")
	}
}

func (c *checkup) members() {
	leader := c.leader()
	for i := range c.status.Members {
		m := &c.status.Members[i]
		if m.Error != "" {
			c.add(registry.SeverityWarning, "member", m.ID, "it does not answer: "+m.Error,
				"see in its log why it ended, mend that, and start it with its data folder; if its data is lost, take it out (holdfast cluster remove "+m.ID+") and let a new node in")
			continue
		}
		if c.deaf(m) {
			c.add(registry.SeverityWarning, "member", m.ID, fmt.Sprintf("it has not heard the leader for %v", time.Duration(m.LastContactMs)*time.Millisecond),
				"look at the network between it and "+c.status.Leader)
		}
		if !m.Voter {
			c.add(registry.SeverityNotice, "member", m.ID, "it has no vote yet", "when it has caught up: holdfast cluster add --id "+m.ID+" --addr "+m.Addr)
		}
		if leader != nil && m.AppliedIndex+c.lagEntries < leader.AppliedIndex {
			c.add(registry.SeverityWarning, "lag", m.ID, fmt.Sprintf("it has yet to apply %d log entries", leader.AppliedIndex-m.AppliedIndex),
				"look at its disk and its log; if both are well and the number does not go down, restart it")
		}
		if took := time.Duration(m.LogAppendUs) * time.Microsecond; took > slowAppend {
			c.add(registry.SeverityWarning, "disk", m.ID, fmt.Sprintf("half of its last writes to the disk took more than %v", took.Round(time.Millisecond)),
				"look at its disk; while it leads, hand over: holdfast cluster transfer-leadership")
		}
		c.alarm(m)
		c.lost(m)
		c.memory(m)
	}
}

// lost tells of acknowledged writes that one member has, and the cluster has not.
func (c *checkup) lost(m *registry.MemberStatus) {
	if m.Lost.Folder == "" {
		return
	}
	text := "acknowledged writes "
	if m.Lost.FromMs > 0 {
		text += "from " + atMs(m.Lost.FromMs) + " "
	}
	if m.Lost.ToMs > 0 {
		text += "to " + atMs(m.Lost.ToMs) + " "
	}
	text += "are lost, "
	if m.Lost.LastIndex > 0 {
		text += fmt.Sprintf("up to revision %d, ", m.Lost.Revision)
	}
	text += "since other nodes forgot them"
	if m.Lost.LastIndex > 0 {
		text += ": " + bothHistories(&m.Lost)
	}
	c.add(registry.SeverityCritical, "history", m.ID, text,
		"on the machine of "+m.ID+", see what is missing: holdfast inspect --data-dir "+m.Lost.Folder+" ; write it again, then delete that folder")
}

func (c *checkup) memory(m *registry.MemberStatus) {
	const advice = "let ended processes be deleted (holdfast retention set --help), or give the nodes more memory and a larger --state-quota"
	switch percent := m.StateBytes / max(1, m.StateQuota/100); {
	case m.StateQuota == 0:
	case percent < quotaAlarmAt:
		full := time.UnixMilli(int64(m.StateFullMs)).UTC()
		if left := full.Sub(c.now); m.ID == c.status.Leader && m.StateFullMs > 0 && left < fullSoon {
			severity := registry.SeverityNotice
			if left < fullUrgent {
				severity = registry.SeverityWarning
			}
			c.add(severity, "memory", m.ID, "at the pace of the last day the state reaches its quota of memory on "+full.Format(time.DateTime+" UTC"), advice)
		}
	case percent >= 100 && m.ID == c.status.Leader:
		c.add(registry.SeverityCritical, "memory", m.ID, "the state has reached its quota: new processes, events and grants are refused", advice)
	default:
		c.add(registry.SeverityWarning, "memory", m.ID, fmt.Sprintf("the state takes %d %% of its quota of memory", percent), advice)
	}
}

func (c *checkup) clocks() {
	var offsets []time.Duration
	for i, m := range c.status.Members {
		if m.Error == "" {
			offsets = append(offsets, c.offsets[i])
		}
	}
	if len(offsets) == 0 {
		return
	}
	slices.Sort(offsets)
	median := offsets[(len(offsets)-1)/2]
	for i, m := range c.status.Members {
		if off := c.offsets[i] - median; m.Error == "" && off.Abs() > maxClockOffset {
			word := "ahead of"
			if off < 0 {
				word = "behind"
			}
			c.add(registry.SeverityWarning, "clock", m.ID, fmt.Sprintf("its clock is %v %s that of most nodes", off.Abs().Round(100*time.Millisecond), word), "set it right, for example by NTP")
		}
	}
	if leader := c.leader(); leader != nil {
		if ahead := time.UnixMilli(int64(leader.ClockMs)).Sub(c.now.Add(median)); ahead > maxClockGapMs*time.Millisecond {
			c.add(registry.SeverityWarning, "clock", "", fmt.Sprintf("the cluster's clock is %v ahead of its nodes', and nothing is pruned", ahead.Round(time.Second)), "holdfast cluster mend-clock")
		}
	}
}

func (c *checkup) versions() {
	running := make(map[string][]string)
	var format, newest uint32
	for _, m := range c.status.Members {
		if m.Error == "" {
			running[m.Version] = append(running[m.Version], m.ID)
			format, newest = max(format, m.Format), max(newest, m.ReadsFormat)
		}
	}
	if len(running) > 1 {
		var versions []string
		for _, version := range slices.Sorted(maps.Keys(running)) {
			versions = append(versions, version+" on "+strings.Join(running[version], ", "))
		}
		c.add(registry.SeverityNotice, "version", "", "the nodes run different versions: "+strings.Join(versions, "; "), "finish the upgrade, one node after the other")
	}
	var holders []string
	for _, m := range c.status.Members {
		if m.Error == "" && m.ReadsFormat < newest {
			holders = append(holders, m.ID)
		}
	}
	if len(holders) > 0 && newest > format {
		c.add(registry.SeverityNotice, "format", "", fmt.Sprintf("the format is %d, and not %d because of %s", format, newest, strings.Join(holders, ", ")),
			"upgrade them, or start them without --hold-format")
	}
}

// backup finds that the last backup is old. Each member remembers only the backups that were
// read from it, so the backups read from a removed node do not count.
func (c *checkup) backup() {
	const advice = "save one, and do it regularly: holdfast backup save FILE"
	var last uint64
	for _, m := range c.status.Members {
		last = max(last, m.BackedUpMs)
	}
	if last == 0 {
		c.add(registry.SeverityNotice, "backup", "", "no node remembers a backup", advice)
	} else if at := time.UnixMilli(int64(last)).UTC(); c.now.Sub(at) > oldBackup {
		c.add(registry.SeverityWarning, "backup", "", "the last backup is of "+at.Format(time.DateTime+" UTC"), advice)
	}
}
