package cluster

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// unevenStore is on a disk that is now fast, now slow.
type unevenStore struct {
	raft.LogStore
	mu     sync.Mutex
	random *rand.Rand
	most   time.Duration
}

func (s *unevenStore) StoreLogs(logs []*raft.Log) error {
	s.mu.Lock()
	took := time.Duration(s.random.Int64N(int64(s.most)))
	s.mu.Unlock()
	time.Sleep(took)
	return s.LogStore.StoreLogs(logs)
}

// TestCommit_IsDurableOnMajority looks at the disks all the time, while
// nodes are cut off, hand over, and cut their logs behind snapshots.
// Covers G1.
func TestCommit_IsDurableOnMajority(t *testing.T) {
	slowtest.Mark(t)
	simtime.Test(t, func(t *testing.T) {
		const length = 5 * time.Second
		seed := rand.Uint64()
		t.Logf("seed %d", seed)
		random := rand.New(rand.NewPCG(seed, 0))
		stores := make(map[string]*unevenStore)
		c := newTestCluster(t, 3, func(config *Config) {
			noRecords(config)
			stores[config.ID] = &unevenStore{LogStore: config.Storage.LogStore, random: rand.New(rand.NewPCG(seed, uint64(len(stores)))), most: 6 * time.Millisecond}
			config.Storage.LogStore = stores[config.ID]
			// More than one request holds, as always: Raft cannot go back to a snapshot
			// from entries behind it, which it was sent before its answer was lost.
			config.TrailingLogs = 4 * maxAppendEntries
			config.Limits.Installs = 1000
		})
		c.leader()

		end := time.Now().Add(length)
		var acked sync.Map
		var working sync.WaitGroup
		for worker := range 3 {
			working.Go(func() {
				for i := 0; time.Now().Before(end); i++ {
					id := fmt.Sprintf("p%d-%d", worker, i)
					if _, err := c.node(c.peers[i%3].ID).RegisterProcess(short(t), registration(id)); err == nil {
						acked.Store(id, true)
					}
					time.Sleep(100 * time.Microsecond) // a rejection takes no simulated time
				}
			})
		}
		working.Go(func() {
			for time.Now().Before(end) {
				for _, peer := range c.peers {
					checkMajority(t, c, stores, c.node(peer.ID))
				}
				time.Sleep(time.Millisecond)
			}
		})
		for time.Now().Before(end) {
			id := c.peers[random.IntN(3)].ID
			switch random.IntN(3) {
			case 0:
				c.partition(id)
				time.Sleep(time.Duration(random.IntN(300)) * time.Millisecond)
				c.heal(id)
			case 1:
				_, _ = c.node(id).HandOver(short(t)) // it may not lead
			case 2:
				_ = c.node(id).TakeSnapshot(short(t)) // there may be nothing new
			}
			time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
		}
		working.Wait()

		leader := c.leader()
		mustRegister(t, leader, "last")
		count := 0
		for _, peer := range c.peers {
			n := c.node(peer.ID)
			c.eventually("all have applied the same", func() bool { return n.replica.applied.Load() >= leader.replica.applied.Load() })
			acked.Range(func(id, _ any) bool {
				count++
				if _, err := n.GetProcess(registry.WithReadLevel(t.Context(), registry.Stale), id.(string)); err != nil {
					t.Errorf("%s lacks what was acknowledged: %v", peer.ID, err)
				}
				return !t.Failed()
			})
		}
		if count == 0 {
			t.Error("nothing was written")
		}
	})
}

// checkMajority looks whether what a node takes for committed is on its own disk and on
// one more.
func checkMajority(t *testing.T, c *testCluster, stores map[string]*unevenStore, n *Node) {
	committed := max(n.raft.CommitIndex(), n.replica.applied.Load())
	have, own := 0, false
	for id, store := range stores {
		last, err := store.LastIndex()
		if err != nil {
			t.Error(err)
		}
		// Behind a snapshot that was just received there is no log.
		if snapshot, err := c.node(id).config.Storage.snapshots.HighWaterMark(); err == nil {
			last = max(last, snapshot)
		}
		if last >= committed {
			have++
			own = own || id == n.config.ID
		}
	}
	if have < 2 || !own {
		t.Errorf("%s takes entry %d for committed: it is on %d disks, its own: %v", n.config.ID, committed, have, own)
	}
}

// A rejection that was decided from the leader's memory alone could rest on a write that is later lost.
// Covers G1.
func TestCommit_RejectionNeedsAMajority(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, noRecords)
		leader := c.leader()
		mustRegister(t, leader, "p")
		undeclared := registry.ProcessEventAppendRequest{EventType: "undeclared", Payload: registry.JSON("1")}

		before := leader.raft.LastIndex()
		_, err := leader.AppendEvent(t.Context(), "p", undeclared, nil)
		if registry.CodeOf(err) != registry.CodeUndeclaredEvent {
			t.Fatalf("with a majority: %v, want UndeclaredEvent", err)
		}
		if leader.raft.CommitIndex() <= before {
			t.Error("the rejection was returned without a committed entry")
		}

		c.partition(leader.config.ID)
		_, err = leader.AppendEvent(short(t), "p", undeclared, nil)
		if err == nil || registry.CodeOf(err) == registry.CodeUndeclaredEvent {
			t.Errorf("without a majority: %v, want neither success nor the rejection", err)
		}
	})
}
