package work_test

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
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// lines returns the entries of the job's journal that have one of the kinds.
func (s *scenario) lines(kinds ...journal.Kind) (lines []journal.Line) {
	var history journal.History
	check(s.T, json.Unmarshal(s.history(), &history))
	for i := range history.Events {
		if entry := journal.Parse(&history.Events[i]); entry != nil && slices.Contains(kinds, entry.Kind) {
			lines = append(lines, entry.Describe())
		}
	}
	return lines
}

func lookUpOrder(context.Context) (string, error) { return "", errors.New("no such order") }

// stackError prints a stack, as the errors of github.com/pkg/errors do.
type stackError struct{ error }

func (e stackError) Format(f fmt.State, _ rune) {
	fmt.Fprint(f, e.error)
	if f.Flag('+') {
		fmt.Fprint(f, "\nshop.charge\n\tshop.go:12"+strings.Repeat("\nshop.retry", 1000)+"\nmain.main")
	}
}

func TestStepTitle_IsStoredWithArgumentsAndSomeTracebacks(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "tool/1", lookUpOrder, work.StepTitle("look_up_order"), work.StepArguments("<a>", 7, func() {}, strings.Repeat("é", 1000)),
			work.StepAttempts(10), work.StepBackoff(time.Millisecond, time.Millisecond))
	}, func(s *scenario) {
		s.fails(work.FailureHandler, "no such order")
		var traced []uint64
		for _, line := range s.lines(journal.KindRetry, journal.KindFailure) {
			if line.Name != "tool/1" || line.Title != "look_up_order" || !strings.HasPrefix(line.Arguments, `"<a>", 7, <func()>, "éé`) || len(line.Arguments) > 1024 {
				t.Errorf("the entry is %+v", line)
			}
			if line.Traceback == "" {
				continue
			}
			traced = append(traced, line.Attempts)
			function, _, _ := strings.Cut(line.Traceback, "\n")
			if !strings.HasSuffix(function, "work_test.lookUpOrder") || strings.Count(line.Traceback, "debugging_test.go:") != 2 || strings.Contains(line.Traceback, "/work.") {
				t.Errorf("the traceback is\n%s", line.Traceback)
			}
		}
		if fmt.Sprint(traced) != "[1 2 3 4 8 10]" || len(s.lines(journal.KindTraceback)) > 0 {
			t.Errorf("the failures %v have a traceback, and the handler has %+v", traced, s.lines(journal.KindTraceback))
		}
	})
}

func TestTraceback_OfAStepInABranchHidesTheWorkersFrames(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Go(ctx, s.run, func(ctx context.Context) (string, error) {
			return work.Do(ctx, s.run, "look up", lookUpOrder, work.StepAttempts(1))
		}).Await(ctx)
	}, func(s *scenario) {
		s.fails(work.FailureHandler, "no such order")
		text := s.lines(journal.KindFailure)[0].Traceback
		if strings.Count(text, "debugging_test.go:") != 2 || strings.Contains(text, "/work.") || strings.Contains(text, "/work/internal/") {
			t.Errorf("the traceback is\n%s", text)
		}
	})
}

func TestRun_ZeroValueServesAHandlersUnitTest(t *testing.T) {
	var run work.Run
	if _, canceled := run.CancelRequested(); canceled || run.ID() != "" || run.Attempt() != 0 {
		t.Errorf("job %q, attempt %d, canceled: %v", run.ID(), run.Attempt(), canceled)
	}
}

func TestTraceback_OfAHandlerIsANote(t *testing.T) {
	play(t, func(_ context.Context, s script) (any, error) {
		return nil, fmt.Errorf("attempt %d: %w", s.runs.Load(), stackError{errors.New("declined")})
	}, func(s *scenario) {
		s.fails(work.FailureHandler, "attempt 6")
		var messages []string
		for _, line := range s.lines(journal.KindTraceback) {
			messages = append(messages, strings.TrimSuffix(line.Error.Message, ": declined"))
			if text := line.Traceback; !strings.Contains(text, "shop.go:12") || !strings.HasSuffix(text, "main.main") || len(text) > 8<<10 {
				t.Errorf("the traceback has %d bytes: %.100s", len(text), text)
			}
		}
		if got := strings.Join(messages, ", "); got != "attempt 1, attempt 2, attempt 3, attempt 4, attempt 6" {
			t.Errorf("there are notes of %s", got)
		}
	}, work.Attempts(6))
}

func TestWithoutTracebacks_StoresNoStack(t *testing.T) {
	s := new(scenario)
	worktest.Run(t, s.setup(func(ctx context.Context, s script) (any, error) {
		_, _ = work.Do(ctx, s.run, "fails", lookUpOrder)
		_, _ = work.Do(ctx, s.run, "panics", func(context.Context) (any, error) { panic("in a step") })
		panic("in the handler")
	}), func(t *testing.T, r work.Registry) {
		s.T, s.r = t, r
		submit(t, r, "job", nil, work.Attempts(1))
		s.fails(work.FailurePanic, "in the handler")
		if history := string(s.history()); strings.Contains(history, ".go") || !strings.Contains(history, "in a step") {
			t.Errorf("the history is %s", history)
		}
	}, work.WithoutTracebacks())
}

func TestLogger_WritesToTheStreamAndNeverFailsTheJob(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		outer := work.Logger(ctx, s.run)
		_, err := work.Do(ctx, s.run, "charge", func(ctx context.Context) (any, error) {
			work.Logger(ctx, s.run).Info("charging", "cents", 500)
			outer.Warn("from outside")
			return nil, nil
		})
		return "done", errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.completes("done")
		bySource := make(map[string]string)
		for chunk, err := range work.Follow(s.Context(), s.r, "job", "log", "") {
			check(t, err)
			bySource[chunk.Source] += chunk.Text
		}
		if all := fmt.Sprint(bySource); strings.Count(bySource["charge"], "msg=charging cents=500\n") != 1 || !strings.Contains(all, "from outside") {
			t.Errorf("the stream has %s", all)
		}
		s.logs("msg=charging job=job cents=500", 1)
	})
}
