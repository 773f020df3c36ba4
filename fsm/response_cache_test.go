package fsm

import (
	"reflect"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// answeredCommands have answers of every sort.
func answeredCommands() []Command {
	grant := Command{Body: grantTo(scope("s", "f"), "p", "x")}
	return []Command{
		{Body: targeting("waking", "s", "f")},
		{Body: waking("waking", `{}`, "key")},
		{Body: claim("waking", 5000, "token")},
		{Body: claim("waking", 5000, "other")}, // busy
		{Body: waking("waking", `{"other":1}`, "key")},
		{Body: note("p", `{}`, ""), Fence: &registry.Fence{LeaseToken: "x", FencingToken: 7}},
		{Body: externalRef("waking", registry.ProcessExternalRef{ID: "1"})},
		{Body: externalRef("waking", registry.ProcessExternalRef{ID: "2"})},
		{Body: completion("waking", fullOutput())},
		{Body: release("p", "none")},
		{Body: &SettleWrite{}},
		grant,
		{Body: &DeleteSessionProcessState{SessionID: "s"}},
		{Body: &PruneTerminalProcesses{CutoffMs: 1}},
		{Body: work("next", "email", registry.Rerunnable)},
		{Body: &ClaimNextLease{Owner: owner("w", "1"), TTLMs: 1000, LeaseTokens: []string{"next"}}},
		{Body: batchOf(Command{Body: note("p", `{}`, "")}, grant)},
		{Body: batchOf(grant, Command{Body: note("none", `{}`, "")})},
	}
}

// TestEveryAnswerIsTheSameAgain walks the fields of Result: one that is not
// kept would be missing from the answer to a retry.
// Covers G5.
func TestEveryAnswerIsTheSameAgain(t *testing.T) {
	r := newSessionRig(t)
	seen := map[string]bool{}
	ofFormat2 := []Command{
		{Body: &StartBulk{}}, {Body: &SetBulkState{ID: 1}}, {Body: &SetBulkState{ID: 9}},
		{Body: &FinishProcesses{Ends: []FencedEnd{{Complete: *completion("p", fullOutput()), LeaseToken: "stale"}}}},
	}
	for i, c := range append(answeredCommands(), ofFormat2...) {
		c.Session = &SessionHeader{ID: sessionA, Sequence: uint64(i) + 1}
		first := r.command(c)
		again := r.command(c)
		want(t, "answered again", again.Again, true)
		// These tell of the repeat itself.
		forget := func(result *Result) { result.Again, result.Subject = false, nil }
		forget(&again)
		for i := range again.Batch {
			forget(&again.Batch[i])
		}
		if d := difference(reflect.ValueOf(first), reflect.ValueOf(again)); d != "" {
			t.Errorf("%T%s", c.Body, d)
		}
		for field, value := range reflect.ValueOf(first).Fields() {
			seen[field.Name] = seen[field.Name] || !value.IsZero()
		}
	}
	for field := range reflect.TypeFor[Result]().Fields() {
		if !seen[field.Name] && !slices.Contains([]string{"Subject", "LifeMismatch", "Permits", "Outbox"}, field.Name) {
			t.Errorf("no command here answers with %s: add one", field.Name)
		}
	}
}

// TestTheAnswerOfALifeThatIsGoneSaysSo: it must not look as if the write had not
// happened.
func TestTheAnswerOfALifeThatIsGoneSaysSo(t *testing.T) {
	r := newSessionRig(t)
	write, claims := in(1, 1, completion("p", success("1"))), in(2, 1, &ClaimNextLease{TTLMs: 1, LeaseTokens: []string{"a", "b"}})
	r.done(r.command(write))
	r.must(work("next", "email", registry.Rerunnable))
	want(t, "claims", len(r.done(r.command(claims)).Claims), 1)
	r.must(completion("next", success("1")))
	r.must(&PruneTerminalProcesses{CutoffMs: ^uint64(0)})
	refusal := r.refused(r.command(write), registry.CodeLifeEnded)
	want(t, "definite", refusal.Definite(), false)
	want(t, "claims whose processes are gone", len(r.done(r.command(claims)).Claims), 0)
}
