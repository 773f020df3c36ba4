package cluster

import (
	"context"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// statusTimeout is the timeout for collecting the status of peers.
const statusTimeout = 2 * time.Second

// NodeStatus returns the status of this node.
func (n *Node) NodeStatus(context.Context) (registry.NodeStatus, error) {
	status := n.ownStatus()
	status.Credentials, status.Alarm = n.credentials(), n.alarms.last()
	status.ValueStore = n.valueStore.status()
	status.YoungestDeletedMs = n.room.youngest.get(time.Now())
	status.AwaitedLogIndex = n.expiry.awaited.Load()
	status.SetAsideDirs = n.config.Storage.setAsideDirs()
	status.QuorumRoundTripUs = n.quorumRoundTripUs.Load()
	return status, nil
}

// ownStatus returns the part of the status that any peer may see, member or not.
func (n *Node) ownStatus() registry.NodeStatus {
	_, _, instanceID := n.identity.Self()
	p := n.replica.position()
	snapshotIndex := uint64(0)
	if snapshots, err := n.config.Storage.snapshots.List(); err == nil && len(snapshots) > 0 {
		snapshotIndex = snapshots[0].Index
	}
	firstLogIndex, _ := n.log.FirstIndex() // 0 stands for unknown
	var lost registry.LostEntries
	if all := n.config.Storage.lostEntries(); len(all) > 0 {
		lost = all[0]
	}
	return registry.NodeStatus{
		Role:              roleOf(n.raft.State()),
		Term:              n.raft.CurrentTerm(),
		LastContactMs:     n.raft.lastContactMs(),
		CommitIndex:       n.raft.CommitIndex(),
		AppliedIndex:      n.replica.applied.Load(),
		FirstLogIndex:     firstLogIndex,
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
		StateBytes:        n.replica.stateBytes(),
		StateQuota:        n.config.Limits.StateBytes,
		StateFullMs:       n.quota.growth.FullAtMs(n.config.Limits.StateBytes),
		MemoryBytes:       n.quota.memory,
		RetentionWaitMs:   uint64(n.retentionWait().Milliseconds()),
		CertificateEndsMs: n.config.certificateEndsMs(),
		LogAppendUs:       uint64(n.log.recent.median().Microseconds()),
		BackedUpMs:        n.backedUpMs.Load(),
		Lost:              lost,
		Missing:           n.missing.unaccepted(),
		Word:              p.Word,
		Start:             uint64(n.rollback.start),
		Snapshotting:      n.snapshots.taking.Load() > 0,
		DiskShortBytes:    n.snapshots.shortBytes.Load(),
		TZData:            n.config.zones.Version,
	}
}

// statusOf returns the status of any member, including this node.
func (n *Node) statusOf(ctx context.Context, id string) (registry.NodeStatus, error) {
	if id == n.config.ID {
		return n.NodeStatus(ctx)
	}
	return n.config.Peers.NodeStatus(ctx, id)
}

func roleOf(state raft.RaftState) string {
	if state == raft.Shutdown {
		return "stopped"
	}
	return strings.ToLower(state.String())
}

// ClusterStatus implements [registry.Admin].
func (n *Node) ClusterStatus(ctx context.Context) (status registry.ClusterStatus, _ error) {
	clusterID, _, _ := n.identity.Self()
	status = registry.ClusterStatus{ClusterID: clusterID, Term: n.raft.CurrentTerm()}
	if status.Leader, _, _ = n.Leader(); status.Leader == "" {
		status.Waiting = n.Standstill()
	}
	for _, server := range n.raft.servers() {
		status.Members = append(status.Members, registry.MemberStatus{
			ID: string(server.ID), Addr: addrOf(server), Voter: server.Suffrage == raft.Voter, Standby: n.replica.isStandby(server),
		})
	}
	checker := health.Checker{
		Status: &status, Now: time.UnixMilli(int64(n.config.Clock.WallMs())), Offsets: make([]time.Duration, len(status.Members)),
		Heartbeat: n.config.Timing.Heartbeat, LagEntries: n.config.Limits.LagEntries,
	}
	caller := registry.OptionsFrom(ctx).Caller
	seesShared := caller == nil || !caller.Restricted() && caller.Role != registry.RoleSubmitter && caller.Role != registry.RoleApprover
	if seesShared {
		checker.Limits = n.replica.limitRecords() // keys are shared by all kinds
		checker.Archive = n.replica.archive()
		readsJobs := caller == nil || slices.Contains([]registry.Role{registry.RoleOperator, registry.RoleObserver, registry.RoleApp}, caller.Role)
		checker.Exhausted(n.replica.exhaustedBudgets(), readsJobs)
		n.replica.machine.Read(func(v fsm.View) { checker.Stranded(v, readsJobs) })
	}
	// Without a leader, this node may not have applied the entries that set the rules.
	if status.Leader != "" {
		n.replica.machine.Read(func(v fsm.View) { checker.Retention(v.Retention()) })
		n.replica.machine.Read(func(v fsm.View) { checker.LockDelay(v.LockDelay("")) })
	}
	// Without a leader no relay can report, which is not its fault.
	if seesOutboxes(caller) && status.Leader != "" {
		checker.Outboxes = n.replica.outboxes()
	}
	defer checker.Run()
	if clusterID == "" {
		own, _ := n.NodeStatus(ctx)
		status.Members = n.handshakes.bootstrapPeers(own)
		return status, nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var asking sync.WaitGroup
	asking.Go(func() {
		workers := n.leadersWorkers(ctx, status.Leader)
		checker.Unserved(workers.Unserved)
		checker.Unmatched(workers.Unmatched)
		checker.Unreplayable(workers.Unreplayable)
		checker.HandlerVersions(workers.HandlerVersions)
		checker.Hung(workers.WithHung)
	})
	inParallel(len(status.Members), func(i int) {
		m, err := &status.Members[i], error(nil)
		asked := n.config.Clock.WallMs()
		m.NodeStatus, err = n.statusOf(ctx, m.ID)
		if err != nil {
			m.Error = err.Error()
			return
		}
		if !seesShared {
			m.ValueStore = withoutErrorTexts(m.ValueStore)
		}
		checker.Offsets[i] = health.ClockOffset(m.WallMs, asked, n.config.Clock.WallMs())
	})
	asking.Wait()
	n.leader.answer(ctx, nil)
	return status, nil
}

// withoutErrorTexts returns a status that shows only which operations fail. The store's errors can
// name its address, its bucket and an access key.
func withoutErrorTexts(status *registry.ValueStoreStatus) *registry.ValueStoreStatus {
	if status == nil {
		return nil
	}
	hidden := *status
	for _, text := range []*string{&hidden.ReadError, &hidden.WriteError, &hidden.DeleteError} {
		if *text != "" {
			*text = "ask an operator for the error"
		}
	}
	return &hidden
}

// HoldsJobs reports whether the hold of a restore is in force, according to this node's state.
func (n *Node) HoldsJobs() (holds bool) {
	n.replica.machine.Read(func(v fsm.View) { holds = v.Holds() })
	return holds
}

// LastContactMs returns the time since this node last heard from the leader, or 0 on the leader.
func (n *Node) LastContactMs() uint64 { return n.raft.lastContactMs() }

// MemberAddrs returns this node's ID and the voters' addresses in its latest configuration. It reports
// the leader and the term in the call's [registry.AnswerInfo], but nothing about the state.
//
// Clients must not learn a standby's address, where a disaster recovery may start another cluster.
func (n *Node) MemberAddrs(ctx context.Context) (self string, addrs []string) {
	n.leader.answer(ctx, new(fsm.Position))
	for _, server := range votersOf(n.raft.servers(), "") {
		addrs = append(addrs, addrOf(server))
	}
	return n.config.ID, addrs
}

// MembersHash returns a number that changes with the result of [Node.MemberAddrs].
func (n *Node) MembersHash() (hash uint32) {
	for _, server := range votersOf(n.raft.servers(), "") {
		hash = crc32.Update(hash, crc32.IEEETable, []byte(server.Address))
	}
	return hash
}
