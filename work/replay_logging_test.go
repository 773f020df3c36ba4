package work_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/work"
)

func TestLogger_IsSilentInAReplay(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		s.note(fmt.Sprint(s.run.Replaying(ctx)))
		work.Logger(ctx, s.run).With("order", 17).Warn("start")
		branch := func(name string) func(context.Context) error {
			return func(ctx context.Context) error {
				_, err := work.Do(ctx, s.run, name, func(ctx context.Context) (bool, error) {
					work.Logger(ctx, s.run).Warn("inside", "replaying", s.run.Replaying(ctx))
					return true, nil
				})
				work.Logger(ctx, s.run).Warn("joined")
				return err
			}
		}
		if err := s.asGroup(ctx, branch("a"), branch("b")); err != nil {
			return nil, err
		}
		if err := s.shortNap(ctx); err != nil {
			return nil, err
		}
		s.note(fmt.Sprint(s.run.Replaying(ctx)))
		work.Logger(ctx, s.run).Warn("end")
		return "done", nil
	}, func(s *scenario) {
		s.completes("done")
		s.did("false true false")
		s.logs("msg=start job=job order=17", 1)
		s.logs("msg=inside job=job replaying=false", 2)
		s.logs("msg=joined", 2)
		s.logs("msg=end", 1)
	})
}

func TestLogger_DoesNotRepeatTheLastLineOfAMapItem(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "items", []int{0, 1, 2}, 1, func(ctx context.Context, _ int) (any, error) {
			err := s.shortNap(ctx)
			if err == nil {
				work.Logger(ctx, s.run).Warn("last")
			}
			return nil, err
		})
		return "done", err
	}, func(s *scenario) {
		s.completes("done")
		s.logs("msg=last", 3)
	})
}

func TestLogger_LogsALineThatNoRecordedCallFollows(t *testing.T) {
	for name, instead := range map[string]func(context.Context, script) error{
		"new step": func(ctx context.Context, s script) error { return s.do(ctx, "second", nil) },
		"return":   func(context.Context, script) error { return nil },
		"fail":     func(context.Context, script) error { return work.Fail("broken", errors.New("broken")) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				work.Logger(ctx, s.run).Warn("start")
				if err := s.do(ctx, "first", nil); err != nil {
					return nil, err
				}
				if s.note("run") == 1 {
					return nil, errors.New("try again")
				}
				work.Logger(ctx, s.run).Warn("new")
				return nil, instead(ctx, s)
			}, func(s *scenario) {
				_, _ = s.await()
				s.logs("msg=start", 1)
				s.logs("msg=new", 1)
			})
		})
	}
}
