package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func batchOf(commands ...Command) *Batch {
	b, err := NewBatch(commands)
	if err != nil {
		panic(err)
	}
	return b
}

func TestABatchIsDoneWholeOrNotAtAll(t *testing.T) {
	r := newRig(t)
	r.register("q", registry.FencingOptional)
	r.must(claim("q", 60_000, "other"))
	for name, c := range map[string]struct {
		last Command
		code string
	}{
		"a refusal":     {Command{Body: note("none", `{}`, "")}, "NotFound"},
		"a stale fence": {Command{Body: note("q", `{}`, ""), Fence: &registry.Fence{LeaseToken: "x", FencingToken: 1}}, "Fenced"},
		"a live lease":  {Command{Body: claim("q", 5000, "mine")}, "Busy"},
	} {
		t.Run(name+" refuses all of it", func(t *testing.T) {
			rows := r.hashOfRows()
			f := r.refused(r.do(batchOf(
				Command{Body: registration("new", registry.FencingOptional)}, Command{Body: claim("new", 5000, "t")}, Command{Body: note("q", `{}`, "key")}, c.last,
			)), registry.CodeBatchRefused).Fields
			want(t, "operation", *f.Operation, 3)
			want(t, "code", f.OperationCode, c.code)
			want(t, "rows", r.hashOfRows(), rows)
		})
	}
}

// TestARefusedBatchLeavesNoTrace: whatever a batch did before it was refused
// is taken back, in rows and in what is derived from them.
func TestARefusedBatchLeavesNoTrace(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	r := newRig(t)
	one, two := scope("s", ""), scope("s", "f")
	draw := func(n int) Body {
		id, key := fmt.Sprintf("p%d", random.IntN(5)), fmt.Sprint("key ", random.IntN(9))
		token := func(earlier int) string { return fmt.Sprint("token ", n-earlier) }
		return []Body{
			targeting(id, "s", ""), work(id, "email", registry.Rerunnable), note(id, `{}`, ""), note(id, `{}`, key), waking(id, `{}`, key+" of a wake"),
			&AckWake{id, uint64(1 + random.IntN(6))}, grantTo(one, id, "x"), grantTo(two, id, "x"), &RevokeHandle{one, id},
			&TransferHandleGrants{one, two, []string{id}}, &DeleteSessionProcessState{SessionID: "s"},
			claim(id, uint64(random.IntN(3000)), token(0)), release(id, token(2)), &ReleaseForRetry{ProcessID: id, LeaseToken: token(1), NotBefore: registry.Moment{AfterMs: 1000}},
			started(id, "w"), abandonRequest(id, "me"), completion(id, success("1")),
			&Park{id, token(1), registry.Parking{ProcessID: "p0"}}, &UpdateProcess{ProcessID: id, Policy: &registry.ProcessPolicy{Priority: uint8(random.IntN(3)), MaxFailures: 2}},
		}[random.IntN(19)]
	}
	for n := range 300 {
		r.do(draw(n)) // moves the state on
		r.tick(uint64(random.IntN(500)))
		var operations []Command
		for i := range 1 + random.IntN(8) {
			operations = append(operations, Command{Body: draw(n + i)})
		}
		rows := r.hashOfRows()
		r.refused(r.do(batchOf(append(operations, Command{Body: note("none", `{}`, "")})...)), registry.CodeBatchRefused)
		if r.hashOfRows() != rows {
			t.Fatalf("%T and %d others left a trace", operations[0].Body, len(operations)-1)
		}
	}
}

func TestWhatABatchMayNotHold(t *testing.T) {
	many := make([]Command, registry.MaxBatchOperations+1)
	for i := range many {
		many[i] = Command{Body: note("p", `{}`, "")}
	}
	for name, commands := range map[string][]Command{
		"nothing":              nil,
		"too much":             many,
		"another batch":        {{Body: batchOf(many[0])}},
		"a takeover":           {{Body: &Takeover{Proposer: "n1"}}},
		"a prune":              {{Body: &PruneTerminalProcesses{CutoffMs: 1}}},
		"claim-next":           {{Body: &ClaimNextLease{LeaseTokens: []string{"t"}}}},
		"a session of its own": {in(1, 1, note("p", `{}`, ""))},
		"the end of a session": {{Body: &CloseSession{}}},
	} {
		if _, err := NewBatch(commands); err == nil {
			t.Errorf("a batch may hold %s", name)
		}
	}
	if _, err := NewBatch(many[:registry.MaxBatchOperations]); err != nil {
		t.Error(err)
	}
}
