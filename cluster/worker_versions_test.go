package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// claimEmail claims as a worker whose handler has a version, and whose library does not derive keys.
func (s *workerScene) claimEmail(name string, version uint32) []registry.ClaimedProcess {
	request := workerClaim(name, "email")
	request.HandlerVersions = []registry.HandlerVersion{{Kind: "email", Version: version}}
	claims, err := s.n.ClaimNext(s.t.Context(), request)
	if err != nil {
		s.t.Fatal(err)
	}
	return claims
}

// expectVersions wants each version as "KIND@VERSION:JOBS/WORKERS", with "!" if it needs a newer worker.
func (s *workerScene) expectVersions(ctx context.Context, when, want string) registry.WorkerList {
	s.t.Helper()
	list, err := s.n.ListWorkers(ctx, registry.WorkerQuery{})
	s.check(nil, err)
	var parts []string
	for _, c := range list.HandlerVersions {
		part := fmt.Sprintf("%s@%s%d:%d/%d", c.Kind, c.Workflow, c.Version, c.Unfinished, c.Workers)
		if c.NeedsNewerWorker {
			part += "!"
		}
		parts = append(parts, part)
	}
	if got := strings.Join(parts, " "); got != want {
		s.t.Fatalf("%s: got %q, want %q", when, got, want)
	}
	return list
}

func (s *workerScene) findings(text string) (count int) {
	status, err := s.n.ClusterStatus(s.t.Context())
	s.check(nil, err)
	for _, f := range status.Findings {
		if strings.Contains(fmt.Sprint(f), text) {
			count++
		}
	}
	return count
}

func TestListWorkers_ReportsOutdatedWorkers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 1, "email", "email", "sms"), t.Context()
		const command = "holdfast job list --handler-version 2 --kind email"
		ready, suspended := s.claimEmail("new", 2)[0].Lease, s.claimEmail("new", 2)[0].Lease
		s.check(s.n.ClaimNext(ctx, workerClaim("plain", "sms")))
		s.expectVersions(ctx, "while the jobs run", "email@2:2/1")
		s.check(nil, s.n.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: suspended.ProcessID, LeaseToken: suspended.LeaseToken}, registry.Parking{Until: registry.Moment{AfterMs: 3_600_000}}))
		s.check(nil, s.n.ReleaseForRetry(ctx, registry.ProcessLeaseCompletion{ProcessID: ready.ProcessID, LeaseToken: ready.LeaseToken}, registry.Retry{NotBefore: registry.Moment{AfterMs: 3_600_000}}))
		s.passWindow()
		s.expectVersions(ctx, "without any worker", "email@2:2/0")

		s.claimEmail("rolled back", 1)
		s.expectVersions(ctx, "after a rollback", "email@1:0/1 email@2:2/0!")
		if s.findings(command) != 1 {
			t.Error("the suspended and the delayed job are not reported")
		}
		s.check(s.n.UpdateProcess(ctx, ready.ProcessID, registry.ProcessUpdate{NotBefore: new(registry.Moment)}))
		if count := s.findings(`"email"`); count != 1 {
			t.Errorf("a ready job has %d findings", count)
		}

		s.check(nil, s.n.ReportWorker(ctx, registry.WorkerReport{Owner: workerClaim("busy").Owner, Kinds: []string{"email"}}))
		s.expectVersions(ctx, "with a worker of an unknown version", "email@1:0/1 email@2:2/0")
		if s.findings(command) != 0 {
			t.Error("the jobs are reported although a worker's version is unknown")
		}
	})
}

func TestListWorkers_TellsWorkflowsFromPlainHandlers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 1, "email", "email"), t.Context()
		claims := s.claimEmail("plain", 1)
		request := workerClaim("workflow", "email")
		request.Workflows = []registry.WorkflowHandler{{Kind: "email", Language: "python", Version: 1}}
		more, err := s.n.ClaimNext(ctx, request)
		s.check(nil, err)
		for _, c := range append(claims, more...) {
			completion := registry.ProcessLeaseCompletion{ProcessID: c.Lease.ProcessID, LeaseToken: c.Lease.LeaseToken}
			s.check(nil, s.n.ReleaseForRetry(ctx, completion, registry.Retry{NotBefore: registry.Moment{AfterMs: 3_600_000}}))
		}

		s.passWindow()
		s.claimEmail("plain", 1)
		s.expectVersions(ctx, "without the workflow", "email@1:1/1 email@python1:1/0!")
		if s.findings(`no worker has a "python" workflow`) != 1 {
			t.Error("the workflow is not reported")
		}

		s.passWindow()
		s.check(s.n.ClaimNext(ctx, request))
		list := s.expectVersions(ctx, "without the plain handler", "email@1:1/0! email@python1:1/1")
		if s.findings("no worker has a plain handler") != 1 {
			t.Error("the plain job is not reported")
		}
		if got := list.Workers[0].Workflows; !slices.Equal(got, request.Workflows) {
			t.Errorf("the worker has the workflows %v", got)
		}
	})
}

func TestListWorkers_HidesVersionsOfOtherKinds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 1, "email"), t.Context()
		s.claimEmail("w", 2)
		s.check(s.n.ClaimNext(ctx, workerClaim("w", "sms")))
		list := s.expectVersions(ctx, "without a token", "email@2:1/1")
		if got := list.Workers[0].HandlerVersions; !slices.Equal(got, []registry.HandlerVersion{{Kind: "email", Version: 2}}) {
			t.Errorf("the worker has the versions %v", got)
		}
		restricted := registry.WithOptions(ctx, registry.CallOptions{Caller: &registry.Caller{Name: "t", Role: registry.RoleApp, Kinds: []string{"sms"}}})
		list = s.expectVersions(restricted, "with a token for another kind", "")
		if got := list.Workers[0].HandlerVersions; len(got) > 0 {
			t.Errorf("the token sees the versions %v", got)
		}
	})
}

func TestListWorkers_ReportsOutdatedLibraries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newWorkerScene(t, 1, "email"), t.Context()
		parent := s.claimEmail("w", 1)[0].Record
		s.check(s.n.RegisterProcess(ctx, registry.ProcessRegistration{
			ID: "child", Identity: parent.Identity, Input: parent.Input, Disposition: registry.Rerunnable,
			Provenance: registry.Provenance{CausedBy: &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent.ID}}, Parent: &registry.ParentLink{KeyID: "pay"},
		}))
		s.passWindow()
		if s.findings(`no worker of the kind "email" has the client library for some of its jobs (1 ready)`) != 1 {
			t.Error("a child with derived keys is not reported")
		}
	})
}
