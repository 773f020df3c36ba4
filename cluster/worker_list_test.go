package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// The method is optional, so nothing else would notice a change of its signature.
var _ workerLister = (*transport.Peers)(nil)

func (p testPeers) ListWorkers(ctx context.Context, id string, query registry.WorkerQuery) (registry.WorkerList, error) {
	if n := p.c.node(id); n != nil {
		return n.ListWorkers(registry.WithReadLevel(ctx, registry.Stale), query)
	}
	return registry.WorkerList{}, errUnreachable
}

// workerScene is a cluster whose clock the test advances.
type workerScene struct {
	*testCluster
	clock *fakeClock
	n     *Node
}

func newWorkerScene(t *testing.T, nodes int, kinds ...string) *workerScene {
	s := &workerScene{clock: &fakeClock{wall: SystemClock().WallMs()}}
	s.testCluster = newTestCluster(t, nodes, func(c *Config) { c.Clock = s.clock })
	s.n = s.leader()
	for i, kind := range kinds {
		s.check(s.n.RegisterProcess(t.Context(), registry.ProcessRegistration{
			ID: fmt.Sprint("job-", i), Identity: registry.ProcessIdentity{Kind: kind}, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
		}))
	}
	return s
}

func (s *workerScene) check(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *workerScene) passWindow() { s.clock.add(workerWindowMs, workerWindowMs) }

func workerClaim(name string, kinds ...string) registry.ClaimNextRequest {
	return registry.ClaimNextRequest{Owner: registry.LeaseOwnerIdentity{OwnerID: name, IncarnationID: "1"}, TTLMs: 3_600_000, Limit: 1, Kinds: kinds}
}

// summary has the form "NAME[KINDS]RUNNING ... !UNSERVED", with a final "?" if incomplete.
func (s *workerScene) summary(ctx context.Context, query registry.WorkerQuery) string {
	s.t.Helper()
	list, err := s.n.ListWorkers(ctx, query)
	s.check(nil, err)
	var parts []string
	for _, w := range list.Workers {
		parts = append(parts, fmt.Sprint(w.Name, w.Kinds, w.Running))
	}
	for _, c := range list.Unserved {
		parts = append(parts, "!"+c.Kind)
	}
	if !list.Complete {
		parts = append(parts, "?")
	}
	return strings.ReplaceAll(strings.Join(parts, " "), "] ", "]")
}

func (s *workerScene) expect(when, want string) {
	s.t.Helper()
	if got := s.summary(s.t.Context(), registry.WorkerQuery{}); got != want {
		s.t.Fatalf("%s: got %q, want %q", when, got, want)
	}
}

func TestListWorkers_KeepsPollingAndRunningWorkers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 1, "email", "emial", "sms", "lock"), t.Context()
		s.check(s.n.ClaimProcessLease(ctx, "job-3", workerClaim("locker").Owner, 3_600_000))
		s.expect("at the start", "?")

		claims, err := s.n.ClaimNext(ctx, workerClaim("busy", "sms", "email"))
		s.check(s.n.ClaimNext(ctx, workerClaim("gone", "fax")))
		s.check(nil, err)
		polling, stop := context.WithCancel(ctx)
		var polls sync.WaitGroup
		defer polls.Wait()
		defer stop()
		polls.Go(func() {
			request := workerClaim("idle", "fax")
			request.WaitMs = registry.MaxClaimWaitMs
			s.n.ClaimNext(polling, request)
		})
		s.eventually("all three are listed", func() bool {
			return s.summary(ctx, registry.WorkerQuery{}) == "busy[email sms]1 gone[fax]0 idle[fax]0 ?"
		})
		s.passWindow()
		s.expect("after a silence", "busy[email sms]1 idle[fax]0 !emial")
		list, err := s.n.ListWorkers(ctx, registry.WorkerQuery{})
		s.check(nil, err)
		if busy, idle := *list.Workers[0].LastPollMs, *list.Workers[1].LastPollMs; busy != workerWindowMs || idle != 0 {
			t.Errorf("the busy worker polled %d ms ago, and the idle one %d ms ago", busy, idle)
		}

		restricted := registry.WithOptions(ctx, registry.CallOptions{Caller: &registry.Caller{Name: "t", Role: registry.RoleApp, Kinds: []string{"sms"}}})
		if got := s.summary(restricted, registry.WorkerQuery{}); got != "busy[sms]0" {
			t.Errorf("a token for one kind sees %q", got)
		}
		if err := s.n.ReportWorker(restricted, registry.WorkerReport{Owner: workerClaim("other").Owner, Kinds: []string{"emial"}}); registry.CodeOf(err) != registry.CodePermissionDenied {
			t.Errorf("a report for a kind that the token lacks: %v", err)
		}
		if got := s.summary(ctx, registry.WorkerQuery{Kind: "fax"}); got != "idle[fax]0" {
			t.Errorf("the workers of one kind: %q", got)
		}
		if got := s.summary(ctx, registry.WorkerQuery{Limit: 1}); got != "busy[email sms]1 !emial" {
			t.Errorf("a limit must not make kinds unserved: %q", got)
		}

		lease := claims[0].Lease
		s.check(s.n.RenewProcessLease(ctx, lease, 3_600_000))
		s.check(nil, s.n.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}, registry.Parking{Until: registry.Moment{AfterMs: 3_600_000}}))
		s.expect("between a long job and the next claim", "busy[email sms]0 idle[fax]0 !emial")
		s.passWindow()
		s.expect("after the worker has left", "idle[fax]0 !email !emial !sms")
		s.check(nil, s.n.ReportWorker(ctx, registry.WorkerReport{Owner: workerClaim("any").Owner}))
		s.expect("with a worker for all kinds", "any[]0 idle[fax]0")
	})
}

func TestListWorkers_NewLeaderReportsNoUnservedKind(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 3, "email", "emial", "sms"), t.Context()
		findings := func(n *Node) (texts []string) {
			status, err := n.ClusterStatus(ctx)
			s.check(nil, err)
			for _, f := range status.Findings {
				if f.Check == "workers" {
					texts = append(texts, f.Text)
				}
			}
			return texts
		}
		claim := workerClaim("busy", "email", "sms")
		s.check(s.n.ClaimNext(ctx, claim))
		s.passWindow()
		for _, n := range append(s.others(s.n), s.n) {
			if got := findings(n); !slices.Equal(got, []string{`no worker has asked for the kind "emial" (1 ready)`}) {
				t.Errorf("the findings of %s: %q", n.config.ID, got)
			}
		}

		s.stop(s.n.config.ID)
		s.n = s.leader()
		s.expect("after the election", "busy[email]1 ?")
		s.passWindow()
		s.expect("while the busy worker's other kinds are unknown", "busy[email]1 ?")
		if got := findings(s.n); got != nil {
			t.Errorf("findings from an incomplete list: %q", got)
		}
		s.check(nil, s.n.ReportWorker(ctx, registry.WorkerReport{Owner: claim.Owner, Kinds: claim.Kinds}))
		s.expect("after its report", "busy[email sms]1 !emial")
	})
}

func TestWorkerTable_IsBounded(t *testing.T) {
	for name, kinds := range map[string][]string{"by count": nil, "by size": {strings.Repeat("k", registry.MaxStringBytes)}} {
		t.Run(name, func(t *testing.T) {
			var table workerTable
			table.reset(0)
			add := func(i int, nowMs uint64) bool {
				return table.contact(workerID{name: fmt.Sprint(i)}, kinds, nowMs, func(*poller) {}) != nil
			}
			for i := range maxWorkers + 1 {
				add(i, workerWindowMs)
			}
			live, complete := table.read(workerWindowMs, nil)
			if len(live) > maxWorkers || len(live)*textBytes(kinds) > maxWorkerBytes || complete {
				t.Errorf("%d workers, complete %v", len(live), complete)
			}
			if !add(-1, 2*workerWindowMs) || len(table.pollers) != 1 {
				t.Errorf("silent workers were not evicted: %d remain", len(table.pollers))
			}
		})
	}
}

func TestClusterStatus_ReportsAnAtMostOnceJobWithAnExpiredLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 1, "email"), t.Context()
		advice := func() (texts []string) {
			s.check(s.n.RegisterProcess(ctx, registry.ProcessRegistration{ // a write advances the lease time
				ID: fmt.Sprint("tick-", s.clock.WallMs()), Identity: registry.ProcessIdentity{Kind: "tick"},
				Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.ExternallyOwned,
			}))
			status, err := s.n.ClusterStatus(ctx)
			s.check(nil, err)
			for _, f := range status.Findings {
				if f.Check == "once" {
					texts = append(texts, f.Advice)
				}
			}
			return texts
		}
		s.check(s.n.RegisterProcess(ctx, registry.ProcessRegistration{
			ID: "pay", Identity: registry.ProcessIdentity{Kind: "email"}, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.OwnerBound,
		}))
		claim := workerClaim("w", "email")
		claim.Limit, claim.TTLMs = 2, 1000
		s.check(s.n.ClaimNext(ctx, claim))
		s.check(s.n.RecordFirstStarted(ctx, "pay", registry.ProcessStarted{Owner: claim.Owner, StartedAtMs: 1}, nil))
		if got := advice(); got != nil {
			t.Errorf("with a live lease, the advice is %q", got)
		}

		s.clock.add(1500, 1500)
		if got := advice(); len(got) != 1 || !strings.HasSuffix(got[0], "holdfast job cancel --force pay") {
			t.Errorf("with an expired lease, the advice is %q", got)
		}

		s.check(s.n.CompleteProcess(ctx, "pay", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, nil))
		if got := advice(); got != nil {
			t.Errorf("after the cancellation, the advice is %q", got)
		}
	})
}
