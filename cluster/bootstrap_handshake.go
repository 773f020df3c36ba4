package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// greeting is the message that each side sends in a peer handshake, whether or not both belong to
// the same cluster. It is JSON so that different versions understand the fields they share.
type greeting struct {
	Process string `json:"process"`
	// Addr is the node's advertised address.
	Addr    string `json:"addr,omitempty"`
	ClockMs uint64 `json:"clock_ms,omitempty"`
	// Status is the node's status without credentials and alarm.
	Status registry.NodeStatus `json:"status"`

	// A bootstrapping node sends the IDs in its --peers, its --fencing-floor, and the IDs that a
	// `cluster init` on it excludes.
	Peers        []string `json:"peers,omitempty"`
	FencingFloor uint64   `json:"fencing_floor,omitempty"`
	LeavesOut    []string `json:"leaves_out,omitempty"`

	// A member sends its cluster ID, the leader, and the recipient's membership status. A recipient
	// that belongs to the cluster also gets the secret and, if it is an initial member, the
	// bootstrap record.
	ClusterID     string    `json:"cluster_id,omitempty"`
	Leader        string    `json:"leader,omitempty"`
	Standing      standing  `json:"standing,omitempty"`
	ClusterSecret string    `json:"cluster_secret,omitempty"`
	Founding      *Founding `json:"founding,omitempty"`

	// Position is the position of a member's state, or of its log during startup. Recorded is the
	// member's record of the recipient, sent only if the recipient's position is in its history.
	Position *registry.Position `json:"position,omitempty"`
	Recorded *recordedLog       `json:"recorded,omitempty"`

	// FirstTerm is the first term in which a member's process can lead, so a leader that has restarted
	// names a later term than it led. SuspendedMs is the time left without fast elections.
	FirstTerm   uint64 `json:"first_term,omitempty"`
	SuspendedMs int64  `json:"suspended_ms,omitempty"`
}

// standing is the membership status of a node in another node's cluster.
type standing string

const (
	standingUnknown standing = "unknown"
	standingBelongs standing = "belongs"
	// standingOtherInstance means that the cluster knows a different instance under this ID.
	standingOtherInstance standing = "other folder"
	standingRemoved       standing = "removed"
)

// heard is a greeting received from another node.
type heard struct {
	greeting
	instanceID string
	at         time.Time
}

// Timing and limits of peer handshakes.
const (
	// greetingTTL is how long a greeting remains valid.
	greetingTTL = 3 * time.Second
	// positionTTL is how long the position in a greeting remains valid. The reply is sent in the
	// same handshake, or in one that follows immediately.
	positionTTL = 500 * time.Millisecond
	// maxGreetings limits the number of stored greetings, since any caller can send them.
	maxGreetings = 256
	// handshakeTimeout is the timeout of one handshake.
	handshakeTimeout = time.Second
	// handshakeFast is the interval between rounds of handshakes during the first handshakeFastFor
	// of a bootstrap, and handshakeSlow the interval otherwise.
	handshakeFast    = 100 * time.Millisecond
	handshakeSlow    = time.Second
	handshakeFastFor = 10 * time.Second
	// maxSilence is how long a member without a leader waits at most before it contacts its peers. With long
	// timeouts, their greetings would otherwise expire, and the status would call them unreachable.
	maxSilence = 2 * time.Second
	// handshakeRetry is the delay before a round that an untrusted greeting triggers.
	handshakeRetry = 10 * time.Millisecond
)

// handshaker finds this node's peers. It bootstraps or joins a cluster with them, and tracks their
// addresses.
type handshaker struct {
	*env
	raft     *localRaft
	replica  *replica
	identity *Identity
	rollback *rollbackCheck
	// ownStatus returns the status that a greeting carries.
	ownStatus func() registry.NodeStatus
	// unheard holds the error of the last failed handshake, by node ID.
	unheard sync.Map
	// initLeavesOut lists the peers that a `cluster init` in progress excludes.
	initLeavesOut atomic.Pointer[[]string]
	suspension    suspension
	// loggedFormat is the newest storage format that the log named at startup.
	loggedFormat uint32
}

// Greeting returns the handshake message to send to a peer.
func (i *Identity) Greeting(nodeID, instanceID string) []byte {
	i.mu.Lock()
	g, node, starting := greeting{Process: i.process}, i.node, i.starting
	record := i.record
	i.mu.Unlock()
	if node != nil {
		g.ClusterID = record.ClusterID
		node.greet(&g, nodeID, instanceID, &record)
	} else if starting != nil {
		g.Status = starting.ownStatus()
		starting.rollback.addRecords(&g, nodeID, instanceID)
	}
	text, err := json.Marshal(g)
	if err != nil {
		panic(err) // a greeting has only strings and numbers
	}
	return text
}

func (s *handshaker) greet(g *greeting, nodeID, instanceID string, record *identityRecord) {
	g.Addr, g.ClockMs = s.config.Addr, s.config.Clock.WallMs()
	g.Status = s.ownStatus()
	if g.ClusterID == "" {
		g.Peers, g.FencingFloor, g.LeavesOut = s.config.founderIDs(), s.config.FencingFloor, s.leavesOut()
		return
	}
	s.rollback.addRecords(g, nodeID, instanceID)
	g.Leader = s.raft.leaderID()
	g.FirstTerm, g.SuspendedMs = s.raft.firstTerm, s.suspension.left().Milliseconds()
	if g.Standing = s.replica.standing(nodeID, instanceID, record.Founding); g.Standing != standingBelongs {
		return
	}
	g.ClusterSecret = record.ClusterSecret
	if record.Founding.member(nodeID) != nil {
		g.Founding = record.Founding
	}
}

// standing returns a node's membership status according to the state, or according to the bootstrap
// record while an initial member has no state yet.
func (r *replica) standing(nodeID, instanceID string, founding *Founding) standing {
	known, recorded, loaded := "", false, false
	r.machine.Read(func(v fsm.View) {
		loaded = v.Position().ClusterID != ""
		known, recorded = v.Member(nodeID)
	})
	if first := founding.member(nodeID); !loaded && first != nil {
		known, recorded = first.InstanceID, first.InstanceID != ""
	}
	switch {
	case !recorded:
		return standingUnknown
	case known == "":
		return standingRemoved
	case known != instanceID:
		return standingOtherInstance
	default:
		return standingBelongs
	}
}

// Greeted processes a peer's handshake message. verified means that the transport has authenticated
// the peer; see transport.Identity. Since any caller can connect, an unverified greeting is
// accepted only from a known member. Other nodes are contacted at their own addresses instead.
func (i *Identity) Greeted(nodeID, instanceID string, verified bool, text []byte) {
	h := heard{instanceID: instanceID, at: time.Now()}
	if json.Unmarshal(text, &h.greeting) != nil {
		return
	}
	i.notePosition(nodeID, &h)
	if !verified && !i.trusts(nodeID, instanceID) {
		wake(i.greeted)
		return
	}
	i.mu.Lock()
	if i.heard == nil || len(i.heard) >= maxGreetings {
		i.heard = make(map[string]heard)
	}
	i.heard[nodeID] = h
	node, own := i.node, i.record.ClusterID
	i.mu.Unlock()
	wake(i.news)
	// Trust only a member here: a node that was itself removed still has a certificate.
	if node != nil && own != "" && h.ClusterID == own && h.Standing == standingRemoved && i.trusts(nodeID, instanceID) {
		node.alarms.fatal(fmt.Errorf("%w: %s reports that %s is no longer a member of cluster %s, and its ID cannot be reused; "+
			"to reuse this machine, start it with a new ID, an empty data directory and --join, then run: holdfast cluster add", ErrRemoved, nodeID, node.config.ID, own))
	}
	if node != nil && own != "" && h.ClusterID == own {
		if err := node.rollback.checkGreeting(nodeID, &h); err != nil {
			node.alarms.fatal(err)
		}
		if node.raft.State() == raft.Leader && fsm.Start(h.Status.Start) != node.rollback.recorded(nodeID, instanceID).Start {
			node.rollback.recordSoon()
		}
		if left := time.Duration(h.SuspendedMs) * time.Millisecond; i.trusts(nodeID, instanceID) && node.suspension.begin(left) {
			node.logger.Info("fast elections are suspended, because a member reports a false alarm", "member", nodeID, "for", left)
		}
	}
}

// notePosition stores the position in a greeting for use in the reply.
func (i *Identity) notePosition(nodeID string, h *heard) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if h.Position == nil {
		delete(i.positions, [2]string{nodeID, h.instanceID})
		return
	}
	if i.positions == nil || len(i.positions) >= maxGreetings {
		i.positions = make(map[[2]string]heard)
	}
	i.positions[[2]string{nodeID, h.instanceID}] = heard{greeting: greeting{Position: h.Position}, at: time.Now()}
}

// trusts reports whether to accept the greeting on an inbound connection. A member trusts other
// members. A node without a cluster trusts the instances that it has reached at their --peers
// addresses, or every node if it has no --peers.
func (i *Identity) trusts(nodeID, instanceID string) bool {
	i.mu.Lock()
	node, waits := cmp.Or(i.node, i.starting), i.record.ClusterID == ""
	met := i.heard[nodeID].instanceID == instanceID
	i.mu.Unlock()
	switch {
	case node == nil:
		return false
	case waits:
		return met || len(node.config.Founders) == 0
	default:
		return node.rollback.isMember(nodeID, instanceID)
	}
}

// ErrRemoved is reported to [Config.Fatal] when the node learns that it was removed from its
// cluster.
var ErrRemoved = errors.New("this node was removed")

// lastGreeting returns a node's last greeting, unless it has expired.
func (i *Identity) lastGreeting(nodeID string) (heard, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	h, ok := i.heard[nodeID]
	return h, ok && time.Since(h.at) < greetingTTL
}

// Reached records the address at which a member of this cluster responded.
func (i *Identity) Reached(nodeID, addr string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.reached[nodeID] = addr
}

// Addresses returns the candidate addresses of a node: the one in the Raft configuration, and the
// one from its last greeting or, failing that, from --peers.
func (i *Identity) Addresses(nodeID string) []string {
	i.mu.Lock()
	node := i.node
	i.mu.Unlock()
	if node == nil {
		return nil
	}
	return node.addressesOf(nodeID)
}

// addressesOf implements [Identity.Addresses], and also works during startup.
func (s *handshaker) addressesOf(nodeID string) (addrs []string) {
	s.identity.mu.Lock()
	greeted := s.identity.heard[nodeID].Addr
	s.identity.mu.Unlock()
	if addr, _, ok := s.raft.member(nodeID); ok {
		addrs = append(addrs, addr)
	}
	if greeted == "" {
		for _, peer := range s.config.Founders {
			if peer.ID == nodeID {
				greeted = peer.Addr
			}
		}
	}
	if greeted != "" && !slices.Contains(addrs, greeted) {
		addrs = append(addrs, greeted)
	}
	return addrs
}

// addressOf returns the address at which a member last responded, or else its configured address.
func (s *handshaker) addressOf(nodeID string) string {
	s.identity.mu.Lock()
	addr := s.identity.reached[nodeID]
	s.identity.mu.Unlock()
	if nodeID == s.config.ID {
		addr = s.config.Addr
	}
	if addr == "" {
		addr, _, _ = s.raft.member(nodeID)
	}
	return addr
}

// raftAddress returns a node's address for the Raft configuration. It is prefixed with the node ID
// because Raft rejects two members with the same address. Raft never dials it.
func raftAddress(id, addr string) raft.ServerAddress { return raft.ServerAddress(id + "@" + addr) }

func addrOf(server raft.Server) string {
	return strings.TrimPrefix(string(server.Address), string(server.ID)+"@")
}

// handshakeLoop contacts peers for as long as this node has no leader. A new node finds its cluster
// this way, and a member learns that it was removed or that peers have moved.
func (s *handshaker) handshakeLoop() {
	began := time.Now()
	var told time.Time
	for {
		s.handshakeAll()
		if err := s.rejectRollingUpgrade(); err != nil {
			s.alarms.fatal(err)
			return
		}
		if s.leaderless() && time.Since(told) > waitLogInterval {
			told = time.Now()
			s.logger.Warn("cluster has no leader", "because", s.standstill())
		}
		pause := handshakeSlow
		if s.unjoined() && time.Since(began) < handshakeFastFor {
			pause = handshakeFast
		}
		select {
		case <-s.closing:
			return
		case <-time.After(pause):
		case <-s.identity.greeted:
			// The delay rate-limits the handshakes that unknown callers can trigger.
			time.Sleep(handshakeRetry)
		}
	}
}

// unjoined reports whether this node does not belong to a cluster yet.
func (s *handshaker) unjoined() bool {
	clusterID, _ := s.identity.founding()
	return clusterID == ""
}

// handshakeAll contacts peers at all of their addresses: the nodes in --peers until this node
// belongs to a cluster, and afterwards the members whenever it has no leader contact or an old format.
func (s *handshaker) handshakeAll() {
	var ids []string
	switch {
	case s.unjoined():
		ids = s.config.founderIDs()
	case time.Duration(s.raft.lastContactMs())*time.Millisecond > min(2*s.config.Timing.Heartbeat, maxSilence), !s.hasServedFormat():
		ids = s.memberIDs()
	}
	var attempts sync.WaitGroup
	for _, id := range slices.DeleteFunc(ids, func(id string) bool { return id == s.config.ID }) {
		for _, addr := range s.identity.Addresses(id) {
			attempts.Go(func() {
				if err := s.handshake(context.Background(), id, addr); err != nil {
					s.unheard.Store(id, err)
				}
			})
		}
	}
	attempts.Wait()
}

// handshake performs one peer handshake.
func (s *handshaker) handshake(ctx context.Context, id, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(s.living, cancel)()
	return s.config.Peers.Meet(ctx, id, addr)
}

// rejectDuplicate fails if another process is running on a copy of this data directory, since the
// two would be one voter that votes twice. The other process can be detected only if it has a
// different address.
func (s *handshaker) rejectDuplicate() error {
	before, _, ok := s.raft.member(s.config.ID)
	if !ok || before == s.config.Addr || s.handshake(context.Background(), s.config.ID, before) != nil {
		return nil
	}
	_, _, instanceID := s.identity.Self()
	if other, ok := s.identity.lastGreeting(s.config.ID); ok && other.instanceID == instanceID && other.Process != s.identity.process {
		return fmt.Errorf("%s is already running at %s with this data directory or a copy of it: stop that process first, and never run both", s.config.ID, before)
	}
	return nil
}
