package worktest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// research spawns a child for each name, races another against a timer, and cleans up after a
// cancellation. It reports the sum of its children's results.
func research(sum *int, names ...string) func(*work.Worker) {
	return func(w *work.Worker) {
		work.Handle(w, "search", func(_ context.Context, _ *work.Run, name string) (int, error) {
			if name == "bad" {
				return 0, work.Fail("busy", errors.New("429"))
			}
			return len(name), nil
		})
		work.Handle(w, "research", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			var searches []*work.Future[int]
			for _, name := range names {
				searches = append(searches, work.Spawn[int](ctx, run, name, "search", name))
			}
			hits, err := work.All(ctx, searches...)
			if err != nil {
				return 0, err
			}
			*sum = 0
			for _, n := range hits {
				*sum += n
			}
			_, err = work.Select(ctx, work.Spawn[int](ctx, run, "slow", "unserved", nil), work.Timer(ctx, run, "deadline", time.Minute))
			if err != nil && ctx.Err() != nil {
				_, _ = work.Do(context.WithoutCancel(ctx), run, "refund", func(context.Context) (int, error) { return 0, nil })
			}
			return *sum, err
		})
	}
}

func must[T any](t *testing.T) func(T, error) T {
	return func(value T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// historyAfter runs a job for a while, cancels it if asked to, and exports it with its children.
func historyAfter(t *testing.T, d time.Duration, cancel bool, names ...string) (history []byte) {
	worktest.Run(t, research(new(int), names...), func(t *testing.T, r work.Registry) {
		ctx := t.Context()
		must[work.Job](t)(work.Submit(ctx, r, "research", nil, work.ID("run"), work.CleanupTimeout(time.Hour)))
		time.Sleep(d)
		if cancel {
			must[any](t)(nil, work.Cancel(ctx, r, "run", "enough"))
			must[work.Job](t)(work.AwaitTree(ctx, r, "run"))
		}
		history = must[[]byte](t)(json.Marshal(journal.History{
			Record:   must[registry.ProcessRecord](t)(r.GetProcess(ctx, "run")),
			Events:   must[registry.Page[registry.ProcessEvent]](t)(r.EventsAfter(ctx, "run", 0, registry.PageRequest{})).Items,
			Children: must[registry.Page[registry.ProcessRecord]](t)(r.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: "run"}, registry.PageRequest{})).Items,
		}))
	})
	return history
}

func TestReplay_GivesAHandlerTheResultsOfItsChildren(t *testing.T) {
	many := strings.Fields("a b c d e f g h i j k l") // enough to be read as a list
	for name, c := range map[string]struct {
		after  time.Duration
		cancel bool
		names  []string
		sum    int
		want   string
	}{
		"completed":          {2 * time.Minute, false, []string{"a", "bb"}, 3, "<nil>"},
		"with many children": {2 * time.Minute, false, many, 12, "<nil>"},
		"waiting":            {10 * time.Second, false, []string{"a", "bb"}, 3, work.ErrWaiting.Error()},
		"cleaned up":         {10 * time.Second, true, []string{"a", "bb"}, 3, work.ErrCancelRequested.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			sum := 0
			report := worktest.Replay(t, historyAfter(t, c.after, c.cancel, c.names...), research(&sum, c.names...))
			if report.Err() != nil || sum != c.sum || !strings.Contains(fmt.Sprint(report.Returned), c.want) {
				t.Errorf("sum %d, %+v: %v", sum, report, report.Err())
			}
		})
	}
	t.Run("failed", func(t *testing.T) {
		report := worktest.Replay(t, historyAfter(t, 10*time.Second, false, "a", "bad"), research(new(int), "a", "bad"))
		if report.Err() != nil || !strings.Contains(fmt.Sprint(report.Returned), "429") {
			t.Errorf("%+v: %v", report, report.Err())
		}
	})
	t.Run("with a renamed child", func(t *testing.T) {
		report := worktest.Replay(t, historyAfter(t, 2*time.Minute, false, "a", "b"), research(new(int), "a", "c"))
		if !strings.Contains(fmt.Sprint(report.Err()), "expected child 'b' in turn 0, but found child 'c'") {
			t.Errorf("%+v", report)
		}
	})
}

func TestChildren_SurviveEveryKillPoint(t *testing.T) {
	slowtest.Mark(t)
	var points []string
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		points = append(points, t.Name())
		start(func(w *work.Worker, _ work.Registry) { research(new(int), "a", "bb")(w) })
		must[work.Job](t)(work.Submit(t.Context(), r, "research", nil, work.ID("run")))
		sum := must[int](t)(work.Await[int](t.Context(), r, "run"))
		job := must[work.Job](t)(work.AwaitTree(t.Context(), r, "run"))
		if sum != 3 || *job.Descendants != (registry.TreeCounts{Completed: 2, Cancelled: 1}) {
			t.Errorf("sum %d, descendants %+v", sum, job.Descendants)
		}
	})
	for _, want := range []string{"after_spawn_a_of_run_was_stored", "before_the_result_of_run>bb_was_stored"} {
		if !slices.Contains(points, t.Name()+"/"+want) {
			t.Errorf("no kill point %s in %v", want, points)
		}
	}
}
