package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// A node whose data directory is rolled back to an earlier copy has lost votes and entries that it
// acknowledged. Together with one lagging member, it could form a majority that lacks them. Members
// therefore tell a node what they have recorded about it (see datadir_rollback_watermarks.go), and the node
// stops itself if its directory has less. Only the node knows where its log ends at that moment.
//
// A member shares its record only if the node's position is in the member's own history. Otherwise
// the member is lagging or the histories have already diverged, and a returning node must not stop
// a working majority.

// recordedLog is one member's record of another member's latest start and log index.
type recordedLog struct {
	Start fsm.Start `json:"start"`
	Index uint64    `json:"index"`
}

// ErrOldCopy is returned by [Open], or reported to [Config.Fatal], when the data directory has been
// rolled back to an earlier copy.
var ErrOldCopy = errors.New("the data directory was rolled back")

// checkRecord returns [ErrOldCopy] if a record of this node, its own or a member's, is ahead of its
// data directory.
func (n *Node) checkRecord(by string, known recordedLog) error {
	// A snapshot from the leader counts as soon as it is applied.
	end := max(n.raft.LastIndex(), n.replica.applied.Load())
	var more string
	switch {
	case n.start.Conflicts(known.Start):
		more = fmt.Sprintf("%s has recorded start %d of this node, but this directory is at start %d", by, known.Start.Count(), n.start.Count())
		if known.Start.Count() == n.start.Count() {
			more = fmt.Sprintf("%s has recorded start %d of this node, which used a different copy of this directory", by, known.Start.Count())
		}
	case known.Index > end && n.catchUp.Load() == nil: // a node that catches up has set its log aside
		more = fmt.Sprintf("%s has recorded that this node had log entry %d, but this directory ends at entry %d", by, known.Index, end)
	default:
		return nil
	}
	return fmt.Errorf("%w: %s. It lacks votes or writes that %s acknowledged, and using it could lose them. "+
		"Start %s with its latest data directory. If that is lost and the cluster has a quorum, start this machine with a new ID, an empty data directory and --join, then run: "+
		"`holdfast cluster replace --with NEW-ID=ADDRESS %s`. If a majority is lost, recover from the directory with the most entries; see: holdfast recover --help",
		ErrOldCopy, more, n.config.ID, n.config.ID, rules.ShellOperand(n.config.ID))
}

// checkDataDir rejects a duplicated or rolled-back data directory before Raft may contact peers.
func (n *Node) checkDataDir() error {
	beside := n.rejectDuplicate()
	err := n.beginStart(beside == nil)
	failpoint("start.drawn")
	if err == nil && !n.unjoined() {
		n.identity.starts(n)
		defer n.identity.starts(nil)
		err = n.askMembers()
	}
	// Report a rollback first. The other error may only mean that the node has moved and its old
	// process has not exited yet.
	return errors.Join(err, beside)
}

// askMembers contacts all other members before Raft may, and returns [ErrOldCopy] if one of them
// has a record that is ahead of this data directory. Members that are starting too respond, and the
// wait is limited to one heartbeat timeout.
func (n *Node) askMembers() error {
	ctx, cancel := context.WithTimeout(n.living, n.config.Timing.Heartbeat)
	defer cancel()
	err := n.handshakeMembers(ctx)
	failpoint("start.asked")
	return err
}

// handshakeMembers is askMembers without the timeout.
func (n *Node) handshakeMembers(ctx context.Context) error {
	servers := n.servers()
	refusals := make([]error, len(servers))
	inParallel(len(servers), func(i int) {
		if id := string(servers[i].ID); id != n.config.ID {
			refusals[i] = n.exchange(ctx, id)
		}
	})
	return cmp.Or(refusals...)
}

// exchange tries a handshake at all of a member's addresses until one succeeds. If the member turns
// out to be rolled back, a second handshake tells it so.
func (n *Node) exchange(ctx context.Context, id string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addrs := n.addressesOf(id)
	met := make(chan string, len(addrs))
	for _, addr := range addrs {
		go func() {
			if n.handshake(ctx, id, addr) != nil {
				addr = ""
			}
			met <- addr
		}()
	}
	for range addrs {
		if addr := <-met; addr != "" {
			h, ok := n.identity.lastGreeting(id)
			if ok && n.rolledBack(id, &h.Status) {
				_ = n.handshake(ctx, id, addr) // handshakeLoop retries while there is no leader
			}
			return n.checkGreeting(id, &h)
		}
	}
	return nil
}

// rolledBack reports whether a member's status shows a shorter log than this node has recorded for
// it, or a conflicting start.
func (n *Node) rolledBack(id string, told *registry.NodeStatus) bool {
	known := n.recorded(id, told.InstanceID)
	return known.NodeID != "" && (fsm.Start(told.Start).Conflicts(known.Start) || told.LastLogIndex < known.Index)
}

// checkGreeting returns [ErrOldCopy] if the record in a member's greeting is ahead of this data
// directory.
func (n *Node) checkGreeting(id string, h *heard) error {
	if h.Recorded == nil || !n.isMember(id, h.instanceID) {
		return nil
	}
	return n.checkRecord(id, *h.Recorded)
}

// isMember reports whether an instance belongs to this cluster according to the state, the
// bootstrap record or the log.
func (n *Node) isMember(id, instanceID string) bool {
	_, founding := n.identity.founding()
	return n.standing(id, instanceID, founding) == standingBelongs || n.recorded(id, instanceID).NodeID != ""
}

// addRecords adds this node's position, and its record of the recipient, to a greeting.
func (n *Node) addRecords(g *greeting, nodeID, instanceID string) {
	if at := n.position(); at.Word != 0 {
		g.Position = &at
	}
	asked, ok := n.identity.positionOf(nodeID, instanceID)
	if known := n.recorded(nodeID, instanceID); ok && known.NodeID != "" && n.inHistory(asked) {
		g.Recorded = &recordedLog{known.Start, known.Index}
	}
}
