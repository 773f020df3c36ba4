package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// membershipTimeout bounds one change of raft's configuration.
	membershipTimeout = 10 * time.Second
	// catchUpPoll is how often a new member is asked how far it is; catchUpGap is
	// how many entries a voter may be behind and count as one that keeps up.
	catchUpPoll = 100 * time.Millisecond
	catchUpGap  = 64
	// keepsUpTimeout is how long voters may take to show that they keep up.
	keepsUpTimeout = 500 * time.Millisecond
	// addressInterval is how often the leader looks for members that have moved.
	addressInterval = 5 * time.Second
)

func refuseChange(field, format string, args ...any) *registry.Error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, "%s: nothing was changed", fmt.Sprintf(format, args...))
}

// AddMember implements registry.Admin.
func (n *Node) AddMember(ctx context.Context, id, addr string, force bool) error {
	if err := errors.Join(rules.ValidateID("id", id), rules.ValidateString("addr", addr)); err != nil {
		return err
	}
	for {
		configuration, err := n.letIn(ctx, id, addr)
		if err != nil || configuration == 0 {
			return err
		}
		if err := n.awaitCaughtUp(ctx, id); errors.Is(err, registry.ErrNotLeader) || errors.Is(err, registry.ErrNoLeader) {
			return err // whoever leads next goes on
		} else if err != nil {
			return registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{},
				"%s was added without a vote and has not caught up: %v. The same command goes on from here, and `holdfast cluster remove %s` undoes it", id, err, id)
		}
		again, err := n.promote(ctx, id, addr, configuration, force)
		if !again {
			return err
		}
	}
}

// letIn makes a node a member without a vote. It returns the log index of the new
// configuration, or 0 for a node that has a vote already.
func (n *Node) letIn(ctx context.Context, id, addr string) (configuration uint64, err error) {
	if n.leadership.Load() == nil {
		return 0, n.notLeader()
	}
	n.changingMembers.Lock()
	defer n.changingMembers.Unlock()
	instanceID, err := n.checkJoining(ctx, id, addr)
	if err != nil {
		return 0, err
	}
	if err := n.recordMember(ctx, fsm.Member{NodeID: id, InstanceID: instanceID}); err != nil {
		return 0, err
	}
	// This meeting tells the node that it belongs to the cluster. Before that raft cannot
	// talk to it.
	if err := n.meet(ctx, id, addr); err != nil {
		return 0, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "addr"},
			"%s does not answer at %s any more, and is no member yet: %v", id, addr, err)
	}
	voter := false
	for _, server := range n.servers() {
		if string(server.ID) == id {
			voter = server.Suffrage == raft.Voter
			if voter && addrOf(server) == addr {
				return 0, nil
			}
		}
	}
	// A voter keeps its vote: for it, AddNonvoter changes only the address.
	change := n.raft.AddNonvoter(raft.ServerID(id), raftAddress(id, addr), 0, membershipTimeout)
	if err := n.changed(ctx, change); err != nil || voter {
		return 0, err
	}
	return change.Index(), nil
}

// checkJoining meets a node that is to be let in, and returns its instance.
func (n *Node) checkJoining(ctx context.Context, id, addr string) (instanceID string, err error) {
	// The node may have been started a moment ago. Until its folder is open, it answers
	// without a status.
	begun := time.Now()
	for {
		err = n.meet(ctx, id, addr)
		h, _ := n.identity.lastGreeting(id)
		if err == nil && h.Status.ReadsFormat > 0 || time.Since(begun) > statusTimeout || ctx.Err() != nil {
			break
		}
		time.Sleep(meetFast)
	}
	if err != nil {
		return "", refuseChange("addr", "no node %s answers at %s; start it with --join first (%v)", id, addr, err)
	}
	h, _ := n.identity.lastGreeting(id)
	own, _ := n.identity.founding()
	if h.ClusterID != "" && h.ClusterID != own {
		return "", refuseChange("addr", "%s belongs to cluster %s, and this is cluster %s", id, h.ClusterID, own)
	}
	switch n.standing(id, h.instanceID, nil) {
	case standingRemoved:
		return "", refuseChange("id", "%s was removed from this cluster, which uses an id up: start the node under a new one, with an empty folder", id)
	case standingOtherFolder:
		return "", refuseChange("id", "this cluster knows %s with another data folder: start the new node under an id of its own", id)
	}
	return h.instanceID, n.checkFormat(id, h.Status)
}

func (n *Node) recordMember(ctx context.Context, m fsm.Member) error {
	known, recorded := "", false
	n.replica.machine.Read(func(v fsm.View) { known, recorded = v.Member(m.NodeID) })
	if recorded && known == m.InstanceID {
		return nil
	}
	result, err := n.Propose(ctx, func(decide.Records) (fsm.Command, error) {
		return fsm.Command{Body: &fsm.RecordMember{Member: m}}, nil
	})
	if err == nil && result.Refusal != nil {
		return result.Refusal
	}
	return err
}

// awaitCaughtUp waits until a new member has nearly the whole log.
func (n *Node) awaitCaughtUp(ctx context.Context, id string) error {
	poll := time.NewTicker(catchUpPoll)
	defer poll.Stop()
	var last error
	for {
		status, err := n.config.Peers.NodeStatus(ctx, id)
		if last = err; err == nil {
			commit := n.raft.CommitIndex()
			if status.AppliedIndex+catchUpGap >= commit && status.AppliedIndex > 0 {
				return nil
			}
			last = fmt.Errorf("it is at log index %d of %d", status.AppliedIndex, commit)
		}
		if n.leadership.Load() == nil {
			return n.notLeader()
		}
		select {
		case <-ctx.Done():
			return last
		case <-n.closing:
			return last
		case <-poll.C:
		}
	}
}

// promote gives a member its vote, if the configuration is still the one that letIn made:
// otherwise raft could add a node again that was removed meanwhile. again tells whether to
// repeat letIn.
func (n *Node) promote(ctx context.Context, id, addr string, configuration uint64, force bool) (again bool, err error) {
	n.changingMembers.Lock()
	defer n.changingMembers.Unlock()
	if _, err := n.checkJoining(ctx, id, addr); err != nil {
		return false, err
	}
	// A further voter makes the quorum larger. If some voters are away already, the others
	// must be a quorum without the new node too: it could die at once.
	if voters, away := n.votersAway(ctx, ""); !force && len(away) > 0 && voters-len(away) < (voters+1)/2+1 {
		return false, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "id"},
			"%s was added without a vote, and gets none while %s: its death could end the cluster then. Remove the missing node first; the same command goes on from here",
			id, strings.Join(away, " and "))
	}
	change := n.raft.AddVoter(raft.ServerID(id), raftAddress(id, addr), configuration, membershipTimeout)
	err = n.changed(ctx, change)
	return err != nil && ctx.Err() == nil && n.leadership.Load() != nil, err
}

// votersAway asks all voters but one whether they keep up. It returns how many
// these are, this node included, and a reason for each that does not keep up.
func (n *Node) votersAway(ctx context.Context, without string) (voters int, away []string) {
	ctx, cancel := context.WithTimeout(ctx, keepsUpTimeout)
	defer cancel()
	var ids []string
	for _, server := range n.servers() {
		if server.Suffrage == raft.Voter && string(server.ID) != without {
			ids = append(ids, string(server.ID))
		}
	}
	wrong := make([]string, len(ids))
	inParallel(len(ids), func(i int) {
		if ids[i] == n.config.ID {
			return
		}
		// If this node was elected a moment ago, some may not have heard from it yet.
		for {
			if wrong[i] = n.whyAway(ctx, ids[i]); wrong[i] == "" {
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-time.After(catchUpPoll):
			}
		}
	})
	for _, text := range wrong {
		if text != "" {
			away = append(away, text)
		}
	}
	return len(ids), away
}

// whyAway is empty for a voter that keeps up.
func (n *Node) whyAway(ctx context.Context, id string) string {
	commit, term := n.raft.CommitIndex(), n.raft.CurrentTerm()
	status, err := n.config.Peers.NodeStatus(ctx, id)
	switch {
	case err != nil:
		return id + " does not answer"
	case status.Term != term || time.Duration(status.LastContactMs)*time.Millisecond > 2*n.config.Timing.Heartbeat:
		return id + " does not hear the leader"
	case status.LastLogIndex+catchUpGap < commit:
		return fmt.Sprintf("%s is %d log entries behind", id, commit-status.LastLogIndex)
	}
	return ""
}

// RemoveMember implements registry.Admin.
func (n *Node) RemoveMember(ctx context.Context, id string, force bool) error {
	if err := rules.ValidateID("id", id); err != nil {
		return err
	}
	if n.leadership.Load() == nil {
		return n.notLeader()
	}
	n.changingMembers.Lock()
	defer n.changingMembers.Unlock()
	known := false
	n.replica.machine.Read(func(v fsm.View) { _, known = v.Member(id) })
	addr, member := n.configuredAddress(id)
	if !member && !known {
		return refuseChange("id", "%s is not a member of this cluster, see `holdfast cluster status`", id)
	}
	if member {
		if voters, away := n.votersAway(ctx, id); !force && (voters == 0 || voters-len(away) < voters/2+1) {
			return refuseChange("id", "without %s the cluster has no majority that works: %s", id, strings.Join(append(away, fmt.Sprintf("%d voters would be left", voters)), ", "))
		}
		if id == n.config.ID {
			if _, err := n.transfer(ctx, n.successors(ctx)); err != nil {
				return refuseChange("id", "%s leads, and could not hand over (%v)", id, err)
			}
			// Whoever leads now goes on.
			return n.notLeader()
		}
		if err := n.changed(ctx, n.raft.RemoveServer(raft.ServerID(id), 0, membershipTimeout)); err != nil {
			return err
		}
	}
	// Only after it has left the configuration: the node ends when it hears that it was
	// removed, and must not be a voter then.
	if err := n.recordMember(ctx, fsm.Member{NodeID: id}); err != nil {
		return err
	}
	if addr != "" {
		if err := n.meet(ctx, id, addr); err != nil {
			n.logger.Info("a removed node does not answer; it is told when it comes back", "removed", id, "error", err)
		}
	}
	return nil
}

// changed waits for a change of raft's configuration.
func (n *Node) changed(ctx context.Context, change raft.IndexFuture) error {
	err := await(ctx, change, membershipTimeout)
	n.answer(ctx, nil)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return n.notLeader()
	default:
		return registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{},
			"the membership may or may not have changed: %v. See `holdfast cluster status`", err)
	}
}

// recordAddresses writes new addresses of members into raft's configuration, as
// long as this node leads.
func (n *Node) recordAddresses(ctx context.Context) {
	look := time.NewTicker(addressInterval)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		for _, server := range n.servers() {
			if id, now := string(server.ID), n.addressOf(string(server.ID)); now != addrOf(server) {
				n.recordAddress(ctx, id, addrOf(server), now)
			}
		}
	}
}

// recordAddress replaces the address of a member that is found at another one,
// and not at that.
func (n *Node) recordAddress(ctx context.Context, id, before, now string) {
	if !n.changingMembers.TryLock() {
		return // the next round looks again
	}
	defer n.changingMembers.Unlock()
	if !n.inConfiguration(id) || n.meet(ctx, id, before) == nil || n.meet(ctx, id, now) != nil {
		return
	}
	// AddVoter would give a vote to a node that was removed meanwhile.
	if err := n.changed(ctx, n.raft.AddNonvoter(raft.ServerID(id), raftAddress(id, now), 0, membershipTimeout)); err != nil {
		n.logger.Warn("could not record the new address of a member", "member", id, "addr", now, "error", err)
		return
	}
	n.logger.Info("recorded the new address of a member", "member", id, "addr", now, "before", before)
}
