package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// signalOrRegister returns the call with the given ID for the one chat of a kind.
func signalOrRegister(id, kind string) *SignalOrRegister {
	job := work(id, kind, registry.Rerunnable)
	job.Registration.Unique = &registry.UniqueKey{Key: "chat"}
	return &SignalOrRegister{Register: *job, Payload: registry.JSON(`{"name":"message"}`), PayloadHash: hashOf(id)}
}

// makeValid removes from a filled command what its check rejects.
func (c *SignalOrRegister) makeValid() {
	r := &c.Register.Registration
	r.Parent, r.WakeTarget, r.LargeInput = nil, nil, nil
}

// allRead is what the leader finds in a journal that has taken every signal so far.
func (r *rig) allRead(id string) *UnreadSignals {
	p, _ := r.m.state.processes.Get(id)
	return &UnreadSignals{Life: p.life, Through: uint64(len(p.events))}
}

// continueAsNew leases a job, and continues it after it has read all signals.
func (r *rig) continueAsNew(id string) {
	r.Helper()
	request := claim(id, 60_000, "token")
	request.LargeValues = true
	fence := r.must(request).Lease.Fence()
	r.done(r.fenced(&ContinueAsNew{ProcessID: id, Input: registry.JSON(`2`), Unread: r.allRead(id)}, fence))
}

// addGoldenConversation adds a job with a previous generation, a retained request ID and an unread signal.
func (r *rig) addGoldenConversation() {
	r.must(signalOrRegister("chat-1", "chat"))
	r.continueAsNew("chat-1")
	r.must(signalOrRegister("chat-2", "chat"))
}

func TestSignalOrRegister_RetryAfterPredecessorIsPruned(t *testing.T) {
	r := newLimitRig(t)
	r.must(signalOrRegister("first", "chat"))
	end := completion("first", success("1"))
	end.Unread = r.allRead("first")
	r.must(signalOrRegister("second", "chat"))
	successor := r.must(end).Process.runs().Successor
	r.continueAsNew(successor)
	want(t, "pruned jobs", r.must(&PruneTerminalProcesses{CutoffMs: never}).Pruned.Processes, 1)

	p := r.must(signalOrRegister("second", "chat")).Process
	want(t, "the job that has the signal", p.id, successor)
	want(t, "signals that it gets again", len(p.events), 0)
}

// Covers G9.
func TestCompleteProcess_DecidedForPreviousGeneration(t *testing.T) {
	r := newLimitRig(t)
	r.must(signalOrRegister("first", "chat"))
	end := completion("first", success("1"))
	end.Unread = r.allRead("first")
	r.continueAsNew("first")
	r.must(signalOrRegister("second", "chat")) // which has the sequence number of the signal that was read

	successor, ok := r.m.state.processes.Get(r.must(end).Process.runs().Successor)
	if !ok {
		t.Fatal("the unread signal has no successor")
	}
	want(t, "its signal", successor.events[0].ReplayKey, rules.SubmittedKey+"second")
}

func TestContinueAsNew_StopsRetainingOldJobs(t *testing.T) {
	r := newLimitRig(t)
	r.must(work("chat", "chat", registry.Rerunnable))
	detached := child("mail", "chat")
	detached.Registration.Parent.Detached = true
	r.must(detached)
	mail := r.must(completion("mail", success("1"))).Process
	r.continueAsNew("chat")
	want(t, "the next generation retains it", r.m.state.needed(mail, nil), true)
	r.continueAsNew("chat")
	want(t, "the one after that does", r.m.state.needed(mail, nil), false)
}

// Otherwise a restart of its parent would repeat the step without asking.
func TestContinueAsNew_RemembersAtMostOnceSteps(t *testing.T) {
	r := newLimitRig(t)
	r.must(work("chat", "chat", registry.Rerunnable))
	fence := r.must(claim("chat", 60_000, "token")).Lease.Fence()
	r.done(r.fenced(&AcquirePermits{ProcessID: "chat", Requests: []registry.PermitRequest{{Path: "charge", Run: 1, Once: true}}}, fence))
	r.done(r.fenced(&ContinueAsNew{ProcessID: "chat", Input: registry.JSON(`2`)}, fence))
	p, _ := r.m.state.processes.Get("chat")
	want(t, "an at-most-once step has started", p.ranOnce, true)
}

func TestContinueAsNew_DropsPermitsAndKeepsBudget(t *testing.T) {
	r := newLimitRig(t)
	r.must(limitOf("api", registry.Limit{Running: new(uint64(1))}))
	job := work("chat", "chat", registry.Rerunnable)
	job.Registration.Budget = &registry.Budget{Amounts: []registry.Amount{{Unit: "tokens", Value: 90}}}
	budget := r.must(job).Process.life
	step := registry.PermitRequest{Path: "turn", Run: 1, LimitKeys: []string{"api"}, Estimate: []registry.Amount{{Unit: "tokens", Value: 4}}}
	for range 3 {
		fence := r.must(claim("chat", 60_000, "token")).Lease.Fence()
		r.done(r.fenced(&AcquirePermits{ProcessID: "chat", Requests: []registry.PermitRequest{step}}, fence))
		r.done(r.fenced(&ContinueAsNew{ProcessID: "chat", Input: registry.JSON(`2`)}, fence))
	}
	want(t, "permits", r.m.state.lines.permits.rows.Len(), 0)
	want(t, "tokens spent", rules.AmountOf(r.m.state.budgets.get(budget).Spent, "tokens"), 12)
	m := restored(t, write(t, r.m.Snapshot()))
	want(t, "hash of the restored state", hashOfSnapshot(t, m.Snapshot()), r.hash())
}

func TestConversations_RestrictedTokens(t *testing.T) {
	r := newLimitRig(t)
	session := scope("session", "")
	r.must(signalOrRegister("chat", "chat"))
	r.must(grantTo(session, "chat", ""))
	r.token("chats", registry.Token{Role: registry.RoleApp, Kinds: []string{"chat"}})
	r.token("other kind", registry.Token{Role: registry.RoleApp, Kinds: []string{"mail"}})
	r.token("session", registry.Token{Role: registry.RoleSession, Scope: &session})
	r.token("submitter", registry.Token{Role: registry.RoleSubmitter, Kinds: []string{"chat"}})
	caused := signalOrRegister("caused", "chat")
	caused.Register.Registration.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "chat"}
	for _, test := range []struct {
		name    string
		body    Body
		allowed map[string]bool
	}{
		{"signal or register", signalOrRegister("call", "chat"), map[string]bool{"chats": true, "submitter": true}},
		{"with a cause", caused, map[string]bool{"chats": true}},
		{"continue as new", &ContinueAsNew{ProcessID: "chat"}, map[string]bool{"chats": true}},
	} {
		for _, who := range []string{"other kind", "session", "submitter", "chats"} {
			refusal := r.by(who, test.body).Refusal
			if denied := refusal != nil && refusal.Code == registry.CodePermissionDenied; denied == test.allowed[who] {
				t.Errorf("%s: %s is allowed: %v, but got %v", test.name, who, test.allowed[who], refusal)
			}
		}
	}
}

// Covers G8, G19.
func TestContinueAsNew_RetainsEventsAndValuesUntilTheSecondTime(t *testing.T) {
	r := newLimitRig(t)
	first := r.must(withInput("p", nil)).Process.life
	r.must(largeStep("p", "step", r.upload("result")))
	watch := registry.EventWatch{ProcessID: "p", After: registry.EventCursor{Life: first}, LargeValues: true}

	r.continueAsNew("p")
	page, err := r.watch(watch)
	if err != nil || len(page.Events) == 0 || page.Events[0].ReplayKey != "step" {
		t.Fatalf("the previous generation has the events %+v, %v", page.Events, err)
	}
	r.owns("p:c1/result")

	r.continueAsNew("p")
	_, err = r.watch(watch)
	wantCode(t, "two generations later", err, registry.CodeLifeEnded)
	r.owns("")
}
