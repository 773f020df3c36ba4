package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// bootstrapState is everything that a node knows before it belongs to a cluster.
type bootstrapState struct {
	id string
	// peers holds the IDs in --peers, including this node's. It is empty for a node started with
	// --join.
	peers []string
	// leavesOut lists the peers that a `cluster init` on this node excludes.
	leavesOut []string
	// heard holds the latest greeting of each node, and unheard the reason why a peer has sent
	// none.
	heard   map[string]heard
	unheard map[string]string
}

// step is the next action of a bootstrapping node: join the cluster of node belongTo, form a new
// cluster, or wait for the given reason.
type step struct {
	belongTo string
	form     bool
	reason   string
}

// next chooses the next step. The order of the cases prevents two clusters from being bootstrapped.
func (w *bootstrapState) next() step {
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(w.heard)), func(id string) bool { return id == w.id })
	for _, id := range ids {
		if h := w.heard[id]; h.ClusterID != "" && h.Standing == standingBelongs {
			return step{belongTo: id}
		}
	}
	for _, id := range ids {
		if h := w.heard[id]; h.ClusterID != "" {
			return step{reason: w.outside(id, &h)}
		}
	}
	if len(w.peers) == 0 {
		return step{reason: fmt.Sprintf("%s is waiting to be added to a cluster (append --standby if it must not vote): holdfast cluster add --id %s --addr ITS-ADDRESS", w.id, rules.ShellWord(w.id))}
	}
	leavesOut := slices.Clone(w.leavesOut)
	first, met, missing := w.id, 1, ""
	for _, id := range w.peers {
		h, ok := w.heard[id]
		if id == w.id || !ok {
			continue
		}
		if !slices.Equal(slices.Sorted(slices.Values(h.Peers)), slices.Sorted(slices.Values(w.peers))) {
			return step{reason: fmt.Sprintf("%s was started with different --peers (%s) than %s (%s): start all nodes with the same list",
				id, cmp.Or(strings.Join(h.Peers, ", "), "none"), w.id, strings.Join(w.peers, ", "))}
		}
		met++
		first = min(first, id)
		leavesOut = append(leavesOut, h.LeavesOut...)
	}
	for _, id := range w.peers {
		if _, ok := w.heard[id]; id == w.id || ok || slices.Contains(leavesOut, id) {
			continue
		}
		if missing != "" {
			missing += "; "
		}
		missing += fmt.Sprintf("%s, which is unreachable (%s)", id, w.unheard[id])
	}
	switch {
	case missing != "":
		return step{reason: fmt.Sprintf("waiting for %s: start it or, if it has no data that you need, bootstrap a new, empty cluster without it: holdfast cluster init", missing)}
	case met <= len(w.peers)/2:
		return step{reason: fmt.Sprintf("only %d of %d --peers are reachable: bootstrap requires a majority", met, len(w.peers))}
	case first != w.id:
		return step{reason: fmt.Sprintf("waiting for %s to bootstrap the cluster", first)}
	default:
		return step{form: true}
	}
}

// outside explains why this node is not part of a member's cluster, and what to do about it.
func (w *bootstrapState) outside(member string, h *heard) string {
	switch {
	case h.Standing == standingOtherInstance && h.Leader == "":
		return fmt.Sprintf("cluster %s knows %s with a different data directory, and has no quorum; %s has its data up to log entry %d: "+
			"start the missing nodes with their data directories or, if those are lost, see: holdfast recover --help", h.ClusterID, w.id, member, h.Status.LastLogIndex)
	case h.Standing == standingOtherInstance:
		return fmt.Sprintf("cluster %s knows %s with a different data directory: this node lost its data; start it with a new ID, an empty data directory and --join, then run: "+
			"holdfast cluster replace --with NEW-ID=ADDRESS %s", h.ClusterID, w.id, rules.ShellOperand(w.id))
	case h.Standing == standingRemoved:
		return fmt.Sprintf("%s was removed from cluster %s, and its ID cannot be reused: start this node with a new ID, an empty data directory and --join, then run: "+
			"holdfast cluster add --id NEW-ID --addr ADDRESS", w.id, h.ClusterID)
	default:
		return fmt.Sprintf("%s belongs to cluster %s, of which %s is not a member (append --standby if it must not vote): holdfast cluster add --id %s --addr ITS-ADDRESS", member, h.ClusterID, w.id, rules.ShellWord(w.id))
	}
}

// bootstrapState collects the greetings that have not expired.
func (s *handshaker) bootstrapState() *bootstrapState {
	w := &bootstrapState{id: s.config.ID, peers: s.config.founderIDs(), leavesOut: s.leavesOut(), heard: make(map[string]heard), unheard: make(map[string]string)}
	for _, peer := range s.config.Founders {
		w.unheard[peer.ID] = "no handshake yet"
		if reason, ok := s.unheard.Load(peer.ID); ok {
			w.unheard[peer.ID] = reason.(error).Error()
		}
	}
	s.identity.mu.Lock()
	defer s.identity.mu.Unlock()
	for id, h := range s.identity.heard {
		// A node that is still starting sends no address and no cluster ID.
		if time.Since(h.at) < greetingTTL && h.Addr != "" {
			w.heard[id] = h
		}
	}
	return w
}

// waitLogInterval is how often the reason for waiting is logged again.
const waitLogInterval = 30 * time.Second

// awaitCluster takes the next bootstrap step after each greeting, until this node belongs to a
// cluster.
func (s *handshaker) awaitCluster() {
	var told string
	var toldAt time.Time
	for s.unjoined() {
		state := s.bootstrapState()
		next := state.next()
		err := rejectOldNodes(s.greetingsOf(append(state.peers, next.belongTo)))
		switch {
		case err != nil:
		case next.belongTo != "":
			// A delayed greeting without a cluster may have replaced this one by now.
			h := state.heard[next.belongTo]
			err = s.join(h.ClusterSecret, h.Founding)
		case next.form:
			err = s.form()
		case next.reason != told || time.Since(toldAt) > waitLogInterval:
			// Stay quiet at first, since the reason keeps changing while the peers start.
			if time.Since(started) > handshakeSlow {
				s.logger.Info("waiting to bootstrap or join a cluster", "because", next.reason)
				told, toldAt = next.reason, time.Now()
			}
		}
		if s.living.Err() != nil { // the node was closed meanwhile
			return
		} else if err != nil {
			s.alarms.fatal(fmt.Errorf("bootstrap or join cluster: %w", err))
			return
		}
		select {
		case <-s.closing:
			return
		case <-s.identity.news:
		case <-time.After(handshakeSlow):
		}
	}
}

// join makes this node part of a cluster. If founding is set, the node is an initial member and
// writes the same first log entry as the others.
func (s *handshaker) join(clusterSecret string, founding *Founding) error {
	err := s.identity.belong(clusterSecret, founding, func() error {
		failpoint("form.stored")
		if founding == nil {
			return nil
		}
		// Raft never responds if the disk fails meanwhile.
		if err := await(s.living, s.raft.BootstrapCluster(founding.configuration()), time.Hour); err != nil {
			return err
		}
		failpoint("form.begun")
		return nil
	})
	if err == nil {
		s.logger.Info("joined cluster", "cluster", clusterIDOf(clusterSecret))
		s.handshakeAll()
	}
	return err
}

// form bootstraps a new cluster from the peers that have completed the handshake.
func (s *handshaker) form() error {
	w := s.bootstrapState()
	if next := w.next(); !next.form {
		return nil // a new greeting arrived in the meantime
	}
	founding := &Founding{First: s.config.FencingFloor, Format: s.config.ReadsFormat}
	clock := s.config.Clock.WallMs()
	for _, peer := range s.config.Founders {
		h := w.heard[peer.ID]
		if peer.ID == s.config.ID {
			_, _, h.instanceID = s.identity.Self()
		} else {
			founding.Format = min(founding.Format, h.Status.ReadsFormat)
		}
		founding.Members = append(founding.Members, FirstMember{ID: peer.ID, Addr: peer.Addr, InstanceID: h.instanceID})
		founding.First = max(founding.First, h.FencingFloor)
		clock = max(clock, h.ClockMs)
	}
	if !s.config.CountFromOne {
		founding.First = max(founding.First, FirstNumber(clock))
	}
	secret := newID()
	s.logger.Info("bootstrapping new cluster", "cluster", clusterIDOf(secret), "members", founding.Members, "first_number", founding.First)
	failpoint("form.before")
	if err := s.join(secret, founding); err != nil {
		return err
	}
	// Notify the peers now rather than in the next round. Each one responds with a handshake of its
	// own, and learns of the cluster.
	inParallel(len(s.config.Founders), func(i int) {
		if peer := s.config.Founders[i]; peer.ID != s.config.ID {
			if err := s.handshake(context.Background(), peer.ID, peer.Addr); err != nil {
				s.logger.Debug("failed to notify initial member of bootstrap", "peer", peer.ID, "error", err)
			}
		}
	})
	failpoint("form.told")
	return nil
}

// FirstNumber returns the initial revision and fencing token for a cluster bootstrapped at clockMs.
// It exceeds every number of an earlier cluster that issued up to a million per second.
func FirstNumber(clockMs uint64) uint64 { return numbersPerMs * clockMs }

// bootstrap writes the first log entry, in case the node crashed before it could.
func (s *handshaker) bootstrap() error {
	_, founding := s.identity.founding()
	if founding == nil {
		return nil
	}
	storage := s.config.Storage
	err := raft.BootstrapCluster(s.config.raftConfig(), storage.LogStore, withoutFirstTerm{storage.store}, storage.snapshots, s.config.Transport, founding.configuration())
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil // already bootstrapped
	}
	return err
}

// withoutFirstTerm hides term 1, in which no election takes place. A bootstrap writes that term before
// the first entry, and Raft would take the term alone as proof that the bootstrap was completed.
type withoutFirstTerm struct{ raft.StableStore }

func (s withoutFirstTerm) GetUint64(key []byte) (uint64, error) {
	value, err := s.StableStore.GetUint64(key)
	if string(key) == "CurrentTerm" && value == 1 {
		return 0, err
	}
	return value, err
}

// leavesOut returns the peers excluded by a `cluster init` in progress on this node.
func (s *handshaker) leavesOut() []string {
	if ids := s.initLeavesOut.Load(); ids != nil {
		return *ids
	}
	return nil
}

// FormCluster implements [registry.Admin]. It lets the reachable peers bootstrap a cluster without
// those in leaveOut, and returns once this node belongs to a cluster.
func (n *Node) FormCluster(ctx context.Context, leaveOut []string) error {
	return n.handshakes.formWithout(ctx, leaveOut, n.leader.notLeader)
}

func (s *handshaker) formWithout(ctx context.Context, leaveOut []string, notLeader func() *registry.Error) error {
	for _, id := range leaveOut {
		known := slices.Contains(s.config.founderIDs(), id)
		if _, answers := s.identity.lastGreeting(id); s.unjoined() && (!known || answers || id == s.config.ID) {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "leave_out"},
				"%s cannot be left out: it is reachable or not in --peers; see `holdfast cluster status`", id)
		}
	}
	s.initLeavesOut.Store(&leaveOut)
	defer s.initLeavesOut.Store(nil)
	again := time.NewTicker(handshakeFast)
	defer again.Stop()
	for s.unjoined() {
		s.handshakeAll()
		select {
		case <-again.C:
		case <-s.closing:
			return notLeader()
		case <-ctx.Done():
			return notLeader()
		}
	}
	return nil
}

// Standstill explains why this node knows of no leader, and what the operator can do about it.
func (n *Node) Standstill() string { return n.handshakes.standstill() }

func (s *handshaker) standstill() string {
	const forming = "the cluster is forming, and has yet to elect its first leader: try again in a few seconds"
	if s.unjoined() {
		return cmp.Or(s.bootstrapState().next().reason, forming)
	}
	if ends := s.config.certificateEndsMs(); ends > 0 && ends < s.config.Clock.WallMs() {
		return fmt.Sprintf("the TLS certificate of %s or its CA expired on %s, so the other nodes reject it. No data is lost: %s; the node reloads them without a restart",
			s.config.ID, health.FormatMs(ends), health.NodeRenewalAdvice(s.config.ID))
	}
	clusterID, founding := s.identity.founding()
	var away, empty, refused []string
	servers := s.replica.withoutStandbys(s.raft.servers())
	for _, server := range servers {
		id := string(server.ID)
		if id == s.config.ID {
			continue
		}
		// A node that is still starting sends no address and no cluster ID.
		if h, ok := s.identity.lastGreeting(id); !ok || h.Addr == "" {
			away = append(away, id)
			var refusal interface{ Refused() }
			if reason, ok := s.unheard.Load(id); ok && errors.As(reason.(error), &refusal) {
				refused = append(refused, reason.(error).Error())
			}
		} else if h.ClusterID != clusterID && s.replica.standing(id, h.instanceID, founding) != standingBelongs {
			// A member that still has its data directory is only about to join.
			empty = append(empty, id)
		}
	}
	if len(empty) == 0 && !s.leaderless() || len(away)+len(empty) < max(1, (len(servers)+1)/2) {
		// The first entry has the initial members, and only a leader writes another.
		if founding != nil && s.raft.LastIndex() <= 1 {
			return forming
		}
		return fmt.Sprintf("%s has no leader: try again", s.config.ID)
	}
	if len(refused) > 0 {
		return fmt.Sprintf("%s has no quorum because its handshakes with running nodes are rejected. No data is lost; fix these errors: %s", s.config.ID, strings.Join(refused, "; "))
	}
	var reasons []string
	if len(empty) > 0 {
		reasons = append(reasons, "missing this cluster's data: "+strings.Join(empty, ", "))
	}
	if len(away) > 0 {
		reasons = append(reasons, "unreachable: "+strings.Join(away, ", "))
	}
	return fmt.Sprintf("%s has no quorum (%s): start the missing nodes with their data directories or, if those are lost, see: holdfast recover --help",
		s.config.ID, strings.Join(reasons, "; "))
}

// leaderless reports whether this member has had no leader for longer than an election takes.
func (s *handshaker) leaderless() bool {
	return s.raft.leaderID() == "" && !s.unjoined() && s.raft.lastContactMs() > 5000
}

// bootstrapPeers returns the status of the initial members of a cluster that is not bootstrapped
// yet.
func (s *handshaker) bootstrapPeers(own registry.NodeStatus) []registry.MemberStatus {
	w := s.bootstrapState()
	members := make([]registry.MemberStatus, len(s.config.Founders))
	for i, peer := range s.config.Founders {
		m := &members[i]
		m.ID, m.Addr = peer.ID, peer.Addr
		if peer.ID == s.config.ID {
			m.NodeStatus = own
		} else if h, ok := w.heard[peer.ID]; ok {
			m.NodeStatus = h.Status
		} else {
			m.Error = w.unheard[peer.ID]
		}
	}
	return members
}
