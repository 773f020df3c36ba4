package work_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// waitsFor checks the types and names of the waits of the suspended job.
func (s *scenario) waitsFor(want string) {
	s.Helper()
	s.suspends()
	job, err := work.Status(s.Context(), s.r, "job")
	check(s.T, err)
	var waits []string
	for _, wait := range job.View.Waits {
		waits = append(waits, wait.Type+":"+wait.Name)
	}
	if got := fmt.Sprint(waits); got != want || job.View.Phase != registry.PhaseWaiting {
		s.Errorf("the job is %s, for %s, want %s", job.View.Phase, got, want)
	}
}

func TestView_OmitsAWaitThatLostItsSelect(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if _, err := work.Select(ctx, work.OnSignal[any](ctx, s.run, "approve"), work.Timer(ctx, s.run, "deadline", time.Minute)); err != nil {
			return nil, err
		}
		return work.Timer(ctx, s.run, "grace", 48*time.Hour).Await(ctx)
	}, func(s *scenario) {
		s.waitsFor("[signal:approve time:]")
		time.Sleep(time.Minute)
		s.waitsFor("[time:]")
	})
}

func TestView_NamesSignalsAndQuestions(t *testing.T) {
	send := func(context.Context, uint64) error { return nil }
	play(t, func(ctx context.Context, s script) (any, error) {
		if _, err := work.OnSignal[any](ctx, s.run, "start").Await(ctx); err != nil {
			return nil, err
		}
		scoped := work.Scope(ctx, "order")
		return work.Select(ctx, work.OnSignal[any](scoped, s.run, "stop"), work.Question[any](scoped, s.run, "approve", time.Hour, send))
	}, func(s *scenario) {
		s.waitsFor("[signal:start]")
		s.signal("start", nil)
		s.waitsFor("[signal:stop answer:order/approve time:]")
	})
}
