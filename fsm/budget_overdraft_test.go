package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func tokenAmount(n uint64) []registry.Amount { return []registry.Amount{{Unit: "tokens", Value: n}} }

// budgetRig has a job "root" with a budget of 10 tokens. A worker is running each of its jobs.
type budgetRig struct {
	*rig
	fences map[string]*registry.Fence
}

func newBudgetRig(t *testing.T, format uint32, given registry.Budget) budgetRig {
	r := budgetRig{newRig(t), map[string]*registry.Fence{}}
	r.must(&RaiseFormat{Format: format})
	given.Amounts = tokenAmount(10)
	r.start("root", "", nil, &given)
	return r
}

func (r budgetRig) start(id, cause string, link *registry.ParentLink, given *registry.Budget) {
	job := work(id, "agent", registry.Rerunnable)
	job.Registration.Parent, job.Registration.Budget = link, given
	if cause != "" {
		job.Registration.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: cause}
	}
	r.must(job)
	r.fences[id] = r.must(claim(id, 60_000, id)).Lease.Fence()
}

func (r budgetRig) use(id string, usage []registry.Amount) {
	entry := note(id, "1", "")
	entry.Effect = &StepEffect{Settlement: &Settlement{Path: "step", Usage: usage}}
	r.done(r.fenced(entry, r.fences[id]))
}

func (r budgetRig) job(id string) (record *registry.ProcessRecord) {
	r.m.Read(func(v View) { record = v.Process(id) })
	return record
}

// affected lists the jobs that have a cancel request, and each job once per warning.
func (r budgetRig) affected() string {
	var warned, canceled []string
	r.m.state.processes.Scan(func(id string, p *process) bool {
		for range p.runs().Warnings {
			warned = append(warned, id)
		}
		if p.cancellation() != nil {
			canceled = append(canceled, id)
		}
		return true
	})
	return fmt.Sprint("warned ", warned, ", canceled ", canceled)
}

func TestOverdraft_Tree(t *testing.T) {
	for name, c := range map[string]struct {
		format uint32
		cancel bool
		link   registry.ParentLink
		own    *registry.Budget
		want   string
	}{
		"format 4":     {format: 4, want: "warned [], canceled []"},
		"no option":    {format: 5, want: "warned [leaf root], canceled []"},
		"attached":     {format: 5, cancel: true, want: "warned [leaf root], canceled [root]"},
		"detached":     {format: 5, cancel: true, link: registry.ParentLink{Detached: true}, want: "warned [leaf root], canceled [child root]"},
		"cleanup":      {format: 5, cancel: true, link: registry.ParentLink{Cleanup: true}, want: "warned [leaf root], canceled []"},
		"compensating": {format: 5, cancel: true, link: registry.ParentLink{Compensating: true}, want: "warned [leaf root], canceled []"},
		"inner budget": {format: 5, own: &registry.Budget{Amounts: tokenAmount(10), Cancel: true}, want: "warned [child leaf leaf root], canceled [child]"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBudgetRig(t, c.format, registry.Budget{Cancel: c.cancel})
			r.start("child", "root", &c.link, c.own)
			r.start("leaf", "child", new(registry.ParentLink), nil)
			r.use("leaf", tokenAmount(10))
			want(t, "at the total", r.affected(), "warned [], canceled []")
			for range 2 {
				r.use("leaf", tokenAmount(1))
				want(t, "above the total", r.affected(), c.want)
			}
			want(t, "consistency", r.m.CheckConsistency(), nil)
		})
	}
}

func TestOverdraft_SecondChargeCancelsByDefault(t *testing.T) {
	const spared = "warned [child root], canceled []"
	for name, c := range map[string]struct {
		format uint32
		wait   bool
		link   registry.ParentLink
		want   string
	}{
		"format 7": {format: 7, want: spared},
		"attached": {format: 8, want: "warned [child root], canceled [root]"},
		"detached": {format: 8, link: registry.ParentLink{Detached: true}, want: "warned [child root], canceled [child root]"},
		"cleanup":  {format: 8, link: registry.ParentLink{Cleanup: true}, want: spared},
		"waits":    {format: 8, wait: true, want: spared},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBudgetRig(t, c.format, registry.Budget{Wait: c.wait})
			r.start("child", "root", &c.link, nil)
			r.use("child", tokenAmount(10))
			r.use("child", tokenAmount(50))
			want(t, "the first overdraft", r.affected(), spared)
			r.use("child", append([]registry.Amount{{Unit: "calls", Value: 1}}, tokenAmount(0)...))
			want(t, "a charge in another unit", r.affected(), spared)
			r.use("child", tokenAmount(1))
			want(t, "the next charge", r.affected(), c.want)
			want(t, "consistency", r.m.CheckConsistency(), nil)
		})
	}
}

// ask requests a permit for a step, and returns "granted", "waits" or the code of the denial.
func (r budgetRig) ask(id string, tokens uint64, cleanup bool) string {
	request := registry.PermitRequest{Path: "next", Run: 1, Estimate: tokenAmount(tokens), Cleanup: cleanup}
	status := r.done(r.fenced(&AcquirePermits{ProcessID: id, Requests: []registry.PermitRequest{request}}, r.fences[id])).Permits[0]
	if status.Granted {
		return "granted"
	}
	return cmp.Or(status.Code, "waits")
}

func TestOverdraft_StepsWaitForTheCancellation(t *testing.T) {
	for name, idleOwner := range map[string]bool{"running owner": false, "idle owner": true} {
		t.Run(name, func(t *testing.T) {
			r := newBudgetRig(t, 5, registry.Budget{Cancel: true})
			r.start("spender", "root", new(registry.ParentLink), nil)
			r.start("queued", "root", new(registry.ParentLink), nil)
			r.start("leaf", "spender", new(registry.ParentLink), &registry.Budget{Amounts: tokenAmount(1)})
			r.start("detached", "root", &registry.ParentLink{Detached: true}, nil)
			want(t, "before the overdraft", r.ask("root", 11, false), registry.FailureBudgetExhausted)
			want(t, "the first step", r.ask("spender", 10, false), "granted")
			want(t, "behind its reservation", r.ask("queued", 1, false), "waits")
			want(t, "behind its reservation", r.ask("detached", 1, false), "waits")
			if idleOwner {
				r.must(release("root", "root"))
			}

			r.pass(1) // a lease as new as the cancellation would count as cleanup
			r.use("spender", tokenAmount(11))
			want(t, "a queued sibling", r.ask("queued", 1, false), "waits")
			want(t, "a grandchild that exhausts its own budget too", r.ask("leaf", 2, false), "waits")
			if !idleOwner {
				want(t, "the owner", r.ask("root", 1, false), "waits")
				want(t, "its cleanup", r.ask("root", 1, true), "granted")
			}
			r.must(&CancelChildren{Requests: []AppendEvent{*cancelRequest("queued", "")}})
			want(t, "a canceled sibling", r.ask("queued", 1, false), "waits")
			r.must(release("queued", "queued"))
			want(t, "a job that no cancellation reaches", r.ask("detached", 1, false), registry.FailureBudgetExhausted)
			want(t, "consistency", r.m.CheckConsistency(), nil)
		})
	}
}

func TestOverdraft_SparesAnotherJobWithTheOwnersID(t *testing.T) {
	r := newBudgetRig(t, 5, registry.Budget{Cancel: true})
	r.start("child", "root", &registry.ParentLink{Detached: true}, nil)
	r.must(release("root", "root"))
	r.m.state.remove(r.must(completion("root", success("1"))).Process)
	r.start("root", "", nil, nil)
	r.use("child", tokenAmount(11))
	want(t, "the jobs", r.affected(), "warned [child], canceled [child]")
}

func TestOverdraft_ContinueAsNewDoesNotEscape(t *testing.T) {
	r := newBudgetRig(t, 5, registry.Budget{Cancel: true})
	asNew := &ContinueAsNew{ProcessID: "root", Input: registry.JSON("1")}
	r.use("root", tokenAmount(6))
	r.done(r.fenced(asNew, r.fences["root"]))
	r.fences["root"] = r.must(claim("root", 60_000, "second")).Lease.Fence()
	r.use("root", tokenAmount(6))
	r.refused(r.fenced(asNew, r.fences["root"]), registry.CodeBusy)
}

// Replicas of two versions build these events side by side, so their bytes must never change.
func TestOverdraft_StoredBytes(t *testing.T) {
	r := newBudgetRig(t, 5, registry.Budget{Cancel: true})
	r.start("child", "root", &registry.ParentLink{Detached: true}, nil)
	r.must(release("root", "root"))
	r.use("child", tokenAmount(11))
	want(t, "the idle owner", r.job("root").Status.State, registry.StateCancelled)
	want(t, "consistency", r.m.CheckConsistency(), nil)
	root, _ := r.m.state.processes.Get("root")
	stored := strings.Join(root.runs().Warnings, "\n")
	for _, e := range root.events {
		stored += fmt.Sprintf("\n%s %s %s %x %x", e.EventType, e.Payload, e.ReplayKey, e.PayloadHash, e.OutputHash)
	}
	want(t, stored, fmt.Sprintf("%.8x", hashOf(stored)), "1e11bcc8ff20c9a3")
}

func TestUnusedBudget_Warning(t *testing.T) {
	typo := []registry.Amount{{Unit: "token", Value: 3}, {Unit: "words", Value: 2}}
	for name, c := range map[string]struct {
		format uint32
		usage  []registry.Amount
		want   string
	}{
		"other units": {5, typo, "nothing was charged to the job's budget (tokens=10), although its steps used other units (token=3, words=2): check that the names of the units match"},
		"its unit":    {5, append(tokenAmount(1), typo[1]), ""},
		"no usage":    {5, nil, ""},
		"format 4":    {4, typo, ""},
	} {
		r := newBudgetRig(t, c.format, registry.Budget{})
		r.start("child", "root", new(registry.ParentLink), nil)
		r.use("child", c.usage)
		r.must(completion("child", success("1")))
		want(t, name, r.affected(), "warned [], canceled []")
		r.must(completion("root", success("1")))
		want(t, name, strings.Join(r.job("root").Runs.Warnings, "\n"), c.want)
	}
}

func TestRaiseBudget_LockAndHistorySurviveASnapshot(t *testing.T) {
	r := newBudgetRig(t, 5, registry.Budget{Cancel: true, Locked: true})
	calls := []registry.Amount{{Unit: "calls", Value: 1}}
	r.start("child", "root", new(registry.ParentLink), &registry.Budget{Amounts: calls})
	for _, name := range strings.Fields("a b c d e f f") {
		r.must(&RaiseBudget{ProcessID: "child", Add: tokenAmount(1), RequestID: name, By: &registry.Author{Name: name}, ByOperator: true})
	}
	var file bytes.Buffer
	want(t, "write", r.m.Snapshot().Write(&file), nil)
	r.rig = r.with(t, NewMachine())
	want(t, "restore", r.m.Restore(&file), nil)

	var authors string
	for _, raise := range r.job("root").Budgets[0].Raises {
		authors += raise.By.Name
	}
	want(t, "the latest authors", authors, "bcdef")
	r.refused(r.do(&RaiseBudget{ProcessID: "child", Add: append(calls, tokenAmount(1)...), RequestID: "both"}), registry.CodePermissionDenied)
	r.must(&RaiseBudget{ProcessID: "child", Add: calls, RequestID: "own"})
	want(t, "the child's own budget", r.job("child").Budgets[0].Total[0].Value, 2)
	r.use("root", tokenAmount(17))
	want(t, "the jobs", r.affected(), "warned [root], canceled [root]")
}

func TestBudgetControls_PassToCopies(t *testing.T) {
	r := newBudgetRig(t, 5, registry.Budget{Locked: true})
	r.start("child", "root", new(registry.ParentLink), &registry.Budget{Amounts: tokenAmount(5), Cancel: true})
	controls := func(id string, given *registry.Budget) [2]bool {
		r.start(id, "child", nil, given)
		status := r.job(id).Budgets[0]
		return [2]bool{status.Cancel, status.Locked}
	}
	want(t, "a job that the handler submits", controls("other", &registry.Budget{Amounts: tokenAmount(5)}), [2]bool{})
	r.must(completion("child", success("1")))
	for id, given := range map[string]*registry.Budget{
		"child-retry-ra": nil, "child-retry-rb": {Amounts: tokenAmount(5)}, "child-retry-rc": {Amounts: tokenAmount(99)}, "unmarked": {Amounts: tokenAmount(5)},
	} {
		want(t, id, controls(id, given), [2]bool{true, true})
	}
}
