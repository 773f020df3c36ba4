package cluster

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/registry"
)

// Identity holds a node's IDs and key, and what it has learned about other nodes from peer
// handshakes. It is safe for concurrent use.
//
// An instance is one data directory. A node that has lost its directory has a new instance ID and
// no record of its votes and acknowledgments, so it must not rejoin under its old node ID. A data
// directory therefore receives its cluster ID once, from a member that knows this exact instance,
// and nodes speak Raft only with peers that have the same cluster ID.
type Identity struct {
	store raft.StableStore
	// process is generated at each start, to distinguish processes that run on copies of one data
	// directory.
	process string

	mu     sync.Mutex
	record identityRecord
	// node is set once Raft has started. Until then the node advertises no cluster ID, so that
	// peers send it no requests.
	node *handshaker
	// starting is set during the startup handshakes, before the node advertises its cluster ID.
	starting *handshaker
	// positions holds the last position that each peer reported, by node ID and instance ID.
	positions map[[2]string]heard
	// heard holds the last greeting of each node, and reached the address at which each member last
	// responded.
	heard   map[string]heard
	reached map[string]string
	// news wakes awaitCluster after a greeting.
	news chan struct{}
	// greeted wakes handshakeLoop after an untrusted greeting, so that its sender is contacted at
	// its own address.
	greeted chan struct{}
	// bound is closed when belong returns. It is nil unless this process has called belong.
	bound chan struct{}
}

// Founding is the bootstrap record of a cluster. All initial members agree on it and store it.
type Founding struct {
	// First is the initial revision and fencing token.
	First   uint64        `json:"first"`
	Members []FirstMember `json:"members"`
	// Format is the newest storage format that all initial members read. It is 0 if one of them had
	// not completed a handshake.
	Format uint32 `json:"format,omitempty"`
}

// FirstMember is an initial member of a cluster. InstanceID is empty if the node had not completed
// a handshake at bootstrap.
type FirstMember struct {
	ID         string `json:"id"`
	Addr       string `json:"addr"`
	InstanceID string `json:"instance_id,omitempty"`
}

// configuration returns the initial Raft configuration. Every initial member is a voter, reachable
// or not, so that two clusters bootstrapped from the same --peers cannot both have a quorum.
func (f *Founding) configuration() (c raft.Configuration) {
	for _, m := range f.Members {
		c.Servers = append(c.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(m.ID), Address: raftAddress(m.ID, m.Addr)})
	}
	return c
}

// member returns the initial member with this ID, or nil.
func (f *Founding) member(nodeID string) *FirstMember {
	if f != nil {
		for i := range f.Members {
			if f.Members[i].ID == nodeID {
				return &f.Members[i]
			}
		}
	}
	return nil
}

// clusterIDOf derives the cluster ID from the cluster secret.
func clusterIDOf(secret string) string {
	hash := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(hash[:16])
}

// InstanceOf derives an instance ID from a public key.
func (i *Identity) InstanceOf(key ed25519.PublicKey) string { return hex.EncodeToString(key[:16]) }

// Key returns the private key of this instance.
func (i *Identity) Key() ed25519.PrivateKey {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.record.InstanceKey
}

// Proof returns an HMAC of binding that only members of this cluster can compute. It returns "" as
// long as [Identity.Self] returns no cluster ID.
func (i *Identity) Proof(binding []byte) string {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.node == nil || i.record.ClusterSecret == "" {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(i.record.ClusterSecret))
	mac.Write(binding)
	return hex.EncodeToString(mac.Sum(nil))
}

// Refuses returns an error if a node must be rejected although it knows the cluster secret. An
// unknown node is not rejected, because this node may simply be lagging.
func (i *Identity) Refuses(nodeID, instanceID string) error {
	i.mu.Lock()
	node, founding := i.node, i.record.Founding
	i.mu.Unlock()
	if node == nil {
		return nil
	}
	switch node.replica.standing(nodeID, instanceID, founding) {
	case standingRemoved:
		return fmt.Errorf("node %q was removed from this cluster", nodeID)
	case standingOtherInstance:
		return fmt.Errorf("this cluster knows node %q with a different data directory", nodeID)
	default:
		return nil
	}
}

// Self returns the IDs that the node advertises. clusterID is empty until the node belongs to a
// cluster and Raft has started.
func (i *Identity) Self() (clusterID, nodeID, instanceID string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.node != nil {
		clusterID = i.record.ClusterID
	}
	return clusterID, i.record.NodeID, i.record.InstanceID
}

// founding returns the cluster that this data directory belongs to, and the bootstrap record, which
// only initial members have.
func (i *Identity) founding() (clusterID string, founding *Founding) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.record.ClusterID, i.record.Founding
}

// belong binds the data directory to a cluster. It calls begin after persisting that, and before
// advertising it. If the node crashes in between, the next start does the work of begin.
func (i *Identity) belong(clusterSecret string, founding *Founding, begin func() error) error {
	bound := make(chan struct{})
	defer close(bound)
	i.mu.Lock()
	i.bound = bound
	record := i.record
	i.mu.Unlock()
	clusterID := clusterIDOf(clusterSecret)
	if record.ClusterID != "" {
		return fmt.Errorf("node %s already belongs to cluster %s, not to %s", record.NodeID, record.ClusterID, clusterID)
	}
	record.ClusterID, record.ClusterSecret, record.Founding = clusterID, clusterSecret, founding
	if err := i.save(record); err != nil {
		return err
	}
	if err := begin(); err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.record = record
	return nil
}

// awaitBound waits for a call of belong that is in progress.
func (i *Identity) awaitBound() {
	i.mu.Lock()
	bound := i.bound
	i.mu.Unlock()
	if bound != nil {
		<-bound
	}
}

// checkState rejects a state that belongs to a different cluster than the data directory.
func (i *Identity) checkState(clusterID string) error {
	if own, _ := i.founding(); clusterID != "" && clusterID != own {
		return fmt.Errorf("the state belongs to cluster %s, but the data directory belongs to cluster %s: start the node with its own data directory", clusterID, own)
	}
	return nil
}

// starts is called when the startup handshakes begin, and with nil when they end.
func (i *Identity) starts(n *handshaker) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.starting = n
}

// opened is called when Raft has started, and with nil when it stops.
func (i *Identity) opened(n *handshaker) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.node, i.starting = n, nil
}

// positionOf returns the position that a peer reported in its last handshake. It expires after
// positionTTL, since the peer's history may have changed.
func (i *Identity) positionOf(nodeID, instanceID string) (*registry.Position, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	told, ok := i.positions[[2]string{nodeID, instanceID}]
	return told.Position, ok && time.Since(told.at) < positionTTL
}

func (i *Identity) save(record identityRecord) error {
	data, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return i.store.Set(keyIdentity, data)
}
