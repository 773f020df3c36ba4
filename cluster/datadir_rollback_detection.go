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

// rollbackCheck compares what the cluster has recorded of each member with what that member has.
type rollbackCheck struct {
	*env
	raft      *localRaft
	replica   *replica
	identity  *Identity
	elections *elections
	// start is the number of this start, and logged holds the records that were in the log then.
	start  fsm.Start
	logged loggedRecords
	// toRecord wakes the leader's recorder.
	toRecord chan struct{}
}

// checkRecord returns [ErrOldCopy] if a record of this node, its own or a member's, is ahead of its
// data directory.
func (c *rollbackCheck) checkRecord(by string, known recordedLog) error {
	// A snapshot from the leader counts as soon as it is applied.
	end := max(c.raft.LastIndex(), c.replica.applied.Load())
	var more string
	switch {
	case c.start.Conflicts(known.Start):
		more = fmt.Sprintf("%s has recorded start %d of this node, but this directory is at start %d", by, known.Start.Count(), c.start.Count())
		if known.Start.Count() == c.start.Count() {
			more = fmt.Sprintf("%s has recorded start %d of this node, which used a different copy of this directory", by, known.Start.Count())
		}
	case known.Index > end && c.elections.catchUp.Load() == nil: // a node that catches up has set its log aside
		more = fmt.Sprintf("%s has recorded that this node had log entry %d, but this directory ends at entry %d", by, known.Index, end)
	default:
		return nil
	}
	return fmt.Errorf("%w: %s. It lacks votes or writes that %s acknowledged, and using it could lose them. "+
		"Start %s with its latest data directory. If that is lost and the cluster has a quorum, start this machine with a new ID, an empty data directory and --join, then run: "+
		"`holdfast cluster replace --with NEW-ID=ADDRESS %s`. If a majority is lost, recover from the directory with the most entries; see: holdfast recover --help",
		ErrOldCopy, more, c.config.ID, c.config.ID, rules.ShellOperand(c.config.ID))
}

// checkDataDir rejects a duplicated or rolled-back data directory, and one whose cluster is too old
// for a rolling upgrade, before Raft may contact peers.
func (s *handshaker) checkDataDir() error {
	beside := s.rejectDuplicate()
	err := s.rollback.beginStart(beside == nil)
	failpoint("start.drawn")
	if err == nil && !s.unjoined() {
		s.identity.starts(s)
		defer s.identity.starts(nil)
		// Members that are starting too respond, so the wait is short.
		ctx, cancel := context.WithTimeout(s.living, s.config.Timing.Heartbeat)
		defer cancel()
		err = s.handshakeMembers(ctx)
		err = cmp.Or(err, s.rejectRollingUpgrade())
		failpoint("start.asked")
	}
	// Report a rollback first. The other error may only mean that the node has moved and its old
	// process has not exited yet.
	return errors.Join(err, beside)
}

// handshakeMembers contacts all other members, and returns [ErrOldCopy] if one of them has a record
// that is ahead of this data directory.
func (s *handshaker) handshakeMembers(ctx context.Context) error {
	servers := s.raft.servers()
	refusals := make([]error, len(servers))
	inParallel(len(servers), func(i int) {
		if id := string(servers[i].ID); id != s.config.ID {
			refusals[i] = s.exchange(ctx, id)
		}
	})
	return cmp.Or(refusals...)
}

// exchange tries a handshake at all of a member's addresses until one succeeds. If the member turns
// out to be rolled back, a second handshake tells it so.
func (s *handshaker) exchange(ctx context.Context, id string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addrs := s.addressesOf(id)
	met := make(chan string, len(addrs))
	for _, addr := range addrs {
		go func() {
			if s.handshake(ctx, id, addr) != nil {
				addr = ""
			}
			met <- addr
		}()
	}
	for range addrs {
		if addr := <-met; addr != "" {
			h, ok := s.identity.lastGreeting(id)
			if ok && s.rollback.rolledBack(id, &h.Status) {
				_ = s.handshake(ctx, id, addr) // handshakeLoop retries while there is no leader
			}
			return s.rollback.checkGreeting(id, &h)
		}
	}
	return nil
}

// rolledBack reports whether a member's status shows a shorter log than this node has recorded for
// it, or a conflicting start.
func (c *rollbackCheck) rolledBack(id string, told *registry.NodeStatus) bool {
	known := c.recorded(id, told.InstanceID)
	return known.NodeID != "" && (fsm.Start(told.Start).Conflicts(known.Start) || told.LastLogIndex < known.Index)
}

// checkGreeting returns [ErrOldCopy] if the record in a member's greeting is ahead of this data
// directory.
func (c *rollbackCheck) checkGreeting(id string, h *heard) error {
	if h.Recorded == nil || !c.isMember(id, h.instanceID) {
		return nil
	}
	return c.checkRecord(id, *h.Recorded)
}

// isMember reports whether an instance belongs to this cluster according to the state, the
// bootstrap record or the log.
func (c *rollbackCheck) isMember(id, instanceID string) bool {
	_, founding := c.identity.founding()
	return c.replica.standing(id, instanceID, founding) == standingBelongs || c.recorded(id, instanceID).NodeID != ""
}

// addRecords adds this node's position, and its record of the recipient, to a greeting.
func (c *rollbackCheck) addRecords(g *greeting, nodeID, instanceID string) {
	if at := c.position(); at.Word != 0 {
		g.Position = &at
	}
	asked, ok := c.identity.positionOf(nodeID, instanceID)
	if known := c.recorded(nodeID, instanceID); ok && known.NodeID != "" && c.inHistory(*asked) {
		g.Recorded = &recordedLog{known.Start, known.Index}
	}
}
