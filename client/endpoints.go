package client

import (
	"context"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// avoidSilentLeader is how long calls bypass a leader that did not respond. Forwarding through
	// another node costs one hop per call, whereas an unreachable leader costs an attempt timeout.
	avoidSilentLeader = time.Minute
	// minSilence is how long a node must have had to respond before the caller's deadline counts
	// against it.
	minSilence = time.Second
	// otherClusterPause is how long a node of another cluster is avoided.
	otherClusterPause = time.Minute
	// maxLearned bounds the number of connections to discovered addresses.
	maxLearned = 16
)

// target is one endpoint: an address and its connection.
type target struct {
	addr string
	conn *grpc.ClientConn
	// given is set for the addresses passed to Dial. The others were discovered from responses,
	// which name the leader.
	given bool
	// avoidUntil is set for an unresponsive leader, and otherClusterUntil for a node of another
	// cluster.
	avoidUntil, otherClusterUntil time.Time
	failedAt                      time.Time
	// users counts the calls and streams in flight.
	users int
}

// targets selects the endpoint for each call.
//
// Calls go directly to the leader if it is connected. Otherwise they stick to one of the given
// addresses until it fails. A call never waits for a connection to a discovered address, which may
// be unreachable from this client.
type targets struct {
	connect func(addr string) (*grpc.ClientConn, error)

	mu      sync.Mutex
	closed  bool
	byAddr  map[string]*target // keys are lowercase, because host names are case-insensitive
	given   []*target          // its length is fixed after Dial, and can be read without the lock
	current int                // index in given
	leader  *target
	// former is the last discovered leader that failed. failures counts the failures since a given
	// address last responded. Once all have failed, they may have been replaced, so the former
	// leader is tried in alternation with them.
	former   *target
	failures int
	// term is the Raft term of the response that named the leader. A response from an older term
	// does not replace the leader.
	term uint64
	// cluster is the cluster ID, once it is known, and seen holds the positions observed in that
	// cluster.
	cluster string
	seen    seen
	// draining holds the endpoints that were replaced, but still have users.
	draining      map[*target]bool
	reconnectedAt time.Time
}

// addGiven adds the addresses passed to Dial.
func (t *targets) addGiven(addrs []string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, written := range addrs {
		addr, err := rules.Address(written)
		if err != nil {
			return invalid("addrs", "%v", err)
		}
		if t.byAddr[strings.ToLower(addr)] != nil {
			continue
		}
		added, err := t.add(addr)
		if err != nil {
			return invalid("addrs", "cannot dial %q: %v", addr, err)
		}
		added.given = true
		t.given = append(t.given, added)
	}
	return nil
}

func (t *targets) add(addr string) (*target, error) {
	conn, err := t.connect(addr)
	if err != nil {
		return nil, err
	}
	added := &target{addr: addr, conn: conn}
	t.byAddr[strings.ToLower(addr)] = added
	return added, nil
}

// pick returns the endpoint for the next attempt: the leader, if it is wanted and connected. The
// caller must release it.
func (t *targets) pick(toLeader bool) *target {
	t.mu.Lock()
	defer t.mu.Unlock()
	picked := t.inTurn()
	if l := t.leader; toLeader && l != nil && !time.Now().Before(l.avoidUntil) {
		if l.conn.GetState() == connectivity.Ready {
			picked = l
		} else {
			l.conn.Connect() // gRPC does not reconnect an idle connection by itself
		}
	}
	picked.users++
	return picked
}

// inTurn returns the endpoint for calls that do not go to the leader. The caller holds the lock.
func (t *targets) inTurn() *target {
	if more := t.failures - len(t.given); t.former != nil && more >= 0 && more%2 == 0 {
		return t.former
	}
	return t.given[t.current]
}

// learnLeader connects to the leader that a response names. The first response also pins the
// cluster ID, and each adds its position to seen.
func (t *targets) learnLeader(from *target, answer registry.AnswerInfo) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if from.given {
		t.failures = 0
	}
	if t.cluster == "" {
		t.cluster = answer.ClusterID
	}
	if answer.ClusterID == t.cluster {
		t.seen.learn(registry.Position{Revision: answer.Revision, Word: answer.Word})
	}
	if t.closed || answer.LeaderAddr == "" || answer.ClusterID != "" && answer.ClusterID != t.cluster {
		return
	}
	if t.leader != nil && (answer.Term < t.term || strings.EqualFold(t.leader.addr, answer.LeaderAddr)) {
		return
	}
	next := t.byAddr[strings.ToLower(answer.LeaderAddr)]
	if next == nil {
		if !t.makeRoom() {
			return
		}
		var err error
		if next, err = t.add(answer.LeaderAddr); err != nil {
			return // an address that cannot even be parsed
		}
	}
	t.leader, t.term = next, answer.Term
	next.conn.Connect()
}

// makeRoom closes the connection to a discovered address if there are too many. It spares
// connections in use, and returns false if all are.
func (t *targets) makeRoom() bool {
	if len(t.byAddr)-len(t.given) < maxLearned {
		return true
	}
	for addr, old := range t.byAddr {
		if !old.given && old != t.former && old.conn.GetState() != connectivity.Ready {
			old.conn.Close()
			delete(t.byAddr, addr)
			return true
		}
	}
	return false
}

// markFailed fails over from an endpoint: a leader is forgotten until a response names it again,
// and a given address is replaced by the next. silent means that the node accepted a call and did
// not respond.
func (t *targets) markFailed(bad *target, silent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	bad.failedAt = time.Now()
	if silent {
		bad.avoidUntil = time.Now().Add(avoidSilentLeader)
	}
	// Several calls may have failed at this address: move on only once.
	wasInTurn := bad == t.inTurn()
	if wasInTurn {
		t.failures++
		if bad == t.given[t.current] {
			t.nextGiven()
		}
	}
	if bad == t.leader {
		t.leader = nil
		if !bad.given {
			t.former = bad
		}
	}
	if wasInTurn {
		t.reconnectIfFailed()
	}
}

// nextGiven advances to the next given address that is not known to belong to another cluster, and
// returns false if there is none. The caller holds the lock.
func (t *targets) nextGiven() bool {
	for range t.given {
		t.current = (t.current + 1) % len(t.given)
		if time.Now().After(t.given[t.current].otherClusterUntil) {
			return true
		}
	}
	return false
}

// avoidOtherCluster temporarily avoids an address, and reports whether another is available.
func (t *targets) avoidOtherCluster(other *target) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	other.otherClusterUntil = time.Now().Add(otherClusterPause)
	if other == t.leader {
		t.leader = nil
	}
	if other == t.former {
		t.former = nil
	}
	if other != t.given[t.current] {
		return time.Now().After(t.given[t.current].otherClusterUntil)
	}
	return t.nextGiven()
}

// GetRequestMetadata implements credentials.PerRPCCredentials. It attaches the cluster ID and the
// observed positions to every call and stream.
func (t *targets) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cluster == "" {
		return nil, nil
	}
	sent := map[string]string{wire.ClusterKey: t.cluster}
	wire.AppendSeen(sent, t.seen.Seen)
	return sent, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (*targets) RequireTransportSecurity() bool { return false }

func (t *targets) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for _, target := range t.byAddr {
		target.conn.Close()
	}
	for target := range t.draining {
		target.conn.Close()
	}
}
