package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// by has a caller with a token send a command.
func (r *rig) by(secret string, body Body) Result {
	r.Helper()
	return r.command(Command{Caller: &Caller{Name: secret, TokenID: NewCreateToken(secret, registry.Token{}, 0).Token.ID}, Body: body})
}

// token stores a token that ends at 1,000,000, under its secret.
func (r *rig) token(secret string, t registry.Token) {
	r.Helper()
	t.EndsAtMs = 1_000_000
	r.must(NewCreateToken(secret, t, 990_000))
}

// TestWhatATokenAllows goes through the commands that depend on more than a role.
func TestWhatATokenAllows(t *testing.T) {
	r := newRig(t)
	r.raise(3)
	mine, other := scope("mine", ""), scope("other", "")
	for id, kind := range map[string]string{"email-1": "email", "email-2": "email", "tool-1": "tool"} {
		r.must(work(id, kind, registry.Rerunnable))
	}
	r.must(grantTo(mine, "email-1", ""))
	r.must(grantTo(other, "email-2", ""))
	r.must(grantTo(mine, "tool-1", ""))
	r.token("app", registry.Token{Role: registry.RoleApp})
	r.token("emails", registry.Token{Role: registry.RoleApp, Kinds: []string{"email"}})
	r.token("session", registry.Token{Role: registry.RoleSession, Scope: &mine})
	r.token("email session", registry.Token{Role: registry.RoleSession, Scope: &mine, Kinds: []string{"email"}})

	ends := ending("email-1", "process.completed", `{}`, "", fullOutput())
	reserved := note("email-1", `1`, "process:email-1:terminal:process.completed")
	spawn := func(parent string) Body {
		body := child("child of "+parent, parent)
		body.Registration.Identity.Kind = "email"
		return body
	}
	for _, test := range []struct {
		name    string
		body    Body
		allowed []string
	}{
		{"register", work("email-3", "email", registry.Rerunnable), []string{"app", "emails"}},
		{"register another kind", work("tool-3", "tool", registry.Rerunnable), []string{"app"}},
		{"spawn", spawn("email-1"), []string{"app", "emails"}},
		{"spawn below another kind", spawn("tool-1"), []string{"app"}},
		{"spawn another kind", child("job-1", "email-1"), []string{"app"}},
		{"cancel", cancellation("tool-1", false), []string{"app", "session"}},
		{"signal", note("email-1", `1`, ""), []string{"app", "emails", "session", "email session"}},
		{"signal another kind", note("tool-1", `1`, ""), []string{"app", "session"}},
		{"signal what another session has", note("email-2", `1`, ""), []string{"app", "emails"}},
		{"take the key of the end", reserved, []string{"app", "emails"}},
		{"change a schedule", &ChangeSchedule{Row: Schedule{Key: registry.ScheduleKey{Name: "s", Kind: "email"}}}, []string{"app", "emails"}},
		{"change a schedule of another kind", &ChangeSchedule{Row: Schedule{Key: registry.ScheduleKey{Name: "s", Kind: "tool"}}}, []string{"app"}},
		{"claim", claim("email-2", 0, "t"), []string{"app", "emails"}},
		{"claim another kind", claim("tool-1", 0, "t"), []string{"app"}},
		{"claim the next", &ClaimNextLease{Owner: neighbour("w", 1), TTLMs: 1, Kinds: []string{"email"}, LeaseTokens: []string{"t"}}, []string{"app", "emails"}},
		{"claim the next of any kind", &ClaimNextLease{Owner: neighbour("w", 1), TTLMs: 1, LeaseTokens: []string{"t"}}, []string{"app"}},
		{"claim the next of another kind", &ClaimNextLease{Owner: neighbour("w", 1), TTLMs: 1, Kinds: []string{"email", "tool"}, LeaseTokens: []string{"t"}}, []string{"app"}},
		{"grant", grantTo(other, "email-1", ""), []string{"app", "emails"}},
		{"take grants", &TransferHandleGrants{From: other, To: other, ProcessIDs: []string{"email-1", "tool-1"}}, []string{"app"}},
		{"prune", &PruneTerminalProcesses{}, []string{"app"}}, // refused before the log
		{"open a session", &OpenSession{ID: sessionA}, []string{"app", "emails", "session", "email session"}},
		{"in a batch", batchOf(Command{Body: note("email-1", `1`, "")}, Command{Body: note("tool-1", `1`, "")}), []string{"app", "session"}},
		{"cancel children for the leader", &CancelChildren{Requests: []AppendEvent{*cancellation("email-2", true)}}, []string{"app"}}, // no call proposes it
		{"end", ends, []string{"app", "emails"}},
		{"cancel by force", cancellation("email-1", true), []string{"app", "emails"}},
	} {
		for _, who := range []string{"email session", "session", "emails", "app"} {
			allowed := false
			for _, name := range test.allowed {
				allowed = allowed || name == who
			}
			refusal := r.by(who, test.body).Refusal
			denied := refusal != nil && (refusal.Code == registry.CodePermissionDenied || refusal.Fields.OperationCode == "PermissionDenied")
			if denied == allowed {
				t.Errorf("%s: %s is allowed to: %v, and was told %v", test.name, who, allowed, refusal)
			}
		}
	}
}

func TestATokenEnds(t *testing.T) {
	r := newRig(t)
	r.token("maker", registry.Token{Role: registry.RoleApp})
	maker := NewCreateToken("maker", registry.Token{}, 0).Token.ID
	r.token("made", registry.Token{Role: registry.RoleApp, MadeWith: maker})
	valid := func(secret string) bool {
		var found *registry.Token
		r.m.Read(func(v View) { found = v.TokenOf(secret, 0) })
		refusal := r.by(secret, &Tick{}).Refusal
		if refusal != nil && refusal.Code != registry.CodeUnauthenticated || (found == nil) != (refusal != nil) {
			t.Errorf("%s: found %v, refused %v", secret, found, refusal)
		}
		return found != nil
	}
	want(t, "a token is valid", valid("made"), true)
	want(t, "an unknown one is not", valid("unknown"), false)
	r.must(&RevokeToken{ID: maker})
	want(t, "a revoked one is not", valid("maker"), false)
	want(t, "nor what was made with it", valid("made"), false)
	r.token("late", registry.Token{Role: registry.RoleApp})
	r.tick(1_000_000)
	want(t, "nor one that has ended", valid("late"), false)
	want(t, "tokens that are left", r.m.state.tokens.rows.Len(), 0)
}

// TestALeaseBelongsToItsCaller: to nobody else it is given back, and nobody else
// sees its token.
func TestALeaseBelongsToItsCaller(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	by := func(name string, body Body) Result {
		t.Helper()
		return r.done(r.command(Command{Caller: &Caller{Name: name}, Body: body}))
	}
	lease := by("ann", claim("p", 30_000, "first")).Lease
	want(t, "who claims it back", by("ann", &ClaimProcessLease{ProcessID: "p", Owner: lease.Owner, TTLMs: 30_000}).Busy, false)
	for name, body := range map[string]Body{
		"claim":   &ClaimProcessLease{ProcessID: "p", Owner: lease.Owner, TTLMs: 30_000, LeaseToken: "second"},
		"reclaim": &ReclaimProcessLease{ProcessID: "p", Owner: lease.Owner, TTLMs: 1, LeaseToken: "second", Observed: *lease, Verdict: registry.VerdictDead},
	} {
		result := by("bob", body)
		if !result.Busy || result.Lease.LeaseToken != "" {
			t.Errorf("a %s by somebody else: %+v", name, result.Lease)
		}
	}
	seen := func(caller *registry.Caller) string {
		var token string
		r.m.Read(func(v View) { token = v.Lease("p", caller).LeaseToken })
		return token
	}
	want(t, "the holder sees", seen(&registry.Caller{Name: "ann", Role: registry.RoleApp}), "first")
	want(t, "an operator sees", seen(&registry.Caller{Name: "op", Role: registry.RoleOperator}), "first")
	want(t, "others see", seen(&registry.Caller{Name: "bob", Role: registry.RoleApp}), "")
}

// TestASessionBelongsToItsCaller: others would be given the answers of its writes.
func TestASessionBelongsToItsCaller(t *testing.T) {
	r := newRig(t)
	ann, bob := &Caller{Name: "ann"}, &Caller{Name: "bob"}
	r.done(r.command(Command{Caller: ann, Body: &OpenSession{ID: sessionA}}))
	stamped := func(caller *Caller) Result {
		return r.command(Command{Caller: caller, Session: &SessionHeader{ID: sessionA, Sequence: 1, Floor: 1}, Body: registration("p", registry.FencingOptional)})
	}
	r.done(stamped(ann))
	r.refused(stamped(bob), registry.CodeSessionExpired)
	r.done(r.command(Command{Caller: bob, Body: &CloseSession{ID: sessionA}}))
	want(t, "answered again", r.done(stamped(ann)).Again, true)
}

// TestWhatIsMadeWithATokenEndsWithIt: in time, by a revocation, and in the table.
func TestWhatIsMadeWithATokenEndsWithIt(t *testing.T) {
	r := newRig(t)
	r.must(NewCreateToken("maker", registry.Token{Role: registry.RoleApp}, 5_000))
	maker := NewCreateToken("maker", registry.Token{}, 0).Token.ID
	r.must(NewCreateToken("made", registry.Token{Role: registry.RoleSession, Scope: new(scope("s", "")), MadeWith: maker}, 9_000))
	r.m.Read(func(v View) { want(t, "the end", v.TokenOf("made", 0).EndsAtMs, r.stamp+5_000) })
	r.must(&RevokeToken{ID: maker})
	want(t, "tokens that are left", r.m.state.tokens.rows.Len(), 0)
}

func TestSessionToken_NeedsApproversFromFormat8(t *testing.T) {
	for format, denied := range map[uint32]bool{7: false, 8: true} {
		r := newRigAt(t, format)
		page := scope("page", "")
		r.must(work("refund", "refund", registry.Rerunnable))
		r.must(grantTo(page, "refund", ""))
		r.token("customer", registry.Token{Role: registry.RoleSession, Scope: &page})
		r.token("server", registry.Token{Role: registry.RoleApp})

		refusal := r.by("customer", note("refund", `true`, rules.AnswerKey+"1")).Refusal
		if (refusal != nil) != denied || denied && refusal.Fields.Field != "approvers" {
			t.Errorf("format %d: the session token got %v", format, refusal)
		}
		if refusal := r.by("server", note("refund", `true`, rules.AnswerKey+"2")).Refusal; refusal != nil {
			t.Errorf("format %d: the app token got %v", format, refusal)
		}
	}
}
