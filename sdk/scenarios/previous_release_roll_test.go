//go:build linux && slow

package scenarios

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

// TestPreviousRelease_Roll follows docs/operations/upgrades.md from the previous release and back, while
// that release's workers and lock holders keep running beside today's.
func TestPreviousRelease_Roll(t *testing.T) {
	previous := release.Newest()
	oldSource := releasedSource(t, previous)
	oldBinary, err := gobuild.Release(t.Context(), previous, t.TempDir())
	check(t, err)
	newBinary := holdfastBinary(t)
	newSource := todaysSource(t)

	// The builds come first, so that they do not compete with the load.
	var workloads []workload
	holders := make(map[string]workerCommand)
	for _, language := range languageNames() {
		workloads = append(workloads, buildWorkloads(t, language, oldSource, newSource)...)
		holders["old-"+language] = oldSource.application(t, language, "counting_holder")
		holders["new-"+language] = newSource.application(t, language, "counting_holder")
	}

	u := startUpgrade(t, oldBinary)
	for _, w := range workloads {
		u.startJobs(w)
	}
	for name, command := range holders {
		u.startContender(name, command)
	}
	u.awaitProgress("the start")

	holdFormat := fmt.Sprint("--hold-format=", previous.Format)
	u.restartNodes("upgrade", previous.Format, newBinary, holdFormat)
	u.restartNodes("rollback", previous.Format, oldBinary, holdFormat)
	u.restartNodes("second upgrade", previous.Format, newBinary, holdFormat)
	u.restartNodes("finalization", fsm.NewestFormat, newBinary)

	u.finishLocks()
	u.finishJobs()
	for _, load := range u.loads {
		if load.kind == "old-go" {
			u.separateJournals(load.worker, load.successor)
		}
	}
	u.verifyReplicas()
}

// upgrade is a cluster under load.
type upgrade struct {
	*deployment
	loads      []*jobLoad
	store      *counterStore
	contenders map[string]*worker
	// leaseHold holds one lock from the start to the end.
	leaseHold *clientProcess
}

func startUpgrade(t *testing.T, binary string) *upgrade {
	w := startWorld(t, localcluster.Options{Binary: binary, Dir: t.TempDir()})
	u := &upgrade{
		deployment: &deployment{world: w, t: t, hosts: hosts(t.TempDir()), scheme: "http://"},
		store:      startCounterStore(t),
		contenders: make(map[string]*worker),
	}
	u.useAddresses(w.cluster.Addrs(), nil)
	u.startLeaseHold(binary)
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
		check(t, n.Start())
		if err := n.AwaitReady(t.Context()); err != nil {
			log, _ := os.ReadFile(n.LogPath()) // only adds to the error
			t.Fatalf("the %s has failed: %v\n%s", phase, err, log)
		}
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
			select {
			case <-p.exited:
				u.t.Fatalf("%s has exited after %s: %v", name, event, p.ProcessState)
			default:
			}
			if now.accepted[name] < before.accepted[name]+2 {
				return fmt.Errorf("%s has not", name)
			}
		}
		return nil
	})
}

func (u *upgrade) startContender(name string, command workerCommand) {
	u.contenders[name] = u.startWorker(u.t, command, name, "SCENARIO_URL="+u.store.url+"/"+name)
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
	for _, p := range u.contenders {
		p.kill()
	}
	// A write is rejected if a rival has got the lock too early, or if the tokens have not grown.
	if rejected := u.store.state().rejected; len(rejected) > 0 {
		t.Errorf("the store has rejected writes: %v", rejected)
	}
	u.store.checkExact()
}
