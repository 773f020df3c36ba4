//go:build linux && slow

package scenarios

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

var upgradePause = flag.Duration("upgrade.pause", 0, "let TestReleasedProgram_UpgradeUnderLoad keep the load on for this long after each restart")

// TestReleasedProgram_UpgradeUnderLoad follows docs/operations/upgrades.md from the newest release,
// while that release's workers and lock holders keep running.
func TestReleasedProgram_UpgradeUnderLoad(t *testing.T) {
	old := release.Newest()
	releasetest.SkipUnlessSelected(t, old)
	source := releasetest.Checkout(t, old)
	oldBinary := filepath.Join(t.TempDir(), "holdfast")
	build(t, source, "go", "build", "-o", oldBinary, "./cmd/holdfast")
	newBinary := holdfastBinary(t)
	oldHolder := buildCountingHolder(t, source)
	newHolder := buildCountingHolder(t, ".")
	oldWorkers := buildReleasedWorkers(t, old, source)

	u := startUpgrade(t, oldBinary)
	u.released = oldWorkers
	for _, language := range languageNames() {
		u.startJobs(released(old, language))
	}
	u.startContender("old-go-1", oldHolder)
	u.startContender("old-go-2", oldHolder)
	u.startLeaseHold(oldBinary)
	u.awaitProgress("the start")

	holdFormat := fmt.Sprint("--hold-format=", old.Format)
	u.restartNodes("upgrade", old.Format, newBinary, holdFormat)
	for _, language := range languageNames() {
		u.startJobs(language)
	}
	u.startContender("new-go", newHolder)
	u.awaitProgress("the start of today's clients")

	u.restartNodes("rollback", old.Format, oldBinary, holdFormat)
	u.restartNodes("second upgrade", old.Format, newBinary, holdFormat)
	u.restartNodes("finalization", fsm.NewestFormat, newBinary)

	u.finishJobs()
	u.finishLocks()
	u.verifyReplicas()
}

func buildCountingHolder(t *testing.T, source string) string {
	file, err := filepath.Abs("testdata/counting_holder.go")
	check(t, err)
	binary := filepath.Join(t.TempDir(), "holder")
	build(t, source, "go", "build", "-o", binary, file)
	return binary
}

// upgrade is a cluster under load.
type upgrade struct {
	*deployment
	loads      []*jobLoad
	store      *counterStore
	contenders map[string]*clientProcess
	// leaseHold holds one lock from the start to the end.
	leaseHold *clientProcess
}

func startUpgrade(t *testing.T, binary string) *upgrade {
	w := startWorld(t, localcluster.Options{Binary: binary, Dir: t.TempDir()})
	u := &upgrade{
		deployment: &deployment{world: w, t: t, hosts: hosts(t.TempDir()), scheme: "http://"},
		store:      startCounterStore(t),
		contenders: make(map[string]*clientProcess),
	}
	u.useAddresses(w.cluster.Addrs(), nil)
	return u
}

// restartNodes is a rolling restart, which takes the leader last.
func (u *upgrade) restartNodes(phase string, format uint32, binary string, flags ...string) {
	t := u.t
	leader, err := u.cluster.Leader(t.Context())
	check(t, err)
	nodes := u.cluster.Nodes()
	for _, n := range slices.Concat(nodes[leader+1:], nodes[:leader+1]) {
		u.takeSnapshot(n)
		for _, load := range u.loads {
			load.suspendOne()
		}
		check(t, n.Stop())
		n.Use(binary, flags...)
		began := time.Now()
		check(t, n.Start())
		if err := n.AwaitReady(t.Context()); err != nil {
			log, _ := os.ReadFile(n.LogPath()) // only adds to the error
			t.Fatalf("the %s has failed: %v\n%s", phase, err, log)
		}
		t.Logf("%s: %s was ready after %v", phase, n.ID, time.Since(began).Round(time.Millisecond))
		time.Sleep(*upgradePause)
		u.awaitProgress(fmt.Sprintf("the %s of %s", phase, n.ID))
	}
	u.awaitFormat(format)
	u.verifyReplicas()
	u.awaitProgress("the " + phase)
}

// takeSnapshot makes the next binary open a snapshot of this one, besides its log. It also keeps the
// restart short: a node would otherwise replay all jobs since the start, on cores that the load fills.
func (u *upgrade) takeSnapshot(n *localcluster.Node) {
	c, err := client.Dial([]string{n.Addr})
	check(u.t, err)
	defer c.Close()
	check(u.t, c.TakeSnapshot(u.t.Context()))
}

func (u *upgrade) awaitFormat(format uint32) {
	nodetest.Eventually(u.t, fmt.Sprint("all nodes have format ", format), func() error {
		status, err := u.client.ClusterStatus(u.t.Context())
		if err != nil {
			return err
		}
		for _, m := range status.Members {
			if m.Format != format {
				return fmt.Errorf("%s has format %d", m.ID, m.Format)
			}
		}
		return nil
	})
}

func (u *upgrade) verifyReplicas() {
	report, err := u.client.VerifyState(u.t.Context())
	check(u.t, err)
	if !report.Agree {
		u.t.Fatalf("the replicas differ: %+v", report)
	}
}

// awaitProgress waits until every worker has finished more jobs, and every contender has had the lock.
// It waits for two turns of each, because the first may have begun before the event.
func (u *upgrade) awaitProgress(event string) {
	for _, load := range u.loads {
		load.awaitProgress(event)
	}
	if u.leaseHold.hasExited() {
		u.t.Fatalf("lease hold has exited after %s: %v", event, u.leaseHold.exitErr)
	}
	before := u.store.state()
	nodetest.Eventually(u.t, "every contender has held the lock after "+event, func() error {
		now := u.store.state()
		for name, p := range u.contenders {
			if p.hasExited() {
				u.t.Fatalf("%s has exited after %s: %v", name, event, p.exitErr)
			}
			if now.accepted[name] < before.accepted[name]+2 {
				return fmt.Errorf("%s has not", name)
			}
		}
		return nil
	})
}

func (u *upgrade) startContender(name, binary string) {
	u.contenders[name] = u.startProcess([]string{binary, u.store.url + "/" + name}, "SCENARIO_CALL=")
}

// startLeaseHold holds a lock until the standard input is closed. The short TTL makes renewals frequent.
func (u *upgrade) startLeaseHold(binary string) {
	command := []string{binary, "lease", "hold", "locks/leader", "--register", "--ttl", "15s", "--", "sh", "-c", "echo ok; cat"}
	u.leaseHold = u.startProcess(command, "SCENARIO_CALL=")
	_, err := u.leaseHold.awaitReport(u.t.Context(), 1)
	check(u.t, err)
}

func (u *upgrade) finishLocks() {
	t := u.t
	check(t, u.leaseHold.stdin.Close())
	if _, err := u.leaseHold.awaitExit(t.Context()); err != nil {
		t.Errorf("lease hold has not kept its lock: %v", err)
	}
	final := u.store.state()
	accepted := 0
	for _, count := range final.accepted {
		accepted += count
	}
	if final.value != accepted || len(final.rejected) > 0 {
		t.Errorf("the counter is %d after %d accepted increments; rejected: %v", final.value, accepted, final.rejected)
	}
	t.Logf("%d turns at the lock: %v", accepted, final.accepted)
}
