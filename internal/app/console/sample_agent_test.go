//go:build slow

package console_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/work"
)

// runWorker runs a worker with these handlers until the test ends.
func (s *site) runWorker(t *testing.T, handle func(*work.Worker)) {
	w := work.NewWorker(s.Client, work.WithWorkerID("worker-3"), work.WithConcurrency(6), work.WithLogger(nodetest.Logger(t)))
	handle(w)
	var done sync.WaitGroup
	t.Cleanup(done.Wait)
	done.Go(func() {
		if err := w.Run(t.Context()); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
}

// sampleAgent registers a research agent. It has scopes, children, a retried step and a
// question, and takes about 50 beats until it asks.
func sampleAgent(beat time.Duration) func(*work.Worker) {
	step := func(ctx context.Context, run *work.Run, name string, beats time.Duration, result any) error {
		_, err := work.Do(ctx, run, name, func(ctx context.Context) (any, error) {
			retry.Sleep(ctx, beats*beat)
			return result, ctx.Err()
		})
		return err
	}
	search := func(ctx context.Context, run *work.Run, query string) (int, error) {
		if err := step(ctx, run, "fetch", time.Duration(len(query)), "12 pages"); err != nil {
			return 0, err
		}
		return 3, step(ctx, run, "rank", 3, []int{7, 2, 9})
	}
	var drafts atomic.Int32
	draft := func(ctx context.Context, run *work.Run) (string, error) {
		const text = "Heat pumps work in cold climates. In three field trials, air-source units delivered at least twice " +
			"the heat that they drew as electricity, down to -20 °C. Defrosting costs about 5% of the yearly output."
		first := drafts.Add(1) == 1
		for i, word := range strings.SplitAfter(text, " ") {
			if first && i == 20 {
				return "", errors.New("model API: 529 overloaded")
			}
			fmt.Fprint(work.Stream(ctx, run, "answer"), word)
			retry.Sleep(ctx, beat/4)
		}
		return text, nil
	}
	research := func(ctx context.Context, run *work.Run, _ any) (any, error) {
		queries := []string{"field trials", "costs", "defrosting"}
		if err := step(ctx, run, "plan", 6, map[string]any{"queries": queries}); err != nil {
			return nil, err
		}
		fmt.Fprintln(work.Stream(ctx, run, "answer"), "Searching for:", strings.Join(queries, ", "))
		tools := work.Scope(ctx, "search")
		var searches []*work.Future[int]
		for _, query := range queries {
			searches = append(searches, work.Spawn[int](tools, run, query, "search", query))
		}
		if _, err := work.All(tools, searches...); err != nil {
			return nil, err
		}
		writing := work.Scope(ctx, "write")
		if err := step(writing, run, "outline", 4, []string{"efficiency", "costs"}); err != nil {
			return nil, err
		}
		report, err := work.Do(writing, run, "draft", func(ctx context.Context) (string, error) { return draft(ctx, run) }, work.StepBackoff(5*beat, 5*beat))
		if err != nil {
			return nil, err
		}
		prompt := work.Prompt{Title: "Publish the report?", Payload: map[string]string{"to": "reports/heat-pumps"}}
		approval, err := work.QuestionWith[bool](ctx, run, "approve", 25*time.Hour, prompt).Await(ctx)
		if err != nil {
			return nil, err
		}
		return map[string]string{"report": report, "approval": fmt.Sprint(approval)}, step(ctx, run, "publish", 5, "reports/heat-pumps")
	}
	return func(w *work.Worker) {
		work.Handle(w, "search", search)
		work.Handle(w, "research", research)
	}
}
