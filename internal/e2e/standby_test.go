//go:build unix && slow

package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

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

// TestStandby_VotersAreKilled follows docs/operations/standby.md under load. Run it with -v to see the loss.
func TestStandby_VotersAreKilled(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	r := newRegions(t)
	r.loseMainRegion(func() {
		for _, voter := range r.voters {
			noError(t, voter.Kill())
		}
	})
	r.recoverFromStandby()
	r.growAndResume()
	nodetest.Eventually(t, "the client that was given the standby's address is rejected there", func() error {
		return r.stray.require(func(a *application) bool { return a.rejected })
	})
	r.check()
}

// TestStandby_VotersAreCutOffAndReturn skips the guide's first step, as an operator must who cannot reach the
// main region. Its cluster keeps serving its own clients.
func TestStandby_VotersAreCutOffAndReturn(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	r := newRegions(t)
	r.loseMainRegion(func() {})
	oldOperator := r.operator(r.voters...)
	if text := oldOperator.must("cluster", "status", "--verify"); !strings.Contains(text, "standby is unreachable") {
		t.Errorf("the status does not report the standby:\n%s", text)
	}
	// The proxy cannot tell the operator in the standby's region from the clients in the main one.
	r.setLinks(faultnet.Clients, faultnet.Rule{Cut: true})
	r.recoverFromStandby()
	r.setLinks(faultnet.Clients, faultnet.Rule{})
	r.growAndResume()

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
	r.old = startApplication(t, "old", 4, r.cluster, r.voters...)
	r.old.awaitProgress(t)

	r.standby, err = r.cluster.Join()
	noError(t, err)
	r.setLinks(r.standby.ID, betweenRegions)
	operator := r.operator(r.voters...)
	add := []string{"cluster", "add", "--id", r.standby.ID, "--addr", r.standby.Addr}
	r.insist(operator, append(add, "--standby")...)
	if _, err := operator.run(add...); err == nil || !strings.Contains(err.Error(), "is a standby") {
		t.Fatalf("adding the standby as a voter: %v", err)
	}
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

// loseMainRegion cuts the standby off after some seconds of load, and then calls destroy.
func (r *regions) loseMainRegion(destroy func()) {
	const sustained, recent = 5 * time.Second, 700 * time.Millisecond
	began := time.Now()
	reader := dialNodes(r.T, r.cluster, []*localcluster.Node{r.standby})
	// A stall of this machine can delay the standby for any time. One that cannot keep up never gets this close.
	nodetest.Eventually(r.T, "the standby keeps up with the load", func() error {
		r.lostAt = time.Now()
		jobs := r.old.acknowledged(r.lostAt.Add(-recent))
		if len(jobs) == 0 || r.lostAt.Sub(began) < sustained || len(r.old.acknowledged(r.lostAt)) == len(jobs) {
			return errors.New("the load has just begun, or has paused")
		}
		_, err := reader.GetProcess(registry.WithReadLevel(r.Context(), registry.Stale), jobs[len(jobs)-1].id)
		return err
	})
	r.setLinks(r.standby.ID, faultnet.Rule{Cut: true})
	for _, voter := range r.voters {
		r.proxy.Reset(faultnet.Link{From: voter.ID, To: r.standby.ID})
	}
	destroy()
}

func (r *regions) recoverFromStandby() {
	operator := r.operator(r.standby)
	noError(r.T, r.standby.Stop())
	operator.must("inspect", "--data-dir", r.standby.DataDir)
	operator.must("recover", "--data-dir", r.standby.DataDir, "--peers", r.standby.ID+"="+r.standby.Addr, "--hold", "--yes")
	noError(r.T, r.standby.Start())
	r.insist(operator, "cluster", "status", "--verify")
}

func (r *regions) growAndResume() {
	operator, nodes := r.operator(r.standby), []*localcluster.Node{r.standby}
	for range 2 {
		node, err := r.cluster.Join()
		noError(r.T, err)
		r.insist(operator, "cluster", "add", "--id", node.ID, "--addr", node.Addr)
		nodes = append(nodes, node)
	}
	operator.must("limit", "resume", "holdfast:hold")
	r.recovered = startApplication(r.T, "new", 1, r.cluster, nodes...)
	r.recovered.awaitProgress(r.T)
}

func (r *regions) check() {
	r.old.stop()
	r.stray.stop()
	r.recovered.stop()
	operator := r.operator(r.standby)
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
	if r.old.rejected || r.recovered.rejected {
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
	for job, err := range work.List(ctx, dialNodes(r.T, r.cluster, []*localcluster.Node{r.standby}), registry.ProcessListFilter{Kind: "old", Status: registry.StatusAny}) {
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
