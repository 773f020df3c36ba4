package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Thresholds that the findings share with the node's watchdogs.
const (
	// MaxClockSkewMs is how far a clock may differ from the majority's before an alarm is raised.
	MaxClockSkewMs = 60_000
	// AlarmRepeat is how often an alarm is repeated while its cause persists.
	AlarmRepeat = time.Hour
)

// Thresholds above which a finding is reported.
const (
	// maxClockOffset is well above the error that NTP leaves, and far below [MaxClockSkewMs].
	maxClockOffset = time.Second
	// slowAppend applies to the median latency of recent log appends.
	slowAppend = 100 * time.Millisecond
	// oldBackup allows for a daily backup and the time to take it.
	oldBackup = 26 * time.Hour
	// missedHeartbeats is how many heartbeat timeouts a member may go without leader contact.
	missedHeartbeats = 3
)

// Checker holds the inputs of one health check.
type Checker struct {
	// Status is the status to examine. Run adds the findings to it.
	Status *registry.ClusterStatus
	// Now is this node's wall clock.
	Now time.Time
	// Offsets has the [ClockOffset] of each member, in the order of Status.Members.
	Offsets []time.Duration
	// Heartbeat is Raft's heartbeat timeout.
	Heartbeat time.Duration
	// LagEntries is how many entries a member may lag behind the leader.
	LagEntries uint64
	// Limits are the concurrency limits, rate limits and pauses that the caller may see.
	Limits []registry.LimitRecord
	// Archive is zero if there is none, or the caller may not see it.
	Archive registry.Archive
	// Outboxes is empty if the caller may not list them.
	Outboxes []registry.Outbox

	// deletesWhenFull is set if the default retention rule makes room.
	deletesWhenFull bool
	found           []registry.Finding
}

// Run fills in the findings of c.Status, most severe first, and its failure tolerance.
func (c *Checker) Run() {
	if c.Status.Leader == "" {
		c.add(registry.SeverityCritical, "leader", "", "the cluster has no leader and cannot accept writes", c.Status.Waiting)
	}
	if c.Status.ClusterID != "" {
		c.quorum()
		c.members()
		c.distance()
		c.clocks()
		c.versions()
		c.timeZones()
		c.credentials()
		c.backup()
		c.earlyDeletions()
		c.archive()
		c.outboxes()
		c.valueStore()
		c.missing()
		c.pauses()
	}
	order := []string{registry.SeverityCritical, registry.SeverityWarning, registry.SeverityNotice}
	slices.SortStableFunc(c.found, func(a, b registry.Finding) int {
		return cmp.Compare(slices.Index(order, a.Severity), slices.Index(order, b.Severity))
	})
	c.Status.Findings = c.found
}

func (c *Checker) add(severity, check, node, text, advice string) {
	c.found = append(c.found, registry.Finding{Severity: severity, Check: check, Node: node, Text: text, Advice: advice})
}

// leader returns the leader's status, or nil if it is unknown.
func (c *Checker) leader() *registry.MemberStatus {
	for i := range c.Status.Members {
		if m := &c.Status.Members[i]; m.ID == c.Status.Leader && m.Error == "" {
			return m
		}
	}
	return nil
}

// disconnected reports whether a responding member has lost contact with the leader.
func (c *Checker) disconnected(m *registry.MemberStatus) bool {
	return c.Status.Leader != "" && m.ID != c.Status.Leader && time.Duration(m.LastContactMs)*time.Millisecond > missedHeartbeats*c.Heartbeat
}

// needsSnapshot reports whether a responding member's log ends before the leader's begins. It cannot
// acknowledge a write until it has installed a snapshot.
func (c *Checker) needsSnapshot(m *registry.MemberStatus) bool {
	leader := c.leader()
	return leader != nil && leader.FirstLogIndex > 1 && m.LastLogIndex < leader.FirstLogIndex
}

func (c *Checker) quorum() {
	var down []string
	voters, catchingUp := 0, 0
	for i := range c.Status.Members {
		if m := &c.Status.Members[i]; m.Voter {
			voters++
			if m.Error != "" || c.disconnected(m) {
				down = append(down, m.ID)
			} else if c.needsSnapshot(m) {
				catchingUp++
			}
		}
	}
	quorum, working := voters/2+1, voters-len(down)
	// A voter that is catching up does not count as down, since it must not be restarted or replaced.
	c.Status.FailureTolerance = uint32(max(0, working-catchingUp-quorum))
	missing := strings.Join(down, ", ")
	switch {
	case working < quorum:
		c.add(registry.SeverityCritical, "quorum", "", fmt.Sprintf("%d of %d voters are healthy, but a quorum requires %d", working, voters, quorum),
			cmp.Or(c.Status.Waiting, "start "+missing+" with the existing data directories or, if those are lost, see: holdfast recover --help"))
	case working-catchingUp < quorum:
		c.add(registry.SeverityWarning, "quorum", "", "writes are stalled until a voter has installed a snapshot", "keep all nodes running, and start any that are down")
	case voters == 1:
		c.add(registry.SeverityNotice, "quorum", "", "the cluster has only one voter: losing its disk loses all data", "add two more nodes: holdfast cluster add --help")
	case voters == 2:
		c.add(registry.SeverityWarning, "quorum", "", "the cluster has two voters: if either fails, writes stop", "add a third node: holdfast cluster add --help")
	case working == quorum:
		c.add(registry.SeverityWarning, "quorum", "", fmt.Sprintf("%d of %d voters are healthy: one more failure loses the quorum", working, voters),
			"bring "+missing+" back, or replace it: holdfast cluster replace --help")
	case voters%2 == 0:
		c.add(registry.SeverityNotice, "quorum", "", fmt.Sprintf("%d voters tolerate no more failures than %d", voters, voters-1), "add or remove a node to get an odd number of voters")
	}
}

func (c *Checker) members() {
	for i := range c.Status.Members {
		m := &c.Status.Members[i]
		if m.Standby {
			c.standby(m)
		} else {
			c.replication(m)
		}
		if m.Error != "" {
			continue
		}
		if took := time.Duration(m.LogAppendUs) * time.Microsecond; took > slowAppend {
			c.add(registry.SeverityWarning, "disk", m.ID, fmt.Sprintf("median latency of recent disk writes is %v", took.Round(time.Millisecond)),
				"check its disk; if it is the leader, run: holdfast cluster transfer-leadership")
		}
		c.diskSpace(m)
		c.alarm(m)
		c.lost(m)
		c.setAside(m)
		c.memory(m)
	}
}

// replication reports a voter, or a node that is to become one, that does not keep up with the leader.
func (c *Checker) replication(m *registry.MemberStatus) {
	if m.Error != "" {
		c.add(registry.SeverityWarning, "member", m.ID, "unreachable: "+m.Error,
			"check its logs for the cause, fix it, and restart the node with its data directory; if its data is lost, remove it (holdfast cluster remove "+rules.ShellOperand(m.ID)+") and add a new node")
		return
	}
	if c.disconnected(m) {
		c.add(registry.SeverityWarning, "member", m.ID, fmt.Sprintf("no contact with the leader for %v", time.Duration(m.LastContactMs)*time.Millisecond),
			"check the network between this node and "+c.Status.Leader)
	}
	if !m.Voter {
		c.add(registry.SeverityNotice, "member", m.ID, "not a voter yet", "promote it once it has caught up: holdfast cluster add --id "+rules.ShellWord(m.ID)+" --addr "+rules.ShellWord(m.Addr))
	}
	leader := c.leader()
	if m.Voter && c.needsSnapshot(m) {
		c.add(registry.SeverityWarning, "lag", m.ID, "cannot acknowledge writes until it has installed a snapshot from the leader",
			"stop no other node until it has caught up; if it does not, check its logs and those of "+c.Status.Leader)
	} else if leader != nil && m.AppliedIndex+c.LagEntries < leader.AppliedIndex {
		c.add(registry.SeverityWarning, "lag", m.ID, fmt.Sprintf("lagging %d log entries behind the leader", leader.AppliedIndex-m.AppliedIndex),
			"check its disk, its logs and its distance from the leader; if those are fine and the lag does not shrink, restart it")
	}
}

func (c *Checker) clocks() {
	var offsets []time.Duration
	for i, m := range c.Status.Members {
		if m.Error == "" && !m.Standby {
			offsets = append(offsets, c.Offsets[i])
		}
	}
	if len(offsets) == 0 {
		return
	}
	slices.Sort(offsets)
	// An even number of clocks has two medians, and either may be the true time.
	low, high := offsets[(len(offsets)-1)/2], offsets[len(offsets)/2]
	if high-low > maxClockOffset {
		c.add(registry.SeverityWarning, "clock", "", fmt.Sprintf("the members' clocks differ by %v, and no majority shows which are wrong", (high-low).Round(100*time.Millisecond)),
			"synchronize all clocks, for example with NTP")
	}
	for i, m := range c.Status.Members {
		if off := c.Offsets[i] - min(max(c.Offsets[i], low), high); m.Error == "" && off.Abs() > maxClockOffset {
			word := "ahead of"
			if off < 0 {
				word = "behind"
			}
			c.add(registry.SeverityWarning, "clock", m.ID, fmt.Sprintf("clock is %v %s the majority", off.Abs().Round(100*time.Millisecond), word), "synchronize its clock, for example with NTP")
		}
	}
	if leader := c.leader(); leader != nil {
		if ahead := time.UnixMilli(int64(leader.ClockMs)).Sub(c.Now.Add(high)); ahead > MaxClockSkewMs*time.Millisecond {
			c.add(registry.SeverityWarning, "clock", "", fmt.Sprintf("the cluster clock is %v ahead of the members' clocks, so pruning is suspended", ahead.Round(time.Second)), "holdfast cluster reset-clock")
		}
	}
}

func (c *Checker) versions() {
	running := make(map[string][]string)
	var format, newest uint32
	for _, m := range c.Status.Members {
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
		c.add(registry.SeverityNotice, "version", "", "the nodes run different versions: "+strings.Join(versions, "; "), "finish the rolling upgrade, one node at a time")
	}
	var holders []string
	for _, m := range c.Status.Members {
		if m.Error == "" && m.ReadsFormat < newest {
			holders = append(holders, m.ID)
		}
	}
	if len(holders) > 0 && newest > format {
		c.add(registry.SeverityNotice, "format", "", fmt.Sprintf("the storage format is %d; the upgrade to %d is blocked by %s", format, newest, strings.Join(holders, ", ")),
			"upgrade those nodes, or restart them without --hold-format")
	}
}

// backup reports a missing or stale backup. Each member records only the backups taken from it, so
// backups taken from a removed node do not count.
func (c *Checker) backup() {
	const advice = "take backups regularly: holdfast backup save FILE"
	var last uint64
	for _, m := range c.Status.Members {
		last = max(last, m.BackedUpMs)
	}
	if last == 0 {
		c.add(registry.SeverityNotice, "backup", "", "no node has a record of a backup", advice)
	} else if at := time.UnixMilli(int64(last)).UTC(); c.Now.Sub(at) > oldBackup {
		c.add(registry.SeverityWarning, "backup", "", "the last backup was taken at "+at.Format(time.DateTime+" UTC"), advice)
	}
}

// ClockOffset returns a lower bound on how far a peer's clock is ahead of the local one, negative
// if it is behind. The peer's clock showed read at some point between the local times asked and
// answered. All three are epoch milliseconds.
func ClockOffset(read, asked, answered uint64) time.Duration {
	return time.Duration(int64(read)-int64(min(max(read, asked), answered))) * time.Millisecond
}

// alarm reports a member's last alarm. A persistent cause raises its alarm again within
// [AlarmRepeat], so an older alarm is only a notice.
func (c *Checker) alarm(m *registry.MemberStatus) {
	if m.Alarm.Count == 0 {
		return
	}
	severity, at := registry.SeverityWarning, time.UnixMilli(int64(m.Alarm.LastMs)).UTC()
	if c.Now.Sub(at) > 2*AlarmRepeat {
		severity = registry.SeverityNotice
	}
	times := "once"
	if m.Alarm.Count > 1 {
		times = fmt.Sprintf("%d times", m.Alarm.Count)
	}
	c.add(severity, "alarm", m.ID, fmt.Sprintf("raised the %s alarm %s, most recently at %s", m.Alarm.Watchdog, times, at.Format(time.DateTime+" UTC")), m.Alarm.Text)
}

// LockDelay reports until when a recovered cluster grants no lock. delay is nil if it grants them.
func (c *Checker) LockDelay(delay *registry.ProcessLease) {
	if delay != nil {
		until := time.UnixMilli(int64(delay.ExpiresAtMs)).UTC().Format(time.DateTime + " UTC")
		c.add(registry.SeverityNotice, "lock_delay", "", "no lock is granted until "+until+", because clients of the lost cluster may still hold some",
			"wait; a lock that was held stays blocked until its TTL has passed: holdfast lock list")
	}
}

// maxPauseFindings limits the number of paused keys that are reported individually.
const maxPauseFindings = 10

// pauses reports paused keys as notices: a pause is deliberate, but may have been forgotten. One
// that a step has set ends by itself, and is not reported.
func (c *Checker) pauses() {
	count := 0
	for _, r := range c.Limits {
		if r.Paused == nil || r.Paused.UntilMs > 0 {
			continue
		}
		if r.Key == rules.HoldKey && !r.Each {
			c.add(registry.SeverityWarning, "hold", "", fmt.Sprintf("all jobs are held since a restore, including new ones (%d are ready)", r.HeldBack),
				"end those that have already run (`holdfast job cancel ID --force`), and release some (`holdfast job release --held ID`) or all: holdfast limit resume "+rules.HoldKey)
			continue
		}
		count++
		if count > maxPauseFindings {
			continue
		}
		by, resume := cmp.Or(r.Paused.By.Name, "an unknown caller"), "to resume: holdfast limit resume "
		if r.Paused.By.Unverified {
			by += " (not verified)"
		}
		if r.Each {
			resume += "--each "
		} else if strings.HasSuffix(r.Key, "/") {
			resume += "--each=false " // a trailing slash implies --each
		}
		resume += rules.ShellOperand(r.Key)
		since := time.UnixMilli(int64(r.Paused.AtMs)).UTC().Format("2006-01-02 15:04 UTC")
		text := fmt.Sprintf("jobs under key %s have been paused since %s by %s: %s", r.Key, since, by, cmp.Or(r.Paused.Reason, "no reason given"))
		if r.Steps != nil && r.Steps.Waiting > 0 {
			text += fmt.Sprintf(" (waiting steps: %d)", r.Steps.Waiting)
		}
		c.add(registry.SeverityNotice, "pause", "", text, resume)
	}
	if count > maxPauseFindings {
		c.add(registry.SeverityNotice, "pause", "", fmt.Sprintf("%d keys are paused in total", count), "list them: holdfast limit list")
	}
}
