package workflow_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// countingLog counts the commits of a registry.
type countingLog struct {
	decide.Log
	commits atomic.Int64
}

func (l *countingLog) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	result, err := l.Log.Propose(ctx, decision)
	if err == nil {
		l.commits.Add(1)
	}
	return result, err
}

func TestCommits(t *testing.T) {
	count := func(name string, serve func(x *fixture)) int64 {
		var counter countingLog
		inBubble(t, name, func(x *fixture) {
			x.r.Registry = decide.Through(x.r.Registry, func(log decide.Log) decide.Log {
				counter.Log = log
				return &counter
			})
			x.submit()
			serve(x)
			x.completes("")
		})
		return counter.commits.Load()
	}
	steps := sequence(step("a", works), step("b", works), step("c", works))
	plain := count("plain", func(x *fixture) { x.servePlain(steps) })
	workflow := count("workflow", func(x *fixture) { x.serve(steps) })
	timed := count("unfired_timeout", func(x *fixture) { x.serve(within("t", time.Hour, steps)) })
	t.Logf("commits: %d in a plain job, %d in a workflow, %d with a timeout", plain, workflow, timed)
	if workflow < 3 || workflow > plain || timed != workflow {
		t.Error("want a commit for each step, no more than in a plain job, and none for the timeout")
	}
}

func TestMap_DoesNotReplayForEachQuickChild(t *testing.T) {
	inBubble(t, "one at a time", func(x *fixture) {
		x.start(mapOver(1, numbered(30, func(string) program { return spawn("child", "works") })...))
		x.completes(strings.TrimSpace(strings.Repeat("works ", 30)))
		if claims := x.status().Runs.Attempts; claims > 2 {
			x.Errorf("the parent was claimed %d times, want at most twice", claims)
		}
	})
}

// BenchmarkReplay measures an attempt that replays sequential steps, from its wake-up to its suspension.
func BenchmarkReplay(b *testing.B) {
	for _, steps := range []int{1000, 10_000} {
		for _, handler := range []string{"plain", "strict", "workflow"} {
			name := fmt.Sprintf("steps=%d/handler=%s", steps, handler)
			b.Run(name+"/journal=cached", func(b *testing.B) { benchmarkReplay(b, steps, handler) })
			b.Run(name+"/journal=read", func(b *testing.B) { benchmarkReplay(b, steps, handler, work.WithJournalCache(0)) })
		}
	}
}

func benchmarkReplay(b *testing.B, steps int, handler string, opts ...work.WorkerOption) {
	fn := func(ctx context.Context, run *work.Run, _ any) (any, error) {
		for i := range steps {
			if _, err := work.Do(ctx, run, fmt.Sprint("step ", i), func(context.Context) (int, error) { return i, nil }); err != nil {
				return nil, err
			}
		}
		return work.OnSignal[any](ctx, run, "never").Await(ctx)
	}
	r := memory.New()
	outcomes := make(chan work.Outcome, 1)
	observer := work.WithObserver(func(attempt work.Settled) { outcomes <- attempt.Outcome })
	w := work.NewWorker(r, append(opts, observer, work.WithLogger(slog.New(slog.DiscardHandler)))...)
	switch handler {
	case "plain":
		work.Handle(w, "job", fn)
	case "strict":
		work.HandleWith(w, "job", fn, work.HandlerVersion(1))
	default:
		work.HandleWorkflow(w, "job", fn)
	}
	var running sync.WaitGroup
	running.Go(func() {
		if err := w.Run(b.Context()); err != nil {
			b.Error(err)
		}
	})
	b.Cleanup(running.Wait)
	awaitSuspension := func(_ any, err error) {
		if err != nil {
			b.Fatal(err)
		}
		if outcome := <-outcomes; outcome != work.OutcomeWaiting {
			b.Fatalf("the attempt's outcome is %s", outcome)
		}
	}
	awaitSuspension(work.Submit(b.Context(), r, "job", nil, work.ID("job")))
	b.ReportAllocs()
	for b.Loop() {
		awaitSuspension(jobs.EndWait(b.Context(), r, "job"))
	}
}

func TestEventsOfSequentialSteps(t *testing.T) {
	inBubble(t, "one_each", func(x *fixture) {
		x.start(sequence(step("a", works), step("b", works), step("c", works)))
		x.completes("")
		x.equal("the number of turns entries", len(x.entries(journal.KindTurns)), "0")
	})
	// A continue from work.end makes the later results pending, by discarding their turns entries.
	inBubble(t, "two_each_from_a_failure", func(x *fixture) {
		x.start(sequence(step("a", works), orElse(step("b", down), step("c", works))))
		x.awaitEnd()
		x.equal("the number of turns entries", len(x.entries(journal.KindTurns)), "2")
	})
}
