//go:build unix && slow

package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// betweenRegions makes a round trip take 160 ms.
var betweenRegions = faultnet.Rule{Delay: 80 * time.Millisecond, Connect: 160 * time.Millisecond}

const (
	// lockDelay is how long a recovered cluster grants no lock, and heldLockTTL is longer.
	lockDelay   = 30 * time.Second
	heldLockTTL = 32 * time.Second
	heldLock    = "locks/held"
)

// TestRecoveryProcedure follows docs/operations/disaster-recovery.md under load, from each source of the data.
// Run it with -v to see the loss.
func TestRecoveryProcedure(t *testing.T) {
	t.Parallel()
	// Each function loses the cluster, and returns the flags for `recover`.
	for source, lose := range map[string]func(r *regions) []string{
		"voter": func(r *regions) []string {
			r.survivor = r.voters[0]
			r.awaitSustainedLoad()
			r.kill(r.voters[1], r.voters[2], r.standby)
			r.stopSurvivor()
			return nil
		},
		"standby": func(r *regions) []string {
			r.cutOffStandby()
			r.kill(r.voters...)
			r.stopSurvivor()
			return nil
		},
		"backup": func(r *regions) []string {
			r.survivor = r.voters[0]
			r.awaitSustainedLoad()
			backup := filepath.Join(r.TempDir(), "state.hfs")
			r.operator(r.voters...).must("backup", "save", backup)
			r.old.awaitProgress(r.T)
			r.kill(r.cluster.Nodes()...)
			noError(r.T, os.RemoveAll(r.survivor.DataDir))
			return []string{"--from-backup", backup}
		},
	} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			paralleltest.Await(t)
			r := newRegions(t)
			flags := lose(r)
			r.old.cancel()
			r.recoverCluster(flags...)
			if r.holder.Err() == nil {
				t.Error("the old holder still trusts the lock that the new cluster has granted")
			}
			r.resumeJobs()
			nodetest.Eventually(t, "the client that has the survivor's address is rejected there", func() error {
				return r.stray.require(func(a *application) bool { return a.rejected })
			})
			r.check()
		})
	}
}

// TestRecoveryProcedure_VotersAreCutOffAndReturn skips the first step, as an operator must who cannot reach the
// main region. Its cluster keeps serving its own clients.
func TestRecoveryProcedure_VotersAreCutOffAndReturn(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	r := newRegions(t)
	r.cutOffStandby()
	r.old.slowDown()
	r.stray.slowDown()
	oldOperator := r.operator(r.voters...)
	if text := oldOperator.must("cluster", "status", "--verify"); !strings.Contains(text, "standby is unreachable") {
		t.Errorf("the status does not report the standby:\n%s", text)
	}
	r.stopSurvivor()
	r.recoverCluster()
	r.resumeJobs()

	r.setLinks(r.standby.ID, betweenRegions)
	nodetest.Eventually(t, "the old cluster reaches the recovered node, and is rejected", func() error {
		status := r.status(oldOperator)
		if m := status.Members[len(r.voters)]; !strings.Contains(m.Error, "cluster") {
			return fmt.Errorf("%+v", m)
		}
		return nil
	})
	r.old.awaitProgress(t)
	r.recovered.awaitProgress(t)
	oldOperator.must("cluster", "status", "--verify")
	r.check()
}

// regions has three voters in the main region, and a standby in another.
type regions struct {
	*testing.T
	proxy   *faultnet.Proxy
	cluster *localcluster.Cluster
	voters  []*localcluster.Node
	standby *localcluster.Node
	// survivor becomes the first node of the new cluster, and members has all its nodes.
	survivor *localcluster.Node
	members  []*localcluster.Node
	// holder is a lock whose application is never stopped.
	holder *client.Lease
	// old knows the voters, and stray was given the standby's address too, against the guide's advice.
	old, stray, recovered *application
	oldID                 string
	lostAt                time.Time
}

// newRegions adds the standby while the applications are running.
func newRegions(t *testing.T) *regions {
	r := &regions{T: t, proxy: faultnet.NewProxy()}
	t.Cleanup(func() { r.proxy.Close() })
	var err error
	r.cluster, err = localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), TLS: true, Front: r.proxy.Front})
	noError(t, err)
	t.Cleanup(func() { r.cluster.Close() })
	noError(t, r.cluster.Start())
	noError(t, r.cluster.AwaitReady(t.Context()))
	awaitFormat(t, r.cluster, fsm.NewestFormat)
	r.voters = r.cluster.Nodes()
	r.holder, err = client.Lock(t.Context(), dialNodes(t, r.cluster, r.voters), heldLock, heldLockTTL)
	noError(t, err)
	t.Cleanup(r.holder.Close)
	r.old = startApplication(t, "old", 2, r.cluster, r.voters...)
	r.old.startWorker("old", "stray")
	r.old.awaitProgress(t)

	r.standby, err = r.cluster.Join()
	noError(t, err)
	r.survivor = r.standby
	r.setLinks(r.standby.ID, betweenRegions)
	operator := r.operator(r.voters...)
	add := []string{"cluster", "add", "--id", r.standby.ID, "--addr", r.standby.Addr}
	r.insist(operator, append(add, "--standby")...)
	nodetest.Eventually(t, "adding the standby as a voter is rejected", func() error {
		if _, err := operator.run(add...); err == nil || !strings.Contains(err.Error(), "is a standby") {
			return fmt.Errorf("the error is %v", err)
		}
		return nil
	})
	if text := operator.must("cluster", "status", "--verify"); !regexp.MustCompile(r.standby.Addr + " +standby").MatchString(text) {
		t.Fatalf("the status does not show the standby:\n%s", text)
	}
	r.oldID = r.status(operator).ClusterID
	r.stray = startApplication(t, "stray", 1, r.cluster, append(slices.Clone(r.voters), r.standby)...)
	r.stray.awaitProgress(t)
	return r
}

// setLinks applies a rule between the old voters and another node, or the clients.
func (r *regions) setLinks(other string, rule faultnet.Rule) {
	for _, voter := range r.voters {
		link := faultnet.Link{From: voter.ID, To: other}
		noError(r.T, errors.Join(r.proxy.Set(link, rule), r.proxy.Set(link.Back(), rule)))
	}
}

func (r *regions) operator(nodes ...*localcluster.Node) commandLine {
	files, err := r.cluster.Certificate("admin", "operator", time.Hour)
	noError(r.T, err)
	return commandLine{r.T, []string{
		"HOLDFAST_ADDRS=" + strings.Join(addrsOf(nodes), ","), "HOLDFAST_TIMEOUT=" + nodetest.Patience.String(),
		"HOLDFAST_TLS_CA=" + files.CA, "HOLDFAST_TLS_CERT=" + files.Cert, "HOLDFAST_TLS_KEY=" + files.Key,
	}}
}

// insist repeats a command, since a node may take long to start on a busy machine.
func (r *regions) insist(operator commandLine, args ...string) {
	r.Helper()
	nodetest.Eventually(r.T, fmt.Sprint(args, " succeeds"), func() error {
		_, err := operator.run(args...)
		return err
	})
}

func (r *regions) status(operator commandLine) (status registry.ClusterStatus) {
	noError(r.T, json.Unmarshal([]byte(operator.must("cluster", "status", "--output", "json")), &status))
	return status
}

// awaitSustainedLoad sets lostAt to a moment after some seconds of load.
func (r *regions) awaitSustainedLoad() {
	const sustained, recent = 5 * time.Second, 700 * time.Millisecond
	began := time.Now()
	reader := dialNodes(r.T, r.cluster, []*localcluster.Node{r.survivor})
	// A stall of this machine can delay the survivor for any time. One that cannot keep up never gets this close.
	nodetest.Eventually(r.T, "the survivor keeps up with the load", func() error {
		r.lostAt = time.Now()
		jobs := r.old.acknowledged(r.lostAt.Add(-recent))
		if len(jobs) == 0 || r.lostAt.Sub(began) < sustained || len(r.old.acknowledged(r.lostAt)) == len(jobs) {
			return errors.New("the load has just begun, or has paused")
		}
		_, err := reader.GetProcess(registry.WithReadLevel(r.Context(), registry.Stale), jobs[len(jobs)-1].id)
		return err
	})
}

func (r *regions) cutOffStandby() {
	r.awaitSustainedLoad()
	r.setLinks(r.standby.ID, faultnet.Rule{Cut: true})
	for _, voter := range r.voters {
		r.proxy.Reset(faultnet.Link{From: voter.ID, To: r.standby.ID})
	}
}

func (r *regions) kill(nodes ...*localcluster.Node) {
	for _, node := range nodes {
		noError(r.T, node.Kill())
	}
}

func (r *regions) stopSurvivor() {
	noError(r.T, r.survivor.Stop())
	r.operator(r.survivor).must("inspect", "--data-dir", r.survivor.DataDir)
}

// recoverCluster returns once the new cluster has three nodes, and has granted its first locks.
func (r *regions) recoverCluster(flags ...string) {
	n, operator := r.survivor, r.operator(r.survivor)
	// The proxy accepts connections even for a node that is gone, which takes --force.
	operator.must(append([]string{"recover", "--data-dir", n.DataDir, "--peers", n.ID + "=" + n.Addr, "--force", "--yes"}, flags...)...)
	started := time.Now()
	noError(r.T, n.Start())
	r.insist(operator, "cluster", "status", "--verify")
	const delayNotice = "no lock is granted until"
	if status := operator.must("cluster", "status"); !strings.Contains(status, delayNotice) && time.Since(started) < lockDelay {
		r.Errorf("the status does not mention the delay of locks:\n%s", status)
	}

	r.members = []*localcluster.Node{n}
	ctx, cancel := context.WithTimeout(r.Context(), heldLockTTL+nodetest.Patience)
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer cancel()
	c := dialNodes(r.T, r.cluster, r.members)
	for name, delay := range map[string]time.Duration{heldLock: heldLockTTL, "locks/unknown": lockDelay} {
		waiters.Go(func() {
			lock, err := client.Lock(ctx, c, name, heldLockTTL)
			if waited := time.Since(started); err != nil || waited < delay {
				r.Errorf("the wait for %s ended after %v, want at least %v: %v", name, waited, delay, err)
			}
			if err == nil {
				lock.Close()
			}
		})
	}
	for range 2 {
		node, err := r.cluster.Join()
		noError(r.T, err)
		r.insist(operator, "cluster", "add", "--id", node.ID, "--addr", node.Addr)
		r.members = append(r.members, node)
	}
	waiters.Wait()
	if status := operator.must("cluster", "status"); strings.Contains(status, delayNotice) {
		r.Errorf("the status still mentions the delay of locks:\n%s", status)
	}
}

// resumeJobs starts the applications, lifts the hold, and waits for the jobs of the old cluster.
func (r *regions) resumeJobs() {
	r.recovered = startApplication(r.T, "new", 1, r.cluster, r.members...)
	r.recovered.startWorker("old", "stray", "new")
	r.recovered.awaitProgress(r.T)
	r.recovered.slowDown()
	if attempts := r.recovered.attempts.Load(); attempts > 0 {
		r.Errorf("%d jobs have run during the hold", attempts)
	}
	r.operator(r.members...).must("limit", "resume", "holdfast:hold")
	nodetest.Eventually(r.T, "the recovered jobs have finished", func() error {
		for job, err := range work.List(r.Context(), r.recovered.client, registry.ProcessListFilter{Kind: "old"}) {
			return errors.Join(err, fmt.Errorf("%s is unfinished", job.ID))
		}
		if r.recovered.attempts.Load() == 0 {
			return errors.New("no job has run")
		}
		return nil
	})
}

func (r *regions) check() {
	r.old.stop()
	r.stray.stop()
	r.recovered.stop()
	operator := r.operator(r.survivor)
	operator.must("cluster", "status", "--verify")
	status := r.status(operator)
	notVoting := func(m registry.MemberStatus) bool { return !m.Voter || m.Standby || m.Error != "" }
	if status.ClusterID == r.oldID || len(status.Members) != 3 || slices.ContainsFunc(status.Members, notVoting) {
		r.Errorf("the recovered cluster has the status %+v", status)
	}
	for a, id := range map[*application]string{r.old: r.oldID, r.stray: r.oldID, r.recovered: status.ClusterID} {
		if !slices.Equal(a.clusters, []string{id}) {
			r.Errorf("the client %q was served by the clusters %q, want only %s", a.name, a.clusters, id)
		}
	}
	if r.old.rejected && r.survivor == r.standby || r.recovered.rejected {
		r.Error("a client has learned an address of the other cluster")
	}
	lastOld, firstNew := slices.Max(slices.Concat(r.old.tokens, r.stray.tokens)), slices.Min(r.recovered.tokens)
	if firstNew <= lastOld {
		r.Errorf("the new cluster has granted the fencing token %d, and the old one %d", firstNew, lastOld)
	}
	r.checkLoss(r.Context())
}

func (r *regions) checkLoss(ctx context.Context) {
	survived := make(map[string]bool)
	for job, err := range work.List(ctx, r.recovered.client, registry.ProcessListFilter{Kind: "old", Status: registry.StatusAny}) {
		noError(r.T, err)
		survived[job.ID] = true
	}
	jobs := r.old.acknowledged(r.lostAt)
	lost := slices.DeleteFunc(slices.Clone(jobs), func(job acknowledgment) bool { return survived[job.id] })
	var span time.Duration
	if len(lost) > 0 {
		span = r.lostAt.Sub(lost[0].at)
	}
	r.Logf("%d of %d acknowledged jobs are lost, those of the last %v", len(lost), len(jobs), span.Round(time.Millisecond))
	if span > time.Second {
		r.Errorf("the lost writes span %v", span)
	}
}
