package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// libraryClaim is the claim of a worker library for the kind "email".
func libraryClaim(name, language string) registry.ClaimNextRequest {
	request := workerClaim(name, "email")
	request.DerivesKeys, request.Start, request.Language = true, true, language
	return request
}

// gets wants the claim to lease this job, or none for "".
func (s *workerScene) gets(request registry.ClaimNextRequest, id string) (lease registry.ProcessLease) {
	s.t.Helper()
	claims, err := s.n.ClaimNext(s.t.Context(), request)
	s.check(nil, err)
	if len(claims) > 0 {
		lease = claims[0].Lease
	}
	if lease.ProcessID != id {
		s.t.Fatalf("%s got the job %q, want %q", request.Owner.OwnerID, lease.ProcessID, id)
	}
	return lease
}

func (s *workerScene) release(lease registry.ProcessLease, retry registry.Retry) {
	s.t.Helper()
	s.check(nil, s.n.ReleaseForRetry(s.t.Context(), registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}, retry))
}

// longPoll returns once the claim is waiting. Its result is the ID of the job that it gets.
func (s *workerScene) longPoll(request registry.ClaimNextRequest) <-chan string {
	request.WaitMs = registry.MaxClaimWaitMs
	got := make(chan string, 1)
	go func() {
		defer close(got)
		if claims, _ := s.n.ClaimNext(s.t.Context(), request); len(claims) > 0 {
			got <- claims[0].Record.ID
		}
	}()
	time.Sleep(10 * time.Millisecond) // simulated time passes only once every goroutine is blocked
	return got
}

var outdatedJournal = registry.Retry{Failure: &registry.RunFailure{Code: rules.FailureJournalOutdated, Message: "m"}, Uncounted: true}

func TestClaimNext_LeavesNewJobsToWorkersWithALanguage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newWorkerScene(t, 1, "email", "email", "email", "email", "email", "email")
		old, current := libraryClaim("old", ""), libraryClaim("new", "go")
		begun := s.gets(old, "job-0")
		s.gets(current, "job-1")
		s.gets(old, "")
		s.release(begun, registry.Retry{})
		s.gets(old, "job-0")

		s.gets(workerClaim("bare", "email"), "job-2")
		withWorkflow := libraryClaim("flow", "")
		withWorkflow.Workflows = []registry.WorkflowHandler{{Kind: "email", Language: "python", Version: 1, AlsoPlain: true}}
		s.gets(withWorkflow, "job-3")

		s.passWindow()
		s.check(nil, s.n.ReportWorker(t.Context(), registry.WorkerReport{Owner: current.Owner, Kinds: current.Kinds}))
		s.gets(old, "")
		waiting := s.longPoll(old)
		s.passWindow()
		if id := <-waiting; id != "job-4" {
			t.Errorf("after the new worker has gone, the old one got %q", id)
		}

		s.release(s.gets(current, "job-5"), registry.Retry{Unstarted: true})
		s.gets(libraryClaim("new", ""), "job-5") // rolled back under the same name
	})
}

func TestClaimNext_OutdatedJournalWakesAWorkerWithoutALanguage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newWorkerScene(t, 1, "email")
		lease := s.gets(libraryClaim("new", "go"), "job-0")
		s.longPoll(libraryClaim("first", "go"))
		waiting, began := s.longPoll(libraryClaim("old", "")), time.Now()
		s.release(lease, outdatedJournal)
		if id := <-waiting; id != "job-0" || time.Since(began) >= time.Second {
			t.Errorf("the old worker got %q after %v", id, time.Since(began))
		}
	})
}

func TestClaimNext_LanguageNeedsItsFormat(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := newTestCluster(t, 1, func(c *Config) { c.ReadsFormat = rules.LanguageFormat - 1 }).leader()
		request, began := libraryClaim("new", "go"), time.Now()
		request.WaitMs = registry.MaxClaimWaitMs
		if _, err := n.ClaimNext(t.Context(), request); !errors.Is(err, registry.ErrUnsupported) || time.Since(began) > 10*time.Second {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		if err := n.ReportWorker(t.Context(), registry.WorkerReport{Owner: request.Owner, Kinds: request.Kinds, AwaitsFormat: true}); err != nil {
			t.Fatal(err)
		}
		if _, err := n.ClaimNext(t.Context(), libraryClaim("old", "")); err != nil {
			t.Errorf("the waiting worker disturbs another: %v", err)
		}
		if list, err := n.ListWorkers(t.Context(), registry.WorkerQuery{}); err != nil || !list.Workers[0].AwaitsFormat || list.Workers[1].AwaitsFormat {
			t.Errorf("the list is %+v, %v", list, err)
		}
	})
}

func TestClusterStatus_ReportsJournalsWithoutAWorker(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newWorkerScene(t, 1, "email", "email")
		old, current := libraryClaim("old", ""), libraryClaim("new", "go")
		outdated, marked := s.gets(current, "job-0"), s.gets(current, "job-1")
		s.check(s.n.UpdateProcess(t.Context(), "job-1", registry.ProcessUpdate{EventTypes: []registry.ProcessEventType{{Name: rules.EventStep, PayloadSchema: registry.JSON(`{}`)}}}))
		turns := registry.ProcessEventAppendRequest{EventType: rules.EventStep, Payload: registry.JSON(`{}`), Replay: &registry.Replay{Key: rules.TurnsKey + "1.1"}}
		s.check(s.n.AppendEvent(t.Context(), "job-1", turns, marked.Fence()))
		s.release(outdated, outdatedJournal)
		expect := func(when string, forOld, forNew int) {
			t.Helper()
			if a, b := s.findings("a worker of release 0.7.0"), s.findings(`start a "go" worker`); a != forOld || b != forNew {
				t.Errorf("%s, %d findings ask for an old worker, and %d for a new one", when, a, b)
			}
		}
		expect("while the list is incomplete", 0, 0)
		s.passWindow()
		s.gets(current, "")
		s.release(marked, registry.Retry{})
		expect("with only a new worker", 1, 0)
		if list, _ := s.n.ListWorkers(t.Context(), registry.WorkerQuery{}); list.Workers[0].Language != "go" {
			t.Errorf("the worker is %+v", list.Workers[0])
		}

		s.passWindow()
		s.release(s.gets(old, "job-0"), registry.Retry{})
		expect("with only an old worker", 0, 1)
	})
}
