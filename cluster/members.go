package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// The time-outs of calls by operators.
const (
	statusTimeout   = 2 * time.Second
	transferTimeout = 10 * time.Second
)

// CurrentTerm returns this node's raft term. The read barriers of leaders rest
// on it: raft stores a new term before it votes in it.
func (n *Node) CurrentTerm() uint64 { return n.raft.CurrentTerm() }

// NodeStatus tells about this node.
func (n *Node) NodeStatus(context.Context) (registry.NodeStatus, error) {
	status := n.ownStatus()
	status.Credentials, status.Alarm = n.credentials(), n.lastAlarm()
	return status, nil
}

// ownStatus is the part of the status that every node may know, also a stranger.
func (n *Node) ownStatus() registry.NodeStatus {
	_, _, instanceID := n.identity.Self()
	p := n.replica.position()
	snapshotIndex := uint64(0)
	if snapshots, err := n.config.Storage.snapshots.List(); err == nil && len(snapshots) > 0 {
		snapshotIndex = snapshots[0].Index
	}
	var lost registry.LostEntries
	if all := n.config.Storage.lostEntries(); len(all) > 0 {
		lost = all[0]
	}
	return registry.NodeStatus{
		Role:              roleOf(n.raft.State()),
		Term:              n.raft.CurrentTerm(),
		LastContactMs:     n.lastContactMs(),
		CommitIndex:       n.raft.CommitIndex(),
		AppliedIndex:      n.replica.applied.Load(),
		LastLogIndex:      n.raft.LastIndex(),
		SnapshotIndex:     snapshotIndex,
		Revision:          p.Revision,
		ClockMs:           p.ClockMs,
		WallMs:            n.config.Clock.WallMs(),
		LeaseTimeMs:       p.LeaseTimeMs,
		InstanceID:        instanceID,
		Version:           n.config.Version,
		Format:            p.Format,
		ReadsFormat:       n.config.ReadsFormat,
		StateBytes:        n.stateBytes(),
		StateQuota:        n.config.Limits.StateBytes,
		StateFullMs:       n.growth.FullAtMs(n.config.Limits.StateBytes),
		CertificateEndsMs: n.config.certificateEndsMs(),
		LogAppendUs:       uint64(n.log.recent.median().Microseconds()),
		BackedUpMs:        n.backedUpMs.Load(),
		Lost:              lost,
		Missing:           n.missingWrites(),
		Word:              p.Word,
		Start:             uint64(n.start),
	}
}

func roleOf(state raft.RaftState) string {
	switch state {
	case raft.Leader:
		return "leader"
	case raft.Candidate:
		return "candidate"
	case raft.Shutdown:
		return "stopped"
	default:
		return "follower"
	}
}

// StateHash returns the hash of this node's state at a checkpoint, waiting for
// the node to get there.
func (n *Node) StateHash(ctx context.Context, index uint64) (string, error) {
	if err := n.replica.awaitApplied(ctx, index); err != nil {
		return "", registry.Errorf(registry.CodeNoLeader, registry.Fields{},
			"node %s did not reach log index %d in time", n.config.ID, index)
	}
	return n.replica.hashes.get(ctx, index)
}

// ClusterStatus implements registry.Admin.
func (n *Node) ClusterStatus(ctx context.Context) (status registry.ClusterStatus, _ error) {
	clusterID, _, _ := n.identity.Self()
	status = registry.ClusterStatus{ClusterID: clusterID, Term: n.raft.CurrentTerm()}
	if status.Leader, _, _ = n.Leader(); status.Leader == "" {
		status.Waiting = n.Standstill()
	}
	for _, server := range n.servers() {
		status.Members = append(status.Members, registry.MemberStatus{
			ID: string(server.ID), Addr: addrOf(server), Voter: server.Suffrage == raft.Voter,
		})
	}
	checker := health.Checker{
		Status: &status, Now: time.UnixMilli(int64(n.config.Clock.WallMs())), Offsets: make([]time.Duration, len(status.Members)),
		Heartbeat: n.config.Timing.Heartbeat, LagEntries: n.config.Limits.LagEntries,
	}
	if caller := registry.OptionsFrom(ctx).Caller; caller == nil || len(caller.Kinds) == 0 {
		checker.Limits = n.limitRecords() // keys are shared by all kinds
	}
	defer checker.Run()
	if clusterID == "" {
		status.Members = n.metPeers()
		return status, nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	inParallel(len(status.Members), func(i int) {
		m, err := &status.Members[i], error(nil)
		asked := n.config.Clock.WallMs()
		if m.ID == n.config.ID {
			m.NodeStatus, err = n.NodeStatus(ctx)
		} else {
			m.NodeStatus, err = n.config.Peers.NodeStatus(ctx, m.ID)
		}
		if err != nil {
			m.Error = err.Error()
			return
		}
		checker.Offsets[i] = health.ClockOffset(m.WallMs, asked, n.config.Clock.WallMs())
	})
	n.answer(ctx, nil)
	return status, nil
}

// metPeers tells about the first nodes of a cluster that is not formed yet.
func (n *Node) metPeers() []registry.MemberStatus {
	w := n.outlook()
	members := make([]registry.MemberStatus, len(n.config.Founders))
	for i, peer := range n.config.Founders {
		m := &members[i]
		m.ID, m.Addr = peer.ID, peer.Addr
		if peer.ID == n.config.ID {
			m.NodeStatus, _ = n.NodeStatus(context.Background())
		} else if h, ok := w.heard[peer.ID]; ok {
			m.NodeStatus = h.Status
		} else {
			m.Error = w.unheard[peer.ID]
		}
	}
	return members
}

// inParallel runs n questions beside each other.
func inParallel(n int, ask func(i int)) {
	var asked sync.WaitGroup
	for i := range n {
		asked.Go(func() { ask(i) })
	}
	asked.Wait()
}

// TransferLeadership implements registry.Admin.
func (n *Node) TransferLeadership(ctx context.Context, toID string) error {
	if n.leadership.Load() == nil {
		return n.notLeader()
	}
	targets := n.successors(ctx)
	if toID != "" {
		if err := n.checkTransferTarget(toID); err != nil {
			return err
		}
		// Raft takes no writes until a transfer is over, and a transfer to an
		// unreachable node can last until the node is back.
		targets = slices.DeleteFunc(targets, func(s raft.Server) bool { return string(s.ID) != toID })
	}
	_, err := n.transfer(ctx, targets)
	n.answer(ctx, nil)
	if err != nil {
		return registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(1000))},
			"leadership was not handed over: %v. See `cluster status` for a voter that keeps up, and try again", err)
	}
	return nil
}

func (n *Node) checkTransferTarget(toID string) error {
	if toID == n.config.ID {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "to"}, "node %s leads already", toID)
	}
	for _, server := range n.servers() {
		if string(server.ID) == toID && server.Suffrage == raft.Voter {
			return nil
		}
	}
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "to"},
		"%s is not a voter of this cluster: see `cluster status`", toID)
}

// await waits for one of raft's futures, but not for ever.
func await(ctx context.Context, future raft.Future, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// TakeSnapshot implements registry.Admin.
func (n *Node) TakeSnapshot(ctx context.Context) error {
	defer n.answer(ctx, nil)
	// Raft would write the same state again, and fail if that happens in the same millisecond:
	// the name of a snapshot has the last entry and the time.
	if kept, err := n.config.Storage.snapshots.List(); err == nil && len(kept) > 0 && kept[0].Index == n.replica.applied.Load() {
		return nil
	}
	err := await(ctx, n.raft.Snapshot(), time.Hour)
	if err == nil || errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return registry.Errorf(registry.CodeInternal, registry.Fields{}, "node %s wrote no snapshot: %v", n.config.ID, err)
}

// VerifyState implements registry.Admin.
func (n *Node) VerifyState(ctx context.Context) (registry.StateReport, error) {
	out, err := n.proposeEntry(ctx, func(decide.Records) (fsm.Command, error) {
		return fsm.Command{Body: &fsm.Checkpoint{}}, nil
	})
	n.answer(ctx, out.position())
	if err != nil {
		return registry.StateReport{}, err
	}
	report := registry.StateReport{Index: out.entry.Index, Agree: true}
	servers := n.servers()
	report.Members = make([]registry.MemberState, len(servers))
	inParallel(len(servers), func(i int) {
		m, err := &report.Members[i], error(nil)
		m.ID = string(servers[i].ID)
		if m.ID == n.config.ID {
			m.Hash, err = n.StateHash(ctx, report.Index)
		} else {
			m.Hash, err = n.config.Peers.StateHash(ctx, m.ID, report.Index)
		}
		if err != nil {
			m.Error = err.Error()
		}
	})
	for _, m := range report.Members {
		report.Agree = report.Agree && m.Error == "" && m.Hash == report.Members[0].Hash
	}
	return report, nil
}
