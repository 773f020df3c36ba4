package work_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestMap_RunsEveryItemWithinItsLimit(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		began := time.Now()
		doubled, err := work.Map(ctx, s.run, "double", []int{1, 2, 3, 4, 5}, 2, func(ctx context.Context, n int) (int, error) {
			return work.Do(ctx, s.run, "call", func(context.Context) (int, error) {
				s.note(fmt.Sprint(n, "@", time.Since(began).Round(time.Second)))
				time.Sleep(time.Duration(n) * time.Second)
				if n%2 == 0 {
					return 0, work.Fail(fmt.Sprint("even-", n), errors.New("no"))
				}
				return 2 * n, nil
			})
		})
		return fmt.Sprint(doubled, " ", codeOf(err)), s.nap(ctx)
	}, func(s *scenario) {
		s.completes("[2 0 6 0 10] even-2")
		slices.Sort(s.effects)
		s.did("1@0s 2@0s 3@1s 4@2s 5@4s")
		s.ran(2, 0)
	})
}

func TestMap_OneContinueRunsAllFailedItemsAgain(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "m", []string{"a", "b", "c"}, 1, func(ctx context.Context, item string) (any, error) {
			if item == "b" {
				return nil, s.do(ctx, item, nil)
			}
			return nil, s.do(ctx, item, s.down())
		})
		return "ok", err
	}, func(s *scenario) {
		s.fails("down", `step "m/0/a" failed`)
		s.deployed.Store(true)
		check(s.T, s.resume(registry.Continuation{From: "work.end"}))
		s.completes("ok")
		s.did("a b c a c")
	})
}

func TestMap_RejectsAnInvalidLimitAndReportsAPanic(t *testing.T) {
	for limit, want := range map[int]string{0: work.FailureInvalidStep, 1: work.FailurePanic} {
		play(t, func(ctx context.Context, s script) (any, error) {
			return work.Map(ctx, s.run, "items", []int{1}, limit, func(context.Context, int) (int, error) { panic("no") })
		}, func(s *scenario) { s.fails(want, "") }, work.Attempts(1))
	}
}

func TestMap_LateItemWakesTheJob(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return work.Map(ctx, s.run, "m", []string{"reply", "pause", "request"}, 2, func(ctx context.Context, item string) (any, error) {
			switch item {
			case "reply":
				return nil, s.listen(ctx, item)
			case "pause":
				return nil, s.shortNap(ctx)
			}
			return nil, s.do(ctx, item, nil)
		})
	}, func(s *scenario) {
		time.Sleep(5 * time.Minute)
		s.did("request")
	})
}

func TestMap_ItemAfterAWaitingOneDoesNotWakeTheJob(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		return work.Map(ctx, s.run, "m", []string{"a", "b"}, 1, func(ctx context.Context, item string) (any, error) {
			return nil, s.listen(ctx, item)
		})
	}, func(s *scenario) {
		time.Sleep(time.Hour)
		s.ran(1, 0)
	})
}

func TestMap_ItemsThatFailedOutsideStepsCatchUpWithinTheLimit(t *testing.T) {
	for _, limit := range []int{1, 2} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			var running, most atomic.Int64
			playStrict(t, func(ctx context.Context, s script) (any, error) {
				sent, err := work.Map(ctx, s.run, "m", []int{0, 1, 2, 3, 4, 5}, limit, func(ctx context.Context, n int) (int, error) {
					if s.run.Attempt() == 1 && n >= 1 && n <= 3 {
						return 0, errors.New("cannot parse")
					}
					_, err := work.Do(ctx, s.run, "send", func(context.Context) (any, error) {
						if now := running.Add(1); now > int64(limit) {
							most.Store(now)
						}
						defer running.Add(-1)
						s.note(fmt.Sprint(n))
						time.Sleep(time.Second)
						return nil, nil
					})
					if err != nil || n == 0 || n > 3 {
						return n, err
					}
					return n, s.nap(ctx)
				})
				return sent, err
			}, func(s *scenario) {
				s.completes("[0 1 2 3 4 5]")
				slices.Sort(s.effects)
				s.did("0 1 2 3 4 5")
				if most.Load() > 0 {
					s.Errorf("%d items ran at once", most.Load())
				}
			})
		})
	}
}

func TestMap_StepErrorDoesNotHideAnotherError(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "m", []string{"declined", "ship"}, 2, func(ctx context.Context, item string) (any, error) {
			if item == "declined" {
				return nil, s.do(ctx, item, s.down())
			}
			if s.run.Attempt() == 1 {
				return nil, errors.New("try again")
			}
			return nil, s.do(ctx, item, nil)
		})
		if codeOf(err) == "down" {
			return "handled", nil
		}
		return nil, err
	}, func(s *scenario) {
		s.completes("handled")
		s.didInAnyOrder("declined ship")
	})
}
