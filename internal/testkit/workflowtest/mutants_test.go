//go:build slow

package workflowtest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	engineDir      = "../../../work/internal/workflow"
	mutantVariable = "HOLDFAST_TEST_WORKFLOW_MUTANT"
	// mutantSeeds is how many programs a mutant may survive.
	mutantSeeds = 400
	wrongRows   = "the SQL rows are not those that were delivered"
)

// mutant breaks one rule of the engine, by running some code before the line that has an anchor.
type mutant struct {
	name               string
	file, anchor, code string
	// problem is what the oracle has to report, and seed where the search begins.
	problem string
	seed    int
	// reruns means that only the trials with --rerun catch it.
	reruns bool
	// plain means that only plain jobs, with a cleanup timeout, catch it.
	plain bool
}

var mutants = []mutant{
	{
		name: "an input is delivered before it is stored", problem: "a replay saw something else",
		file: "writes.go", anchor: "if err := a.host.Write(records)",
		code: `if len(inputs) == 1 && len(records) == 1 && records[0].Entry.Kind == journal.KindResult {
			w.apply(new(journal.Entry), true)
			w.turn++
			w.nowMs.Store(a.host.NowMs())
			w.takeTurn(w.deliveryOf(records[0].Entry))
			a.written++
			a.writes = append(a.writes, turns)
			return a.host.Write(records)
		}`,
	},
	{
		name: "inputs are delivered in another order than the stored one", problem: "a replay saw something else", seed: 87,
		file: "writes.go", anchor: "w.apply(turns, true)", code: "slices.Reverse(turns.Inputs)",
	},
	{
		name: "a wait that has lost a select takes a signal", problem: "a signal did not reach its caller",
		file: "futures.go", anchor: "return first, nil",
		code: `for _, f := range futures {
			if !f.Done() {
				w.startBranch(nil, nil, func() error { _, err := w.Select(w.root, f); return err }, func(error) {})
			}
		}`,
	},
	{
		name: "giving up is not recorded", problem: "the journal does not say how a step ended",
		file: "steps.go", anchor: "entry.Turn, entry.Once =", code: "return",
	},
	{
		name: "giving up does not cancel the function", problem: "a step was given up but not canceled",
		file: "steps.go", anchor: "run.interrupt(c.Err)", code: "run.interrupt = func(error) {}",
	},
	{
		name: "giving up does not wait for the function", problem: "a step overtook one that was given up",
		file: "steps.go", anchor: "a.unwinding = append(a.unwinding, run)", code: "run.hungAt = time.Now()",
	},
	{
		name: "giving up keeps the permit", problem: "a permit was left",
		file: "steps.go", anchor: "settlement := journal.Settlement{Unused: true}", code: "return",
	},
	{
		name: "a SQL step commits without asking", problem: wrongRows,
		file: "commits.go", anchor: "allowed := make(", code: "return ctx.Err()",
	},
	{
		name: "a commit is not the next input", problem: wrongRows,
		file: "commits.go", anchor: "run := a.committing", code: "a.committing.mayCommit.Store(false)",
	},
	{
		name: "rows are not read after a replay", problem: wrongRows,
		file: "commits.go", anchor: "FindCommitted()", code: "continue",
	},
	{
		name: "a suspension is an ordinary cancellation", problem: "a replay saw something else",
		file: "attempt.go", anchor: "return a.suspension(", code: "a.live.takeTurn(func() { a.live.cancelRoot(nil) })",
	},
	{
		name: "deferred calls return after the end of an attempt", problem: "a replay saw something else",
		file: "workflow.go", anchor: "w.exitIfClosed()", code: "if ctx.Done() == nil { return nil }",
	},
	{
		name: "a suspension leaves its branches", problem: "a goroutine was left",
		file: "branches.go", anchor: "w.cancelRoot(errEnded)", code: "return",
	},
	{
		name: "a result lists itself after a failure", problem: "an attempt failed: [replay_diverged",
		file: "writes.go", anchor: "if len(records) != 1", code: "a.live.hasWithdrawable = false",
	},
	{
		name: "a continue ignores the calls in its way", problem: "an attempt failed: [replay_diverged",
		file: "rehearsal.go", anchor: "isWithdrawn :=", code: `verdict.Obstacle = ""`,
	},
	{
		name: "a continue ignores the steps that may have begun", problem: "the last replay lacks an effect", seed: 13,
		file: "rehearsal.go", anchor: "mayHaveBegun :=", code: "continue",
	},
	{
		name: "a continue reruns an at-most-once step that was given up", problem: "an at-most-once step ran again",
		// The run looks as if it had not begun. A hung run keeps its cancel function, which Halt may call.
		file: "steps.go", anchor: "if ended {", code: "if run.returned { run.interrupt = nil }",
	},
	{
		name: "kept outcomes are delivered in another order", problem: "a rerun has changed a race or an outcome", reruns: true,
		file: "agenda.go", anchor: "if plan.pending == nil", code: "plan.pending = outcome",
	},
	{
		name: "a step starts before a write describes it", problem: "the last replay lacks an effect", plain: true, seed: 1,
		file: "attempt.go", anchor: "if a.recordsStepsFirst() &&",
		code: "if !a.cancellationIsDue() { for _, run := range plan.startable { a.launch(run) }; return nil }",
	},
	{
		name: "a cancellation of own code gives up a finished step", problem: missesResult, plain: true, seed: 5,
		file: "plain_cancellation.go", anchor: "c.unwatch()", code: "continue",
	},
	{
		name: "a turn that was cut short gets no further calls", problem: "an attempt failed: [replay_diverged", plain: true, seed: 1,
		file: "plain_cancellation.go", anchor: "if len(write.Inputs) != 1", code: "return false",
	},
	{
		name: "a call does not wait for the steps that were stopped", problem: ownCodeBesideStep, plain: true, seed: 11,
		file: "plain.go", anchor: "var stopped []*Execution", code: "return",
	},
}

// TestMutants compiles all mutants into one copy of this test, in which a variable enables one at a time.
func TestMutants(t *testing.T) {
	if name := os.Getenv(mutantVariable); name != "" {
		for _, m := range mutants {
			if m.name == name {
				m.catch(t)
				return
			}
		}
		t.Fatalf("%s names no mutant: unset it", mutantVariable)
	}
	binary := filepath.Join(t.TempDir(), "mutants.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=slow", "-vet=off", "-overlay", writeOverlay(t), "-o", binary)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the mutants: %v\n%s", err, output)
	}
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			command := exec.CommandContext(t.Context(), binary, "-test.run=^TestMutants$", "-test.timeout=1h")
			command.Env = append(os.Environ(), mutantVariable+"="+m.name)
			output, err := command.CombinedOutput()
			t.Logf("%s", output)
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func (m mutant) catch(t *testing.T) {
	for seed := m.seed; seed < m.seed+mutantSeeds; seed++ {
		err := selection{stride: 1, mixes: 3, reruns: m.reruns, plain: m.plain, cleansUp: m.plain}.playWithFaults(t, seed, counts{})
		if err != nil && strings.HasPrefix(err.Error(), m.problem) {
			fmt.Println("caught with seed", seed)
			return
		}
	}
	t.Fatalf("the oracle has not reported %q", m.problem)
}

// writeOverlay returns the argument of go's -overlay.
func writeOverlay(t *testing.T) string {
	sources := map[string]string{"mutant.go": fmt.Sprintf(`package workflow; import "os"; var mutant = os.Getenv(%q)`, mutantVariable)}
	for _, m := range mutants {
		original, err := os.ReadFile(filepath.Join(engineDir, m.file))
		if err != nil {
			t.Fatal(err)
		}
		source := cmp.Or(sources[m.file], string(original))
		if strings.Count(source, m.anchor) != 1 {
			t.Fatalf("%s does not have %q exactly once: update the mutant %q", m.file, m.anchor, m.name)
		}
		before, _, _ := strings.Cut(source, m.anchor)
		line := strings.LastIndexByte(before, '\n')
		sources[m.file] = fmt.Sprintf("%s\nif mutant == %q { %s }%s", source[:line], m.name, m.code, source[line:])
	}
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replacements := make(map[string]string)
	for name, source := range sources {
		replacements[filepath.Join(engineDir, name)] = write(name, source)
	}
	overlay, _ := json.Marshal(map[string]any{"Replace": replacements}) // strings always encode
	return write("overlay.json", string(overlay))
}
