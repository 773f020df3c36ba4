package jobapi_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client/liveness"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// local is the liveness of a worker. All such workers have the same ID, as a restarted one may.
type local registry.LeaseOwnerLiveness

func onHost(pid uint32, start string) local {
	return local{Kind: registry.LivenessLocalProcess, HostID: "host", BootID: "boot", PID: pid, ProcessStart: start}
}

func (l local) String() string {
	text, _ := json.Marshal(registry.LeaseOwnerLiveness(l))
	return string(text)
}

func (l local) worker() string {
	return fmt.Sprintf(`"worker": {"id": "w", "kinds": ["job"], "liveness": %s}`, l)
}

func (l local) owner() registry.LeaseOwnerIdentity {
	return registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "i", Liveness: registry.LeaseOwnerLiveness(l)}
}

func (a *api) pollFrom(l local, limit int) reply {
	a.t.Helper()
	return a.call("PollJobs", `{%s, "poll_id": "p%d", "limit": %d, "lease_ms": 600000, "wait_ms": 30000, "repeat": true}`, l.worker(), polls.Add(1), limit)
}

// startAs submits a job, and lets a worker start it.
func (a *api) startAs(l local, id, fields string) attempt {
	a.t.Helper()
	a.submit(id, `, "backoff": {"first_ms": 1}`+fields)
	x := attempt{a, a.pollFrom(l, 1).at("attempts", 0).has(`{"lease": {"job_id": %q}}`, id)}
	x.advance(`"records": []`).has(`{"state": "running"}`)
	return x
}

func (a *api) reclaimAs(l local, dead ...local) reply {
	a.t.Helper()
	texts := make([]string, len(dead))
	for i := range dead {
		texts[i] = dead[i].String()
	}
	return a.call("ReclaimJobs", `{%s, "dead": [%s]}`, l.worker(), strings.Join(texts, ","))
}

func TestReclaimJobs_RecoversOnlyTheDeadHolder(t *testing.T) {
	a := start(t, 3, nil)
	dead, successor, self := onHost(7, "100"), onHost(7, "200"), onHost(8, "300")
	otherHost, otherBoot := dead, dead
	otherHost.HostID, otherBoot.BootID = "host 2", "boot 2"
	orphans := []attempt{a.startAs(dead, "a1", ""), a.startAs(dead, "a2", "")}
	running := []attempt{a.startAs(successor, "b", ""), a.startAs(self, "c", ""), a.startAs(otherHost, "d", ""), a.startAs(otherBoot, "e", "")}
	a.submit("opaque", "")
	running = append(running, a.poll())
	locker := onHost(9, "400")
	lock, err := a.registry.AcquireLock(t.Context(), registry.LockRequest{Name: "lock", Owner: locker.owner(), TTLMs: 600_000, Register: true})
	check(t, err)

	a.reclaimAs(self).has(`{"holders": [%s, %s], "reclaimed": 0}`, dead, successor)
	a.call("ReclaimJobs", `{%s, "dead": [%s]}`, worker, dead).has(`{"holders": [], "reclaimed": 0}`)
	a.reclaimAs(self, dead, self, otherHost, otherBoot, locker).has(`{"holders": [%s], "reclaimed": 2}`, successor)
	a.reclaimAs(self, dead).has(`{"holders": [%s], "reclaimed": 0}`, successor)

	for _, x := range running {
		x.heartbeat(0).has(`{"state": "running"}`)
	}
	_, err = a.registry.RenewProcessLease(t.Context(), *lock.Acquired, 600_000)
	check(t, err)
	for _, x := range orphans {
		x.heartbeat(0).has(`{"state": "lost"}`)
		a.pollFrom(self, 1).has(`{"attempts": [{"attempt": 2}]}`)
	}
	if runs := a.record("a1").Runs; runs.Failures != 1 || runs.LastFailure.Code != registry.FailureHolderDied {
		t.Errorf("the job has %d failures, and the last is %+v", runs.Failures, runs.LastFailure)
	}
}

func TestReclaimJobs_AbandonsAsASweepDoes(t *testing.T) {
	a := start(t, 1, nil)
	dead, self := onHost(7, "100"), onHost(8, "300")
	a.startAs(dead, "started", `, "once": true`)
	a.startAs(dead, "expired", `, "once": true`).heartbeat(1)
	a.startAs(dead, "requested", "")
	_, err := a.registry.RequestProcessAbandon(t.Context(), "requested", registry.AbandonRequest{RequestedBy: "test"}, nil)
	check(t, err)
	a.submit("unstarted", `, "once": true, "backoff": {"first_ms": 1}`)
	a.pollFrom(dead, 1)
	nodetest.Eventually(t, "the lease expires", func() error {
		if a.record("expired").Runs.LastFailure == nil {
			return errors.New("it is live")
		}
		return nil
	})

	a.reclaimAs(self, dead).has(`{"holders": [], "reclaimed": 4}`)
	for id, writer := range map[string]registry.AbandonWriter{
		"started": registry.WriterSweep, "expired": registry.WriterSweep, "requested": registry.WriterReconciledRequest,
	} {
		a.get(id).has(`{"state": "abandoned"}`)
		evidence := a.record(id).Status.AwaitOutput.Evidence
		if evidence.Writer != writer || local(evidence.Owner.Liveness) != dead {
			t.Errorf("%s was abandoned by %s, with the owner %+v", id, evidence.Writer, evidence.Owner)
		}
	}
	a.pollFrom(self, 1).has(`{"attempts": [{"lease": {"job_id": "unstarted"}, "confirm_start": true}]}`)
}

func TestReclaimJobs_CountsLostLeases(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "backoff": {"first_ms": 1}`)
	for pid := range uint32(2) {
		a.pollFrom(onHost(pid+1, "100"), 1).has(`{"attempts": [{}]}`)
		a.reclaimAs(onHost(9, "100"), onHost(pid+1, "100")).has(`{"reclaimed": 1}`)
	}
	a.pollFrom(onHost(9, "100"), 1).has(`{"attempts": [{"attempt": 3}]}`)
	check(t, a.nodes.Nodes[0].Read(t.Context(), func(v fsm.View) {
		if !v.RunsSuspect(onHost(9, "100").owner(), nil) {
			t.Error("a job that has lost two leases is no suspect")
		}
	}))
}

func TestReclaimJobs_ListsADeadHolderUntilAllItsJobsAreRecovered(t *testing.T) {
	a := start(t, 1, nil)
	dead, self := onHost(7, "100"), onHost(8, "300")
	a.call("SubmitJobs", `{"jobs": [%s{"kind": "job"}]}`, strings.Repeat(`{"kind": "job"},`, rules.MaxLeases-1))
	a.submit("last", "")
	for range rules.MaxLeases/registry.MaxClaims + 1 {
		a.pollFrom(dead, registry.MaxClaims)
	}
	a.reclaimAs(self, dead).has(`{"holders": [%s], "reclaimed": %d}`, dead, rules.MaxLeases)
	a.reclaimAs(self, dead).has(`{"holders": [], "reclaimed": 1}`)
}

func TestReclaimJobs_RejectsInvalidRequests(t *testing.T) {
	a := start(t, 1, nil)
	self, noBoot := onHost(8, "300"), onHost(7, "100")
	noBoot.BootID = ""
	a.call("ReclaimJobs", `{}`).has(`{"code": "InvalidArgument"}`)
	a.reclaimAs(noBoot).has(`{"code": "InvalidArgument", "field": "worker.liveness"}`)
	a.pollFrom(noBoot, 1).has(`{"code": "InvalidArgument", "field": "worker.liveness"}`)
	a.reclaimAs(self, self, noBoot).has(`{"code": "InvalidArgument", "field": "dead[1]"}`)
	a.reclaimAs(self, slices.Repeat([]local{self}, rules.MaxHolders)...).has(`{"reclaimed": 0}`)
	a.reclaimAs(self, slices.Repeat([]local{self}, rules.MaxHolders+1)...).has(`{"code": "TooLarge"}`)
}

func TestReclaimJobs_SeesOnlyTheCallersLeasesOfItsKinds(t *testing.T) {
	a, operator, _ := startWithTLS(t)
	useToken := func(name, kind string) {
		var err error
		a.token, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: name, Role: registry.RoleApp, Kinds: []string{kind}, TTLMs: 3_600_000})
		check(t, err)
	}
	dead, self := onHost(7, "100"), onHost(8, "300")
	useToken("first", "job")
	a.startAs(dead, "j", "")
	own := a.token

	useToken("second", "job")
	a.reclaimAs(self).has(`{"holders": [], "reclaimed": 0}`)
	a.reclaimAs(self, dead).has(`{"holders": [], "reclaimed": 0}`)
	useToken("first", "other")
	a.reclaimAs(self).has(`{"holders": [], "reclaimed": 0}`)
	a.reclaimAs(self, dead).has(`{"holders": [], "reclaimed": 0}`)
	a.token = own
	a.reclaimAs(self, dead).has(`{"reclaimed": 1}`)
}

func TestLiveness_WorkerIsListedOnce(t *testing.T) {
	a := start(t, 1, nil)
	self := onHost(8, "300")
	x := a.startAs(self, "j", "")
	a.call("HeartbeatJobs", `{%s, "leases": [%s], "lease_ms": 600000}`, self.worker(), x.at("lease"))
	list, err := a.registry.ListWorkers(t.Context(), registry.WorkerQuery{})
	check(t, err)
	if len(list.Workers) != 1 || list.Workers[0].PID != 8 || list.Workers[0].Running != 1 {
		t.Errorf("the workers are %+v", list.Workers)
	}
}

func TestLiveness_GoWorkerRecoversTheJob(t *testing.T) {
	predecessor := local(liveness.Self())
	if predecessor.Kind != registry.LivenessLocalProcess {
		prereqtest.Missing(t, "this system has no proof of death")
	}
	predecessor.ProcessStart = "0"
	a := start(t, 1, nil)
	a.startAs(predecessor, "j", "")

	w := work.NewWorker(a.registry, work.WithLogger(slog.New(slog.DiscardHandler)), work.WithSweepInterval(100*time.Millisecond))
	work.Handle(w, "job", func(context.Context, *work.Run, any) (string, error) { return "recovered", nil })
	var working sync.WaitGroup
	working.Go(func() { _ = w.Run(t.Context()) })
	t.Cleanup(working.Wait)
	a.call("AwaitJob", `{"job_id": "j", "wait_ms": 30000}`).has(`{"result": "recovered", "failures": 1}`)
}
