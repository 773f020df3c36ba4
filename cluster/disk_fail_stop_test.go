package cluster

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// failingStore fails one kind of write once. It then works again, and records any further writes.
type failingStore struct {
	store

	mu sync.Mutex
	// fails selects the next write to fail; nil selects none.
	fails  func(kind string) bool
	failed bool
	// after holds the writes that followed the failure.
	after []string
}

func (s *failingStore) fail(kind string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fails = func(k string) bool { return k == kind }
}

func (s *failingStore) write(kind string, do func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed {
		s.after = append(s.after, kind)
	}
	if s.fails == nil || !s.fails(kind) {
		return do()
	}
	s.fails, s.failed = nil, true
	return syscall.EIO
}

func (s *failingStore) StoreLogs(logs []*raft.Log) error {
	return s.write("append", func() error { return s.store.StoreLogs(logs) })
}

func (s *failingStore) DeleteRange(first, last uint64) error {
	return s.write("removal", func() error { return s.store.DeleteRange(first, last) })
}

func (s *failingStore) Set(key, value []byte) error {
	return s.write("vote", func() error { return s.store.Set(key, value) })
}

func (s *failingStore) SetUint64(key []byte, value uint64) error {
	return s.write(string(key), func() error { return s.store.SetUint64(key, value) })
}

// term is the key of raft's term.
const term = "CurrentTerm"

// failing starts a cluster on failingStores.
func failing(t *testing.T, n int) (*testCluster, func(id string) *failingStore) {
	var mu sync.Mutex
	stores := make(map[string]*failingStore)
	c := newTestCluster(t, n, func(config *Config) {
		noRecords(config)
		mu.Lock()
		defer mu.Unlock()
		stores[config.ID] = &failingStore{store: config.Storage.store}
		config.Storage.store, config.Storage.LogStore = stores[config.ID], stores[config.ID]
		config.TrailingLogs = 1
	})
	return c, func(id string) *failingStore {
		mu.Lock()
		defer mu.Unlock()
		return stores[id]
	}
}

// TestDiskFailure_StopsAllWrites gives each node one transient write failure. The
// others keep running, and the failed node must not participate until it is restarted.
func TestDiskFailure_StopsAllWrites(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	for _, test := range []struct {
		name, kind, text string
		leader           bool
	}{
		{"a leader's append", "append", "append to the log store failed", true},
		{"a follower's append", "append", "append to the log store failed", false},
		{"the term of a leader that hears of a later one", term, "write of the term or the vote failed", true},
		{"the term of a node that is asked for its vote", term, "write of the term or the vote failed", false},
		{"the vote", "vote", "write of the term or the vote failed", false},
	} {
		simulateSubtest(t, test.name, func(t *testing.T) {
			c, store := failing(t, 3)
			leader := c.leader()
			mustRegister(t, leader, "before")
			victim := leader
			if !test.leader {
				victim = c.others(leader)[0]
			}
			id := victim.config.ID
			store(id).fail(test.kind)
			n := 0
			c.eventually("the disk has failed", func() bool {
				n++
				leads := c.leader()
				if test.kind == "append" {
					_, err := leads.RegisterProcess(short(t), registration(fmt.Sprint("during", n)))
					if err != nil && leads == victim && registry.CodeOf(err) != registry.CodeNotLeader && registry.IsDefinite(err) {
						t.Fatalf("a definite answer: %v", err)
					}
				} else {
					// An election makes every other node write a term and a vote.
					for _, other := range c.others(leads) {
						if other != victim {
							_ = leads.TransferLeadership(short(t), other.config.ID)
						}
					}
				}
				return len(c.fatals) > 0
			})
			mustBeFatal(c, test.text)
			var next *Node
			c.eventually("the others go on", func() bool {
				next = c.leader(id)
				_, err := next.RegisterProcess(short(t), registration("after"))
				return err == nil
			})
			if alarms(victim, watchdogAppend) != 1 {
				t.Error("the alarm was not counted")
			}
			store(id).mu.Lock()
			after := store(id).after
			store(id).mu.Unlock()
			if len(after) > 0 {
				t.Errorf("%s wrote after its disk had failed: %v", id, after)
			}
			c.stop(id)
			again := c.start(id, c.peers)
			c.eventually("the node has caught up", func() bool { return again.replica.applied.Load() >= next.replica.applied.Load() })
		})
	}
}

// TestDiskFailure_FailedTruncationStopsAcknowledgments fails the leader's disk during log compaction. The
// node remains the leader until the application stops it.
func TestDiskFailure_FailedTruncationStopsAcknowledgments(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, store := failing(t, 3)
		leader := c.leader()
		id := leader.config.ID
		for i := range 5 {
			mustRegister(t, leader, fmt.Sprint("before", i))
		}
		store(id).fail("removal")
		if err := leader.TakeSnapshot(t.Context()); err == nil {
			t.Error("the log was cut on a disk that had failed")
		}
		mustBeFatal(c, "truncation of the log store failed")
		if _, err := leader.RegisterProcess(short(t), registration("after")); err == nil || registry.IsDefinite(err) {
			t.Errorf("written after the disk had failed: %v", err)
		}
		if after := store(id).after; len(after) > 0 {
			t.Errorf("%s wrote after its disk had failed: %v", id, after)
		}
		c.stop(id)
		c.register("again")
	})
}

// Raft never responds to a request for a snapshot whose compaction was halted.
func TestDiskFailure_CloseDoesNotWaitForCompaction(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, store := failing(t, 1)
		n := c.leader()
		for i := range 5 {
			mustRegister(t, n, fmt.Sprint("before", i))
		}
		writing, failed := make(chan struct{}), make(chan struct{})
		n.config.Storage.snapshots.Failpoint = func(string) {
			select {
			case writing <- struct{}{}:
				<-failed
			case <-failed:
			}
		}
		n.replica.growth.add(1 << 40)
		<-writing
		store("n1").fail("append")
		if _, err := n.RegisterProcess(short(t), registration("during")); err == nil {
			t.Fatal("a write has succeeded on a disk that fails")
		}
		mustBeFatal(c, "append to the log store failed")
		close(failed)
		c.eventually("the snapshot is written", func() bool { return n.config.Storage.snapshots.Newest() != "" })
		mustStopAtOnce(c, "n1")
	})
}

func TestDiskFailure_CloseDoesNotWaitForBootstrap(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 0, func(config *Config) {
			// Raft writes its term once when it starts, and again when it bootstraps.
			terms := 0
			broken := &failingStore{store: config.Storage.store, fails: func(kind string) bool {
				if kind == term {
					terms++
				}
				return terms > 1
			}}
			config.Storage.store, config.Storage.LogStore = broken, broken
		})
		c.start("n1", []Peer{{ID: "n1", Addr: "mem-n1"}})
		mustBeFatal(c, "write of the term or the vote failed")
		mustStopAtOnce(c, "n1")
	})
}

func TestDiskFailure_RestartCompletesTheBootstrap(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 0, func(config *Config) {
			broken := &failingStore{store: config.Storage.store}
			broken.fail("append")
			config.Storage.store, config.Storage.LogStore = broken, broken
		})
		founders := []Peer{{ID: "n1", Addr: "mem-n1"}}
		c.start("n1", founders)
		mustBeFatal(c, "append to the log store failed")
		mustStopAtOnce(c, "n1")

		c.change = nil
		c.start("n1", founders)
		c.register("p")
	})
}

func mustStopAtOnce(c *testCluster, id string) {
	c.t.Helper()
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		c.stop(id)
	}()
	select {
	case <-stopped:
	case <-time.After(patience):
		c.t.Fatalf("%s is still closing after %v", id, patience)
	}
}

func TestDiskFailure_UnwritableTermPreventsStart(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, nil)
		c.leader()
		c.stop("n1")
		c.change = func(config *Config) {
			broken := &failingStore{store: config.Storage.store}
			broken.fail(term)
			config.Storage.store, config.Storage.LogStore = broken, broken
		}
		n, err := c.open("n1", c.peers)
		if n != nil || !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), "repair it") {
			t.Fatalf("%v, %v", n, err)
		}
		c.change = nil
		c.start("n1", c.peers)
		c.leader()
	})
}

// TestParallelAppend_ResponseWaitsForLeaderDisk stalls the leader's disk. The followers still
// receive the entry, but it must not commit.
// Covers G1.
func TestParallelAppend_ResponseWaitsForLeaderDisk(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		simulateSubtest(t, fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			stores := make(map[string]*blockingStore)
			c := newTestCluster(t, nodes, func(config *Config) {
				noRecords(config)
				stores[config.ID] = &blockingStore{LogStore: config.Storage.LogStore, stuck: make(chan struct{}, 1)}
				config.Storage.LogStore = stores[config.ID]
			})
			leader := c.leader()
			mustRegister(t, leader, "before")
			store := stores[leader.config.ID]
			unblock := store.block()
			t.Cleanup(unblock)
			answered := make(chan error, 1)
			go func() {
				_, err := leader.RegisterProcess(t.Context(), registration("held"))
				answered <- err
			}()
			<-store.stuck
			own, err := store.LastIndex()
			if err != nil {
				t.Fatal(err)
			}
			for _, other := range c.others(leader) {
				c.eventually("the others have the entry", func() bool {
					last, err := stores[other.config.ID].LastIndex()
					return err == nil && last > own
				})
				// Their acknowledgments arrive before the responses to two more heartbeats.
				for range 2 {
					heard := other.raft.LastContact()
					c.eventually("another heartbeat comes", func() bool { return other.raft.LastContact().After(heard) })
				}
			}
			select {
			case err := <-answered:
				t.Fatalf("answered before the leader's disk had it: %v", err)
			case <-time.After(100 * time.Millisecond):
			}
			if applied := leader.replica.applied.Load(); applied > own {
				t.Errorf("entry %d was applied, and the leader's disk ends with %d", applied, own)
			}
			unblock()
			if err := <-answered; err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestParallelAppend_EligibleEntries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		command, members := []*raft.Log{{Type: raft.LogCommand}}, []*raft.Log{{Type: raft.LogCommand}, {Type: raft.LogConfiguration}}
		three := newTestCluster(t, 3, steady)
		leader, alone := three.leader(), newTestCluster(t, 1, nil).leader()
		for _, test := range []struct {
			name  string
			node  *Node
			logs  []*raft.Log
			ahead bool
		}{
			{"commands of a leader", leader, command, true},
			{"a change of members", leader, members, false},
			{"commands of the only voter", alone, command, false},
			{"what a follower gets", three.others(leader)[0], command, false},
		} {
			if got := test.node.leader.sendsAhead(test.logs); got != test.ahead {
				t.Errorf("%s: %v, want %v", test.name, got, test.ahead)
			}
		}
	})
}

// TestParallelAppend_EntryInFlightIsReadable makes Raft read an entry that is not on the leader's disk
// yet, after a snapshot has emptied the log cache.
func TestParallelAppend_EntryInFlightIsReadable(t *testing.T) {
	release := make(chan struct{})
	store := &blockingStore{LogStore: raft.NewInmemStore(), stuck: make(chan struct{}, 1), blocked: release}
	log := &watchedLog{LogStore: store, disk: &disk{mu: make(chan struct{}, 1)}, metrics: newMetrics(), ahead: func([]*raft.Log) bool { return true }, appended: func(logEnd) {}}
	if err := log.StoreLogs([]*raft.Log{{Index: 7, Data: []byte("seven")}, {Index: 8, Data: []byte("eight")}}); err != nil {
		t.Fatal(err)
	}
	<-store.stuck
	var found raft.Log
	if err := log.GetLog(8, &found); err != nil || string(found.Data) != "eight" {
		t.Errorf("entry 8 while it is being written: %q, %v", found.Data, err)
	}
	for _, index := range []uint64{6, 9} {
		if err := log.GetLog(index, &found); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("entry %d: %v", index, err)
		}
	}
	// A leader that steps down must not acknowledge, as a follower, entries that it has not stored.
	later := make(chan struct{})
	go func() {
		defer close(later)
		_ = log.disk.write("the term", func() error { return nil })
	}()
	select {
	case <-later:
		t.Error("a later term was written before the append")
	case <-time.After(20 * time.Millisecond):
	}
	close(release)
	<-later
	if err := log.GetLog(8, &found); err != nil || string(found.Data) != "eight" {
		t.Errorf("entry 8 when it was written: %q, %v", found.Data, err)
	}
}
