package work_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// The deprecated calls: what they now get right, and what released programs rely on.

var errBusy = errors.New("busy")

type statusError struct {
	Status int
	Secret string
}

func (e *statusError) Error() string { return fmt.Sprint("status ", e.Status) }

func (s script) step(ctx context.Context, name, effect string, fails error) (string, error) {
	return work.Step(ctx, s.run, name, s.effect(effect, fails))
}

func (s script) sleep(ctx context.Context) error { return work.Sleep(ctx, s.run, time.Second) }

func TestStep_InALoopGetsItsOwnResult(t *testing.T) {
	_, missing := os.Stat("no such file")
	fails := map[string]error{"a": fmt.Errorf("a: %w", errBusy), "b": fmt.Errorf("b: %w", &statusError{404, "hunter2"}), "d": missing}
	play(t, func(ctx context.Context, s script) (any, error) {
		var pages []string
		for _, url := range []string{"a", "b", "c", "d", "e"} {
			page, err := s.step(ctx, "fetch", url, fails[url])
			status, _ := errors.AsType[*statusError](err)
			if err != nil && !errors.Is(err, errBusy) && !errors.Is(err, fs.ErrNotExist) && (status == nil || status.Status != 404) {
				return nil, err
			}
			pages = append(pages, page)
		}
		return pages, s.sleep(ctx)
	}, func(s *scenario) {
		s.completes("[  c  e]")
		s.did("a b c d e")
		s.logs("carried on after work.Step failed", 1)
		s.logs("diverged", 0)
		if history := string(s.history()); strings.Contains(history, "hunter2") {
			s.Errorf("the journal discloses a field of an error: %s", history)
		}
	})
}

func TestStep_ReplaySkipsNestedCalls(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		var receipts []string
		for _, customer := range []string{"a", "b"} {
			// The inner calls use the captured context, as released programs may.
			receipt, err := work.Step(ctx, s.run, "bill "+customer, func(context.Context) (string, error) {
				approval, err := work.WaitFor[string](ctx, s.run, "approve")
				if err != nil {
					return "", err
				}
				return s.step(ctx, "charge", customer+approval, nil)
			})
			receipts = append(receipts, receipt)
			if err != nil || s.sleep(ctx) != nil {
				return nil, err
			}
		}
		return receipts, nil
	}, func(s *scenario) {
		s.signal("approve", "1")
		s.suspends()
		s.did("a1")
		s.signal("approve", "2")
		s.completes("[a1 b2]")
		s.logs("did not ask for", 0)
	})
}

func TestStep_ReplayOfOverlappingCallsFailsTheJob(t *testing.T) {
	for _, replays := range []bool{false, true} {
		play(t, func(ctx context.Context, s script) (any, error) {
			price := func(ctx context.Context) error {
				_, err := work.Step(ctx, s.run, "price", s.slow("price", time.Second))
				return err
			}
			if err := group(ctx, price, price, price); err != nil || !replays {
				return nil, err
			}
			return nil, s.sleep(ctx)
		}, func(s *scenario) {
			if replays {
				s.fails(work.FailureInvalidStep, `step "price" ran at the same time`)
			} else {
				s.completes("<nil>")
			}
			s.did("price price price")
		})
	}
}

func TestStep_RetryLoopWorksAsReleased(t *testing.T) {
	for diverges, retries := range []func(error) bool{
		func(err error) bool { return errors.Is(err, errBusy) },
		func(err error) bool { return err == errBusy }, // which a stand-in cannot satisfy
	} {
		play(t, func(ctx context.Context, s script) (any, error) {
			for {
				paid, err := work.Step(ctx, s.run, "pay", func(context.Context) (string, error) {
					if s.note("pay") < 3 {
						return "", errBusy
					}
					return "paid", nil
				})
				if err == nil {
					return paid, s.sleep(ctx)
				} else if !retries(err) {
					_, _ = s.step(ctx, "give up", "give up", nil)
					return nil, err
				}
			}
		}, func(s *scenario) {
			s.completes("paid")
			s.did("pay pay pay")
			s.ran(2, 0)
			s.logs("diverged", diverges)
		})
	}
}

func TestStep_RunsAgainAfterAFailureAsReleased(t *testing.T) {
	for _, test := range []struct {
		name, effects string
		failures      uint64
		then          func(context.Context, script) error
	}{
		{"after a clean-up step and an error", "pay clean pay", 1, func(ctx context.Context, s script) error {
			_, _ = s.step(ctx, "clean", "clean", nil)
			return errors.New("another error")
		}},
		{"after a snooze", "pay pay", 0, func(context.Context, script) error { return work.Snooze(time.Minute) }},
		{"after a wait", "pay pay", 0, func(ctx context.Context, s script) error {
			_, err := work.WaitFor[any](ctx, s.run, "fixed")
			return err
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				paid, err := s.step(ctx, "pay", "pay", map[bool]error{true: errBusy}[s.run.Attempt() == 1])
				if err != nil {
					return nil, test.then(ctx, s)
				}
				return paid, nil
			}, func(s *scenario) {
				time.Sleep(time.Millisecond)
				s.signal("fixed", nil)
				s.completes("pay")
				s.did(test.effects)
				s.ran(2, test.failures)
			})
		})
	}
}

func TestStep_RunsAfterCancelAsReleased(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, _ = work.Step(ctx, s.run, "slow", s.slow("slow", time.Hour))
		return s.step(ctx, "refund", "refund", nil)
	}, func(s *scenario) {
		time.Sleep(time.Second)
		check(s.T, work.Cancel(s.Context(), s.r, "job", ""))
		s.completes("refund")
	})
}

func TestStep_IsInterchangeableWithDo(t *testing.T) {
	for _, startsWithDo := range []bool{false, true} {
		play(t, func(ctx context.Context, s script) (paid any, err error) {
			if startsWithDo != s.deployed.Load() {
				paid, err = work.Do(ctx, s.run, "pay/1", s.effect("pay", nil))
			} else {
				paid, err = s.step(ctx, "pay/1", "pay", nil)
			}
			return paid, errors.Join(err, s.nap(ctx))
		}, func(s *scenario) {
			s.suspends()
			s.deployed.Store(true)
			s.completes("pay")
			s.did("pay")
		})
	}
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.deployed.Load() {
			return nil, s.do(ctx, "pay", nil)
		}
		_, _ = s.step(ctx, "pay", "a", nil)
		_, _ = s.step(ctx, "pay", "b", nil)
		return nil, s.nap(ctx)
	}, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		s.fails(work.FailureInvalidStep, "several results")
	})
}

func TestDeprecatedCalls_SignalDecodedBeforeADeployIsNotSkipped(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.deployed.Load() {
			return work.WaitFor[int](ctx, s.run, "go")
		}
		value, err := work.WaitFor[string](ctx, s.run, "go")
		return value, errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.signal("go", "text")
		s.suspends()
		s.deployed.Store(true)
		time.Sleep(time.Minute)
		s.deployed.Store(false)
		s.completes("text")
	})
}
