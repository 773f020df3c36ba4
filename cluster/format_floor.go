package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// A cluster serves only [fsm.OldestServedFormat] or a newer format. A leader raises an older state
// with a majority, which stops every member that cannot read the result. In a rolling upgrade, that
// would be an outage with no way back, so a node exits first if such a member is running. See ADR 0062.

// errRollingUpgrade is returned by [Open], or reported to [Config.Fatal], when a running node of the
// cluster is more than one release older than this one.
var errRollingUpgrade = errors.New("the cluster is too old for a rolling upgrade")

// raiseToServedFormat raises the state of a new cluster or of an old release, before this leader
// serves. It returns the result of the last entry, or false if the leader must not serve.
func (n *Node) raiseToServedFormat(ctx context.Context, term uint64, takeover *fsm.EntryResult) (*fsm.EntryResult, bool) {
	if n.replica.position().Format >= fsm.OldestServedFormat {
		return takeover, true
	}
	format := min(n.handshakes.foundingFormat(), n.config.ReadsFormat)
	if format < fsm.OldestServedFormat {
		format = fsm.OldestServedFormat
		if !n.handshakes.awaitUpgradedMajority(ctx) {
			return nil, false
		}
	}
	result, _, ok := n.proposeBeforeServing(ctx, func() fsm.Entry {
		raise := &fsm.RaiseFormat{Format: format, Version: n.config.Version}
		return fsm.Entry{Term: term, StampMs: takeover.ClockMs, Commands: []fsm.Command{{Body: raise}}}
	})
	if ok {
		n.logger.Info("upgraded storage format", "format", format)
	}
	return result, ok
}

// foundingFormat returns the format that all founders of the cluster read, or 0 if that is unknown.
func (s *handshaker) foundingFormat() uint32 {
	_, founding := s.identity.founding()
	if founding == nil {
		return 0
	}
	return founding.Format
}

// awaitUpgradedMajority waits until a majority of the voters is known to read the oldest served
// format, and no running member may lack it. It returns false if ctx is done first, or if it has
// stopped this node.
func (s *handshaker) awaitUpgradedMajority(ctx context.Context) bool {
	for {
		_ = s.handshakeMembers(ctx) // Greeted stops the node if a response reveals a rollback
		members := s.greetingsOf(s.memberIDs())
		if err := rejectOldNodes(members); err != nil {
			s.alarms.fatal(err)
			return false
		}
		var starting []string
		voters, upgraded := 0, 0
		for _, server := range s.raft.servers() {
			id := string(server.ID)
			status, running := members[id]
			if running && status.ReadsFormat == 0 { // a node tells its version once its data directory is open
				starting = append(starting, id)
			}
			if server.Suffrage != raft.Voter {
				continue
			}
			voters++
			if id == s.config.ID || status.ReadsFormat >= fsm.OldestServedFormat {
				upgraded++
			}
		}
		if upgraded > voters/2 && len(starting) == 0 {
			return true
		}
		s.logger.Info("storage format upgrade is waiting for a majority, and for members that are starting", "voters", voters, "upgraded", upgraded, "starting", starting)
		if !retry.Sleep(ctx, handshakeSlow) {
			return false
		}
	}
}

// hasServedFormat reports whether the cluster is known to have left the old formats behind. The state
// alone does not show that after a restart, until the log has been replayed.
func (s *handshaker) hasServedFormat() bool {
	return max(s.replica.position().Format, s.loggedFormat, s.foundingFormat()) >= fsm.OldestServedFormat
}

// noteFormat is called for each entry that the log has at startup.
func (s *handshaker) noteFormat(entry *raft.Log) {
	if entry.Type != raft.LogCommand {
		return
	}
	for _, raise := range fsm.Find[*fsm.RaiseFormat](entry.Data) {
		s.loggedFormat = max(s.loggedFormat, raise.Format)
	}
}

// rejectRollingUpgrade returns errRollingUpgrade if this node's cluster still has an old format, and a
// running member that reads no newer one.
func (s *handshaker) rejectRollingUpgrade() error {
	if s.hasServedFormat() {
		return nil
	}
	members := s.greetingsOf(s.memberIDs())
	// A leader sends no greeting while it applies a long raise, so its format is unknown until then.
	leader := s.raft.leaderID()
	if _, greeted := members[leader]; leader != "" && !greeted {
		return nil
	}
	return rejectOldNodes(members)
}

func (s *handshaker) memberIDs() (ids []string) {
	for _, server := range s.raft.servers() {
		ids = append(ids, string(server.ID))
	}
	return ids
}

// greetingsOf returns the status in the recent greetings of these nodes, unless they belong to another
// cluster, as the survivors of a disaster do.
func (s *handshaker) greetingsOf(ids []string) map[string]registry.NodeStatus {
	own, _ := s.identity.founding()
	statuses := make(map[string]registry.NodeStatus)
	for _, id := range ids {
		h, recent := s.identity.lastGreeting(id)
		if recent && (own == "" || h.ClusterID == "" || h.ClusterID == own) {
			statuses[id] = h.Status
		}
	}
	return statuses
}

// rejectOldNodes returns errRollingUpgrade if one of the nodes reads only old formats, unless another
// has left those formats behind.
func rejectOldNodes(nodes map[string]registry.NodeStatus) error {
	var old []string
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		switch status := nodes[id]; {
		case status.Format >= fsm.OldestServedFormat:
			return nil
		case status.ReadsFormat > 0 && status.ReadsFormat < fsm.OldestServedFormat:
			old = append(old, fmt.Sprintf("%s (version %s, up to format %d)", id, status.Version, status.ReadsFormat))
		}
	}
	if len(old) == 0 {
		return nil
	}
	return fmt.Errorf("%w: this version needs storage format %d, which these running nodes do not read: %s. No data was changed, so you can start this node with its former binary again. "+
		"If those nodes have --hold-format, finalize their upgrade first. Otherwise stop all nodes, and then start each with this version; see docs/operations/upgrades.md",
		errRollingUpgrade, fsm.OldestServedFormat, strings.Join(old, ", "))
}
