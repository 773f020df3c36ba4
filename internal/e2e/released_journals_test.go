//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/work"
)

// journalWorker is a build of testdata/journals, and the call that it uses for uniquely named steps.
type journalWorker struct{ program, call string }

// TestReleasedProgram_Journals moves suspended jobs between the real workers of each release and the current
// worker, in both directions.
func TestReleasedProgram_Journals(t *testing.T) {
	current := buildWorker(t, ".", "journals/main.go", "journals/ask.go", "journals/do.go")
	paralleltest.Await(t)
	c, addr := startSingleNode(t, binary)

	// The AwaitChild jobs record the result of this child before the handover.
	runHandler(t, c, "finished-child", func(context.Context, *work.Run, any) (string, error) { return "early", nil })
	awaitResult[string](t, c, "finished-child")

	for _, r := range release.All() {
		t.Run(r.Name(), func(t *testing.T) {
			files, waits := []string{"journals/main.go"}, []string{"Sleep", "WaitFor", "AwaitChild"}
			if r != release.V0_1 {
				files, waits = append(files, "journals/ask.go"), append(waits, "Ask")
			}
			hasDo := r.Format >= 3
			if hasDo {
				files = append(files, "journals/do.go")
			}
			source, node := buildRelease(t, r)
			released := journalWorker{buildWorker(t, source, files...), "Step"}
			for _, call := range []string{"Step", "Do"} {
				t.Run("upgrade to "+call, func(t *testing.T) {
					handOver(t, c, addr, r.Name()+"-to-"+call, waits, released, journalWorker{current, call})
				})
				t.Run("downgrade from "+call, func(t *testing.T) {
					handOver(t, c, addr, call+"-to-"+r.Name(), waits, journalWorker{current, call}, released)
				})
			}
			if hasDo {
				t.Run("Do in both", func(t *testing.T) {
					old, today := journalWorker{released.program, "Do"}, journalWorker{current, "Do"}
					handOver(t, c, addr, r.Name()+"-Do-up", waits, old, today)
					handOver(t, c, addr, r.Name()+"-Do-down", waits, today, old)
				})
			}
			if r == release.V0_1 {
				return
			}
			t.Run("its Answer answers a Question", func(t *testing.T) { answerAQuestion(t, c, addr, r.Name()+"-question", released.program) })
			t.Run("its node runs Do", func(t *testing.T) {
				c, _ := startSingleNode(t, node)
				runNamedSteps(t, c)
			})
		})
	}
}

// handOver submits one job for each kind of wait. The first worker runs them up to the wait, and the
// second finishes them.
func handOver(t *testing.T, c *client.Client, addr, kind string, waits []string, first, second journalWorker) {
	ctx := t.Context()
	id := func(wait string) string { return kind + "-" + wait }
	submit := func(kind, id string, input any) {
		t.Helper()
		_, err := work.Submit(ctx, c, kind, input, work.ID(id))
		noError(t, err)
	}
	for _, wait := range waits {
		submit(kind, id(wait), wait)
	}
	submit(kind+"-child", id("AwaitChild")+"-child", nil)
	noError(t, work.Signal(ctx, c, id("WaitFor"), "approve", "early"))

	stop := startWorker(t, first.program, "first", addr, kind, first.call)
	for _, wait := range waits {
		awaitSuspension(t, c, id(wait))
	}
	output := stop()

	noError(t, work.Signal(ctx, c, id("WaitFor"), "approve", "late"))
	var number uint64
	if _, rest, asked := strings.Cut(output, id("Ask")+" question "); asked {
		_, err := fmt.Sscan(rest, &number)
		noError(t, err)
		noError(t, work.Answer(ctx, c, id("Ask"), number, "yes"))
	}

	stop = startWorker(t, second.program, "second", addr, kind, second.call)
	values := map[string]string{"Sleep": "slept", "WaitFor": "early late", "AwaitChild": "early child", "Ask": "yes"}
	var wantRuns []string
	for _, wait := range waits {
		want := []string{"item-1 <first>", "item-2 <first>", "charge <first>", "item-3 <first>", values[wait], "item-4 <second>", "ship <second>"}
		if got := awaitResult[[]string](t, c, id(wait)); !slices.Equal(got, want) {
			t.Errorf("%s returned %q, want %q", id(wait), got, want)
		}
		for _, label := range []string{"item-1", "item-2", "charge", "item-3", "item-4", "ship"} {
			wantRuns = append(wantRuns, id(wait)+" "+label)
		}
		if wait == "Ask" {
			wantRuns = append(wantRuns, fmt.Sprint(id(wait), " question ", number))
		}
	}
	runs := strings.Split(strings.TrimSpace(output+stop()), "\n")
	slices.Sort(runs)
	slices.Sort(wantRuns)
	if !slices.Equal(runs, wantRuns) {
		t.Errorf("these steps ran:\n%s\nwant:\n%s", strings.Join(runs, "\n"), strings.Join(wantRuns, "\n"))
	}
}

// answerAQuestion lets the Answer of a released binary answer a Question, at the top level and in a
// scope. The releases share a node, so each needs a job ID of its own.
func answerAQuestion(t *testing.T, c *client.Client, addr, id, released string) {
	numbers := make(chan uint64, 2)
	runHandler(t, c, id, func(ctx context.Context, run *work.Run, _ any) (answers []string, err error) {
		for _, ctx := range []context.Context{ctx, work.Scope(ctx, "second opinion")} {
			answer, err := work.Question[string](ctx, run, "approve", time.Hour, func(_ context.Context, number uint64) error {
				numbers <- number
				return nil
			}).Await(ctx)
			if err != nil {
				return nil, err
			}
			answers = append(answers, answer)
		}
		return answers, nil
	})
	want := []string{"yes", "no"}
	for _, answer := range want {
		select {
		case number := <-numbers:
			awaitSuspension(t, c, id)
			if output, err := exec.CommandContext(t.Context(), released, "answer", addr, id, fmt.Sprint(number), answer).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, output)
			}
		case <-time.After(nodetest.Patience):
			t.Fatal("the question was not sent")
		}
	}
	if got := awaitResult[[]string](t, c, id); !slices.Equal(got, want) || len(numbers) > 0 {
		t.Errorf("got the answers %q and %d more questions, want %q and none", got, len(numbers), want)
	}
}

// runNamedSteps runs a job with a retry, a recorded failure and a timer, and replays it.
func runNamedSteps(t *testing.T, c *client.Client) {
	const id = "named-steps"
	var mu sync.Mutex
	keys := make(map[string][]string) // the idempotency key of each run, by step
	ran := func(ctx context.Context, step string) (times int) {
		mu.Lock()
		defer mu.Unlock()
		keys[step] = append(keys[step], work.IdempotencyKey(ctx))
		return len(keys[step])
	}
	runHandler(t, c, id, func(ctx context.Context, run *work.Run, _ any) (string, error) {
		_, err := work.Do(ctx, run, "card", func(ctx context.Context) (string, error) {
			ran(ctx, "card")
			return "", work.Fail("declined", errors.New("no funds"))
		})
		declined, ok := errors.AsType[*work.StepError](err)
		if !ok {
			return "", err
		}
		receipt, err := work.Do(ctx, run, "wallet", func(ctx context.Context) (string, error) {
			if ran(ctx, "wallet") == 1 {
				return "", errors.New("unavailable")
			}
			return "receipt", nil
		}, work.StepBackoff(time.Millisecond, time.Millisecond))
		if err != nil {
			return "", err
		}
		if _, err := work.Timer(ctx, run, "pause", 300*time.Millisecond).Await(ctx); err != nil {
			return "", err
		}
		// A slow worker may find the timer due already, so only this wait guarantees a replay.
		_, err = work.OnSignal[bool](ctx, run, "shipped").Await(ctx)
		return declined.Code + ", " + declined.Message + ", " + receipt, err
	})
	awaitSuspension(t, c, id)
	noError(t, work.Signal(t.Context(), c, id, "shipped", true))
	if got, want := awaitResult[string](t, c, id), "declined, no funds, receipt"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	mu.Lock()
	defer mu.Unlock()
	if card, wallet := keys["card"], keys["wallet"]; len(card) != 1 || len(wallet) != 2 || wallet[0] != wallet[1] || card[0] == wallet[0] {
		t.Errorf("the steps ran with the keys %v, want card once, and wallet twice with a key of its own", keys)
	}
}

// runHandler submits a job whose kind is its ID, and runs a worker for it until the test ends.
func runHandler[Out any](t *testing.T, c *client.Client, id string, handler func(context.Context, *work.Run, any) (Out, error)) {
	t.Helper()
	_, err := work.Submit(t.Context(), c, id, nil, work.ID(id))
	noError(t, err)
	w := work.NewWorker(c, work.WithLogger(nodetest.Logger(t)), work.WithDrainTimeout(0))
	work.Handle(w, id, handler)
	done := make(chan error, 1)
	go func() { done <- w.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Errorf("worker for %s: %v", id, err)
		}
	})
}

// awaitSuspension waits until a job has been suspended at least once.
func awaitSuspension(t *testing.T, c *client.Client, id string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	for job, err := range work.Watch(ctx, c, id) {
		if err != nil {
			t.Fatalf("%s was not suspended: %v", id, err)
		}
		if job.Runs.Parked != nil || job.Runs.Attempts > 1 {
			return
		}
	}
	t.Fatalf("%s finished without a suspension", id)
}

// awaitResult returns the result of a job, which must complete without a failed attempt.
func awaitResult[T any](t *testing.T, c *client.Client, id string) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	result, err := work.Await[T](ctx, c, id)
	job, statusErr := work.Status(t.Context(), c, id)
	if err := errors.Join(err, statusErr); err != nil || job.Runs.Failures > 0 {
		t.Fatalf("%s: error %v, %d failed attempts, the last with %+v", id, err, job.Runs.Failures, job.Runs.LastFailure)
	}
	return result
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
