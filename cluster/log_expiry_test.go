package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

const testLogMaxAge = 12 * time.Second

func expiring(config *Config) {
	steady(config)
	config.Limits.LogMaxAge, config.Limits.LagInterval = testLogMaxAge, 200*time.Millisecond
}

// erasure is a process that was deleted after every node had put it into a snapshot.
type erasure struct {
	*testCluster
	index uint64
	at    time.Time
}

const erasedInput = `"erase-me"`

func newErasure(c *testCluster) erasure {
	n, ctx := c.leader(), c.t.Context()
	job := registration("erased")
	job.Input.Metadata = registry.JSON(erasedInput)
	_, registerErr := n.RegisterProcess(ctx, job)
	_, completeErr := n.CompleteProcess(ctx, job.ID, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, nil)
	err := errors.Join(registerErr, completeErr)
	for _, member := range append(c.others(n), n) {
		err = errors.Join(err, member.CatchUp(ctx), member.TakeSnapshot(ctx))
	}
	_, pruneErr := n.PruneTerminalProcesses(ctx, 1<<62)
	if err := errors.Join(err, pruneErr); err != nil {
		c.t.Fatal(err)
	}
	e := erasure{c, n.replica.applied.Load(), time.Now()}
	if files := e.files(n.config.ID); len(files) < 2 {
		c.t.Fatalf("the process is only in %v, want a segment and a snapshot", files)
	}
	return e
}

// files returns the segments of a node that have the input, and the snapshots that precede its deletion.
func (e erasure) files(id string) (found []string) {
	paths, _ := filepath.Glob(filepath.Join(e.dir, id, "*", "*"))
	for _, path := range paths {
		_, index, isSnapshot := snapshot.ParseName(filepath.Base(path))
		data, _ := os.ReadFile(path) // it may be a directory, or already deleted
		if isSnapshot && index < e.index || bytes.Contains(data, []byte(erasedInput)) {
			found = append(found, path)
		}
	}
	return found
}

// await calls meanwhile until a node has erased the process. It checks the deadline in simulated time.
func (e erasure) await(id string, deadline time.Time, meanwhile func()) {
	e.t.Helper()
	e.eventually(id+" has erased the process", func() bool {
		meanwhile()
		time.Sleep(100 * time.Millisecond)
		return len(e.files(id)) == 0
	})
	if late := time.Since(deadline); simtime.Enabled && late > 0 {
		e.t.Errorf("%s erased the process %v too late", id, late)
	}
}

func TestLogExpiry_ErasesWithinTheMaximumAge(t *testing.T) {
	slowtest.Mark(t)
	for _, load := range []string{"idle", "busy"} {
		simulateSubtest(t, load, func(t *testing.T) {
			c := newTestCluster(t, 3, expiring)
			e := newErasure(c)
			for _, peer := range c.peers {
				e.await(peer.ID, e.at.Add(testLogMaxAge), func() {
					if load == "busy" {
						c.register(fmt.Sprint("p", time.Now().UnixNano()))
					}
				})
				if s := c.node(peer.ID).ownStatus(); s.LastLogIndex+1-s.FirstLogIndex < rules.MinTrailingLogs {
					t.Errorf("%s retains only the entries %d to %d", peer.ID, s.FirstLogIndex, s.LastLogIndex)
				}
			}
		})
	}
}

func TestLogExpiry_FirstStartUnderALeaderWithoutIt(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) {
			expiring(config)
			config.Limits.LogMaxAge = 0
		})
		e, leader := newErasure(c), c.leader()
		follower := c.others(leader)[0].config.ID
		c.stop(follower)
		time.Sleep(testLogMaxAge)
		c.change = expiring
		n := c.start(follower, c.peers)
		e.await(follower, time.Now().Add(testLogMaxAge/4), func() {})

		if len(e.files(leader.config.ID)) < 2 {
			t.Error("a node without a maximum age has removed files")
		}
		if old, young := leader.config.Storage.oldestFileAge(), n.config.Storage.oldestFileAge(); young <= 0 || old-young < testLogMaxAge {
			t.Errorf("the oldest file is %v old on the leader, and %v on the follower", old, young)
		}
	})
}

// A leader that never polls its followers writes no ticks for them.
func TestLogExpiry_WarnsWhileAnIdleLeaderWritesNoTicks(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		stalls := &messageCounter{Handler: testLogger(t).Handler(), prefix: "expired log entries stay until the leader writes more"}
		c := newTestCluster(t, 3, func(config *Config) {
			expiring(config)
			config.Limits.LagInterval, config.Logger = time.Hour, slog.New(stalls)
		})
		e := newErasure(c)
		c.eventually("a node warns", func() bool { return stalls.count.Load() > 0 })

		for _, peer := range c.peers {
			e.await(peer.ID, time.Now().Add(2*testLogMaxAge), func() { c.register(fmt.Sprint("p", time.Now().UnixNano())) })
		}
	})
}

// messageCounter counts the warnings that begin with a prefix.
type messageCounter struct {
	slog.Handler
	prefix string
	count  atomic.Int64
}

func (c *messageCounter) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}
func (c *messageCounter) WithAttrs([]slog.Attr) slog.Handler { return c }

func (c *messageCounter) Handle(ctx context.Context, record slog.Record) error {
	if strings.HasPrefix(record.Message, c.prefix) {
		c.count.Add(1)
	}
	return c.Handler.Handle(ctx, record)
}

func TestLogExpiry_KeepsTheFallbackAndRemovesCorruptSnapshots(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, expiring)
		c.register("kept")
		first := newErasure(c)
		first.await("n1", first.at.Add(testLogMaxAge), func() {})
		second := newErasure(c)
		store := c.leader().config.Storage.snapshots
		c.stop("n1")
		truncate(t, filepath.Join(store.Path(store.Newest()), "meta.json"))
		c.start("n1", c.peers)
		second.await("n1", second.at.Add(testLogMaxAge), func() {})

		c.stop("n1")
		spoil(t, filepath.Join(store.Path(store.Newest()), "state.bin"))
		c.start("n1", c.peers)
		if c.leader().replica.machine.Process("kept") == nil {
			t.Error("a process is missing after the fallback to the previous snapshot")
		}
	})
}

func TestLogExpiry_CatchesUpAfterADiskIsRepaired(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, expiring)
		e, store := newErasure(c), c.leader().config.Storage.snapshots
		before := store.Newest()
		dir := filepath.Dir(store.Path(before))
		if err := errors.Join(os.Rename(dir, dir+".broken"), os.WriteFile(dir, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * testLogMaxAge)
		if err := errors.Join(os.Remove(dir), os.Rename(dir+".broken", dir)); err != nil {
			t.Fatal(err)
		}
		c.eventually("a round succeeds", func() bool { return store.Newest() != before })
		e.await("n1", time.Now().Add(testLogMaxAge/8), func() {})
	})
}

func TestLogExpiry_OnlyReportsDirectoriesThatWereSetAside(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, expiring)
		if hasNotice(t, c.leader(), "erasure", "") {
			t.Error("a new node has a notice")
		}
		if err := os.Mkdir(filepath.Join(c.dir, "n1", keptDirPrefix+"1"), 0o750); err != nil {
			t.Fatal(err)
		}
		e := newErasure(c)
		e.await("n1", e.at.Add(testLogMaxAge), func() {})
		if !hasNotice(t, c.leader(), "erasure", "before-N") {
			t.Error("the directory is gone, or has no notice")
		}
	})
}

func hasNotice(t *testing.T, n *Node, check, text string) bool {
	t.Helper()
	status, err := n.ClusterStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(status.Findings, func(f registry.Finding) bool {
		return f.Severity == registry.SeverityNotice && f.Check == check && strings.Contains(f.Text, text)
	})
}
