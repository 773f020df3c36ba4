package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	ids := make([]string, 0, len(w.heard))
	for id := range w.heard {
		if id != w.id {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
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
		return step{reason: fmt.Sprintf("%s is waiting to be added to a cluster: holdfast cluster add --id %s --addr ITS-ADDRESS", w.id, rules.ShellWord(w.id))}
	}
	leavesOut := slices.Clone(w.leavesOut)
	first, met, missing := w.id, 1, ""
	for _, id := range w.peers {
		h, ok := w.heard[id]
		if id == w.id || !ok {
			continue
		}
		if !sameIDs(h.Peers, w.peers) {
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

func sameIDs(a, b []string) bool {
	a, b = slices.Clone(a), slices.Clone(b)
	slices.Sort(a)
	slices.Sort(b)
	return slices.Equal(a, b)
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
		return fmt.Sprintf("%s belongs to cluster %s, of which %s is not a member: holdfast cluster add --id %s --addr ITS-ADDRESS", member, h.ClusterID, w.id, rules.ShellWord(w.id))
	}
}

// bootstrapState collects the greetings that have not expired.
func (n *Node) bootstrapState() *bootstrapState {
	w := &bootstrapState{id: n.config.ID, leavesOut: n.leavesOut(), heard: make(map[string]heard), unheard: make(map[string]string)}
	for _, peer := range n.config.Founders {
		w.peers = append(w.peers, peer.ID)
		w.unheard[peer.ID] = "no handshake yet"
		if reason, ok := n.unheard.Load(peer.ID); ok {
			w.unheard[peer.ID] = reason.(error).Error()
		}
	}
	n.identity.mu.Lock()
	defer n.identity.mu.Unlock()
	for id, h := range n.identity.heard {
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
func (n *Node) awaitCluster() {
	var told string
	var toldAt time.Time
	for n.unjoined() {
		next := n.bootstrapState().next()
		var err error
		switch {
		case next.belongTo != "":
			h, _ := n.identity.lastGreeting(next.belongTo)
			err = n.join(h.ClusterSecret, h.Founding)
		case next.form:
			err = n.form()
		case next.reason != told || time.Since(toldAt) > waitLogInterval:
			// Stay quiet at first, since the reason keeps changing while the peers start.
			if time.Since(started) > handshakeSlow {
				n.logger.Info("waiting to bootstrap or join a cluster", "because", next.reason)
				told, toldAt = next.reason, time.Now()
			}
		}
		if errors.Is(err, raft.ErrRaftShutdown) { // the node was closed meanwhile
			return
		} else if err != nil {
			n.fatal(fmt.Errorf("bootstrap or join cluster: %w", err))
			return
		}
		select {
		case <-n.closing:
			return
		case <-n.identity.news:
		case <-time.After(handshakeSlow):
		}
	}
}

// join makes this node part of a cluster. If founding is set, the node is an initial member and
// writes the same first log entry as the others.
func (n *Node) join(clusterSecret string, founding *Founding) error {
	err := n.identity.belong(clusterSecret, founding, func() error {
		failpoint("form.stored")
		if founding == nil {
			return nil
		}
		if err := n.raft.BootstrapCluster(founding.configuration()).Error(); err != nil {
			return err
		}
		failpoint("form.begun")
		return nil
	})
	if err == nil {
		n.logger.Info("joined cluster", "cluster", clusterIDOf(clusterSecret))
		n.handshakeAll()
	}
	return err
}

// form bootstraps a new cluster from the peers that have completed the handshake.
func (n *Node) form() error {
	w := n.bootstrapState()
	if next := w.next(); !next.form {
		return nil // a new greeting arrived in the meantime
	}
	founding := &Founding{First: n.config.FencingFloor}
	clock := n.config.Clock.WallMs()
	for _, peer := range n.config.Founders {
		h := w.heard[peer.ID]
		if peer.ID == n.config.ID {
			_, _, h.instanceID = n.identity.Self()
		}
		founding.Members = append(founding.Members, FirstMember{ID: peer.ID, Addr: peer.Addr, InstanceID: h.instanceID})
		founding.First = max(founding.First, h.FencingFloor)
		clock = max(clock, h.ClockMs)
	}
	if !n.config.CountFromOne {
		founding.First = max(founding.First, FirstNumber(clock))
	}
	secret := newID()
	n.logger.Info("bootstrapping new cluster", "cluster", clusterIDOf(secret), "members", founding.Members, "first_number", founding.First)
	failpoint("form.before")
	if err := n.join(secret, founding); err != nil {
		return err
	}
	// Notify the peers now rather than in the next round. Each one responds with a handshake of its
	// own, and learns of the cluster.
	inParallel(len(n.config.Founders), func(i int) {
		if peer := n.config.Founders[i]; peer.ID != n.config.ID {
			if err := n.handshake(context.Background(), peer.ID, peer.Addr); err != nil {
				n.logger.Debug("failed to notify initial member of bootstrap", "peer", peer.ID, "error", err)
			}
		}
	})
	failpoint("form.told")
	return nil
}

// FirstNumber returns the initial revision and fencing token for a cluster bootstrapped at clockMs.
// It exceeds every number of an earlier cluster that issued up to a million per second.
func FirstNumber(clockMs uint64) uint64 { return 1024 * clockMs }

// bootstrap writes the first log entry, in case the node crashed before it could.
func (n *Node) bootstrap() error {
	_, founding := n.identity.founding()
	if founding == nil {
		return nil
	}
	s := n.config.Storage
	err := raft.BootstrapCluster(n.config.raftConfig(), s.LogStore, s.store, s.snapshots, n.config.Transport, founding.configuration())
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil // already bootstrapped
	}
	return err
}

// leavesOut returns the peers excluded by a `cluster init` in progress on this node.
func (n *Node) leavesOut() []string {
	if ids := n.initLeavesOut.Load(); ids != nil {
		return *ids
	}
	return nil
}

// FormCluster implements [registry.Admin]. It lets the reachable peers bootstrap a cluster without
// those in leaveOut, and returns once this node belongs to a cluster.
func (n *Node) FormCluster(ctx context.Context, leaveOut []string) error {
	for _, id := range leaveOut {
		known := slices.ContainsFunc(n.config.Founders, func(p Peer) bool { return p.ID == id })
		if _, answers := n.identity.lastGreeting(id); n.unjoined() && (!known || answers || id == n.config.ID) {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "leave_out"},
				"%s cannot be left out: it is reachable or not in --peers; see `holdfast cluster status`", id)
		}
	}
	n.initLeavesOut.Store(&leaveOut)
	defer n.initLeavesOut.Store(nil)
	again := time.NewTicker(handshakeFast)
	defer again.Stop()
	for n.unjoined() {
		n.handshakeAll()
		select {
		case <-again.C:
		case <-n.closing:
			return n.notLeader()
		case <-ctx.Done():
			return n.notLeader()
		}
	}
	return nil
}

// Standstill explains why this node knows of no leader, and what the operator can do about it.
func (n *Node) Standstill() string {
	if n.unjoined() {
		return n.bootstrapState().next().reason
	}
	if ends := n.config.certificateEndsMs(); ends > 0 && ends < n.config.Clock.WallMs() {
		return fmt.Sprintf("the TLS certificate of %s or its CA expired on %s, so the other nodes reject it. No data is lost: %s; the node reloads them without a restart",
			n.config.ID, atMs(ends), health.NodeRenewalAdvice(n.config.ID))
	}
	clusterID, _ := n.identity.founding()
	var away, empty, refused []string
	for _, server := range n.servers() {
		id := string(server.ID)
		if id == n.config.ID {
			continue
		}
		if h, ok := n.identity.lastGreeting(id); !ok {
			away = append(away, id)
			var refusal interface{ Refused() }
			if reason, ok := n.unheard.Load(id); ok && errors.As(reason.(error), &refusal) {
				refused = append(refused, reason.(error).Error())
			}
		} else if h.ClusterID != clusterID {
			empty = append(empty, id)
		}
	}
	if len(empty) == 0 && !n.leaderless() || len(away)+len(empty) < (len(n.servers())+1)/2 {
		return fmt.Sprintf("%s has no leader: try again", n.config.ID)
	}
	if len(refused) > 0 {
		return fmt.Sprintf("%s has no quorum because its handshakes with running nodes are rejected. No data is lost; fix these errors: %s", n.config.ID, strings.Join(refused, "; "))
	}
	var reasons []string
	if len(empty) > 0 {
		reasons = append(reasons, "missing this cluster's data: "+strings.Join(empty, ", "))
	}
	if len(away) > 0 {
		reasons = append(reasons, "unreachable: "+strings.Join(away, ", "))
	}
	return fmt.Sprintf("%s has no quorum (%s): start the missing nodes with their data directories or, if those are lost, see: holdfast recover --help",
		n.config.ID, strings.Join(reasons, "; "))
}

// leaderless reports whether this member has had no leader for longer than an election takes.
func (n *Node) leaderless() bool {
	_, leader := n.raft.LeaderWithID()
	return leader == "" && !n.unjoined() && n.lastContactMs() > 5000
}
