package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// fleet runs many jobs of one handler on a fake clock. The input of each is its number.
type fleet struct {
	*testing.T
	r     work.Registry
	began time.Time

	mu            sync.Mutex
	running, most int
	starts        []string
	times         []time.Duration
}

type fleetHandler func(ctx context.Context, run *work.Run, f *fleet, n int) error

func runFleet(t *testing.T, handler fleetHandler, test func(f *fleet)) {
	t.Helper()
	f := new(fleet)
	worktest.Run(t, func(w *work.Worker) {
		work.HandleWith(w, "job", func(ctx context.Context, run *work.Run, n int) (any, error) { return nil, handler(ctx, run, f, n) }, work.HandlerVersion(1))
	}, func(t *testing.T, r work.Registry) {
		f.T, f.r, f.began = t, r, time.Now()
		test(f)
	})
}

// call runs a step that takes d, and counts it.
func (f *fleet) call(ctx context.Context, run *work.Run, name string, d time.Duration, opts ...work.StepOption) error {
	_, err := work.Do(ctx, run, name, func(context.Context) (any, error) {
		f.enter(run.ID() + "/" + name)
		defer f.leave()
		time.Sleep(d)
		return nil, nil
	}, opts...)
	return err
}

func (f *fleet) enter(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running++
	f.most = max(f.most, f.running)
	f.starts, f.times = append(f.starts, name), append(f.times, time.Since(f.began))
}

func (f *fleet) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running--
}

func (f *fleet) limit(key string, limit registry.Limit) {
	f.Helper()
	target := registry.LimitTarget{Key: key, Each: strings.HasSuffix(key, "/")}
	check(f.T, f.r.(registry.Limits).SetLimit(f.Context(), target, limit))
}

// submit submits the jobs from first to last, so far apart that they ask in that order.
func (f *fleet) submit(first, last int, opts ...work.Option) {
	f.Helper()
	for n := first; n <= last; n++ {
		_, err := work.Submit(f.Context(), f.r, "job", n, append(opts, work.ID(fmt.Sprint(n)))...)
		check(f.T, err)
		time.Sleep(100 * time.Millisecond)
	}
}

func (f *fleet) await(n int) error {
	ctx, cancel := context.WithTimeout(f.Context(), 2*time.Hour)
	defer cancel()
	_, err := work.Await[any](ctx, f.r, fmt.Sprint(n))
	return err
}

// complete waits for the jobs up to last, and checks that no step is left under any key.
func (f *fleet) complete(last int) {
	f.Helper()
	for n := 1; n <= last; n++ {
		check(f.T, f.await(n))
	}
	keys, err := f.r.(registry.Limits).ListLimitKeys(f.Context(), "", registry.PageRequest{})
	if err != nil || len(keys.Items) > 0 {
		f.Errorf("the keys in use are %+v, %v", keys.Items, err)
	}
}

func (f *fleet) job(n int) work.Job {
	f.Helper()
	job, err := work.Status(f.Context(), f.r, fmt.Sprint(n))
	check(f.T, err)
	return job
}

func (f *fleet) started(want string) {
	f.Helper()
	if got := strings.Join(f.starts, " "); got != want {
		f.Errorf("the steps started in the order %q, want %q", got, want)
	}
}

func slots(n uint64) registry.Limit { return registry.Limit{Running: &n} }

func tokensPerMinute(n uint64) registry.Limit {
	return registry.Limit{UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{{Unit: "tokens", Amount: n, PerMs: 60_000}}}}
}

func tokens(n uint64) work.StepOption { return work.StepEstimate(work.Units{"tokens": n}) }

var underAPI = work.StepLimitKeys("api")

func oneCall(ctx context.Context, run *work.Run, f *fleet, _ int) error {
	return f.call(ctx, run, "a", 3*time.Second, underAPI)
}

func TestStepLimitKeys_WakeWaitersInOrderAndOnce(t *testing.T) {
	runFleet(t, oneCall, func(f *fleet) {
		f.limit("api", slots(2))
		f.submit(1, 6)
		time.Sleep(time.Second)
		if waits := f.job(6).View.Waits; !slices.Contains(waits, registry.OpenWait{Type: "limit", Name: "api"}) {
			t.Errorf("the last job waits for %+v", waits)
		}
		f.complete(6)
		f.started("1/a 2/a 3/a 4/a 5/a 6/a")
		if attempts := f.job(6).Runs.Attempts; f.most != 2 || attempts != 2 {
			t.Errorf("%d steps ran at once, and the last job had %d attempts", f.most, attempts)
		}
	})
}

func TestStepLimitKeys_JobsThatCannotResumeDoNotIdleAKey(t *testing.T) {
	const stuck = 8
	obstacles := map[string]func(f *fleet){
		"paused key": func(f *fleet) { f.limit("own", slots(0)) },
		"full key": func(f *fleet) {
			f.limit("own", slots(1))
			f.submit(0, 0, work.LimitKeys("own"))
		},
	}
	handler := func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		if n == 0 {
			return f.call(ctx, run, "long", 2*time.Minute)
		}
		return f.call(ctx, run, "a", 0, underAPI)
	}
	for name, obstruct := range obstacles {
		t.Run(name, func(t *testing.T) {
			runFleet(t, handler, func(f *fleet) {
				f.limit("api", slots(0))
				f.submit(1, stuck, work.LimitKeys("own"))
				f.submit(stuck+1, stuck+1)
				time.Sleep(time.Minute)
				obstruct(f)
				f.getsThrough(stuck + 1)
				f.limit("own", slots(stuck))
				time.Sleep(2 * time.Minute)
				f.complete(stuck + 1)
			})
		})
	}
}

func TestStepLimitKeys_AKindWithoutAWorkerDoesNotIdleAKey(t *testing.T) {
	runFleet(t, oneCall, func(f *fleet) {
		f.limit("api", slots(0))
		gone := work.NewWorker(f.r)
		work.Handle(gone, "gone", func(ctx context.Context, run *work.Run, _ any) (any, error) { return nil, oneCall(ctx, run, f, 0) })
		for range 8 {
			_, err := work.Submit(f.Context(), f.r, "gone", nil)
			check(t, err)
		}
		ctx, cancel := context.WithTimeout(f.Context(), time.Minute)
		defer cancel()
		check(t, gone.Run(ctx))
		f.submit(1, 1)
		f.getsThrough(1)
	})
}

// getsThrough opens the key api, and checks that a job waits for at most one hold to lapse.
func (f *fleet) getsThrough(n int) {
	f.Helper()
	opened := time.Now()
	f.limit("api", slots(1))
	check(f.T, f.await(n))
	if took := time.Since(opened); took > time.Minute/3 {
		f.Errorf("job %d took %v of simulated time", n, took)
	}
}

func TestStepLimitKeys_AnAtMostOnceJobWaitsInPlace(t *testing.T) {
	runFleet(t, oneCall, func(f *fleet) {
		f.limit("api", slots(1))
		f.submit(1, 3, work.Once())
		f.complete(3)
		f.started("1/a 2/a 3/a")
	})
}

func TestStepLimitKeys_ARateSpacesTheStepsOfOneJob(t *testing.T) {
	for name, opts := range map[string][]work.Option{"alone": nil, "with the job's key": {work.LimitKeys("api")}} {
		t.Run(name, func(t *testing.T) {
			runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, _ int) error {
				return cmp.Or(f.call(ctx, run, "a", 0, underAPI), f.call(ctx, run, "b", 0, underAPI), f.call(ctx, run, "c", 0, underAPI))
			}, func(f *fleet) {
				f.limit("api", registry.Limit{Starts: 1, PerMs: 10_000})
				f.submit(1, 1, opts...)
				f.complete(1)
				if f.times[1]-f.times[0] < 10*time.Second || f.times[2]-f.times[1] < 10*time.Second || f.times[2] > 35*time.Second {
					t.Errorf("the steps started after %v", f.times)
				}
			})
		})
	}
}

func TestStepLimitKeys_OneStepAtATimeBorrowsFromItsJob(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, _ int) error {
		_, err := work.Map(ctx, run, "all", make([]int, 3), 3, func(ctx context.Context, _ int) (any, error) {
			return nil, f.call(ctx, run, "a", 3*time.Second, underAPI)
		})
		return err
	}, func(f *fleet) {
		f.limit("api", slots(1))
		f.submit(1, 2, work.LimitKeys("api"))
		f.complete(2)
		if took := time.Since(f.began); f.most != 1 || took > 21*time.Second {
			t.Errorf("%d steps ran at once, and all took %v", f.most, took)
		}
	})
}

func TestStepLimitKeys_AStepGetsThroughTwoBusyKeys(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		if n == 1 {
			return f.call(ctx, run, "both", 0, work.StepLimitKeys("0", "1"))
		}
		for i := range 20 {
			if err := f.call(ctx, run, fmt.Sprint(i), time.Duration(7+n)*time.Second, work.StepLimitKeys(fmt.Sprint(n%2))); err != nil {
				return err
			}
		}
		return nil
	}, func(f *fleet) {
		f.limit("0", slots(1))
		f.limit("1", slots(1))
		f.submit(2, 5)
		f.submit(1, 1)
		check(t, f.await(1))
		if took := time.Since(f.began); took > 2*time.Minute {
			t.Errorf("the step took %v", took)
		}
		f.complete(5)
	})
}

func TestStepLimitKeys_StepsDoNotStarveAJob(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) (err error) {
		for i := 0; i < 50 && n < 4 && err == nil; i++ {
			err = f.call(ctx, run, fmt.Sprint(i), time.Second, underAPI)
		}
		return err
	}, func(f *fleet) {
		f.limit("api", slots(1))
		f.submit(1, 3)
		f.submit(4, 4, work.LimitKeys("api"))
		check(t, f.await(4))
		if took := time.Since(f.began); took > 20*time.Second {
			t.Errorf("the job started after %v", took)
		}
		f.complete(4)
	})
}

func TestStepLimitKeys_TenantsTakeTurns(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		return f.call(ctx, run, "a", 3*time.Second, work.StepLimitKeys("api", fmt.Sprint("tenant/", n/6)))
	}, func(f *fleet) {
		f.limit("api", slots(1))
		f.limit("tenant/", registry.Limit{})
		f.submit(1, 7)
		f.complete(7)
		f.started("1/a 2/a 6/a 3/a 7/a 4/a 5/a")
	})
}

func TestStepEstimate_AStepWithoutOneIsNotStarved(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		if n == 2 {
			return f.call(ctx, run, "a", 0, underAPI)
		}
		return f.call(ctx, run, "a", 0, underAPI, tokens(100))
	}, func(f *fleet) {
		f.limit("api", tokensPerMinute(100))
		f.submit(1, 4)
		f.complete(4)
		if at := slices.Index(f.starts, "2/a"); f.times[at] > 90*time.Second {
			t.Errorf("the steps %v started at %v", f.starts, f.times)
		}
	})
}

func TestStepEstimate_AHeavyStepIsNotOvertaken(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		estimate := map[int]uint64{2: 100, 5: 101}[n]
		return f.call(ctx, run, "a", 0, underAPI, tokens(cmp.Or(estimate, 10)))
	}, func(f *fleet) {
		f.limit("api", tokensPerMinute(100))
		f.submit(1, 5)
		if job := f.job(5); job.Code != registry.FailureEstimateTooLarge {
			t.Errorf("the step that can never fit ended with %q", job.Code)
		}
		f.complete(4)
		if f.starts[1] != "2/a" || f.times[1] < time.Minute || f.times[2] < 2*time.Minute {
			t.Errorf("the steps %q started after %v", f.starts, f.times)
		}
	})
}

func TestStepLimitKeys_AGivenUpWaitLeavesTheQueue(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		if n != 2 {
			return oneCall(ctx, run, f, n)
		}
		impatient, cancel := work.WithTimeout(ctx, run, "patience", 200*time.Millisecond)
		defer cancel()
		if code := codeOf(f.call(impatient, run, "a", 0, underAPI, tokens(5))); code != work.FailureInterrupted {
			return errors.New(code)
		}
		time.Sleep(time.Minute)
		return nil
	}, func(f *fleet) {
		f.limit("api", slots(1))
		f.submit(1, 3)
		f.complete(3)
		f.started("1/a 3/a")
		if usage := f.job(2).Usage; f.times[1] > 4*time.Second || usage != nil {
			t.Errorf("the steps started after %v, and the one that never did was charged %v", f.times, usage)
		}
	})
}

func TestPauseKey_StopsOtherJobs(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		if n > 1 {
			return oneCall(ctx, run, f, n)
		}
		_, err := work.Do(ctx, run, "a", func(context.Context) (any, error) {
			if time.Since(f.began) > time.Second {
				return nil, nil
			}
			return nil, work.PauseKey("api", 30*time.Second, errors.New("429"))
		}, underAPI)
		return err
	}, func(f *fleet) {
		f.submit(1, 2)
		limits, err := f.r.(registry.Limits).ListLimits(f.Context(), registry.PageRequest{})
		check(t, err)
		if pause := limits.Items[0].Paused; pause.UntilMs != pause.AtMs+30_000 || pause.Reason != "step \"a\" of job `1` failed: 429" || f.job(1).Code != work.FailureRateLimited {
			t.Errorf("the pause is %+v, and the code %q", pause, f.job(1).Code)
		}
		f.complete(2)
		if limits, _ = f.r.(registry.Limits).ListLimits(f.Context(), registry.PageRequest{}); f.times[0] < 30*time.Second || len(limits.Items) > 0 {
			t.Errorf("the other step started after %v, and the limits are %+v", f.times, limits.Items)
		}
	})
}

func TestPauseKey_DelaysTheStepForAtMostAnHour(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.do(ctx, "a", work.PauseKey("api", 1000*time.Hour, nil), underAPI)
	}, func(s *scenario) {
		s.suspends()
		s.logs("backoff=1h0m0s", 1)
	})
}

func TestPauseKey_HasADefaultDuration(t *testing.T) {
	for _, d := range []time.Duration{0, -time.Second} {
		play(t, func(ctx context.Context, s script) (any, error) {
			return codeOf(s.do(ctx, "a", work.PauseKey("api", d, nil), underAPI, work.StepAttempts(1))), nil
		}, func(s *scenario) {
			s.completes(work.FailureRateLimited)
			limits, err := s.r.(registry.Limits).ListLimits(s.Context(), registry.PageRequest{})
			check(s.T, err)
			if len(limits.Items) != 1 || limits.Items[0].Paused.UntilMs != limits.Items[0].Paused.AtMs+5000 {
				s.Errorf("after a pause of %v, the limits are %+v", d, limits.Items)
			}
		})
	}
}

func TestPauseKey_WarnsOfAForeignKey(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return codeOf(s.do(ctx, "a", work.PauseKey("other", time.Minute, nil), underAPI, work.StepAttempts(1))), nil
	}, func(s *scenario) {
		s.completes(work.FailureRateLimited)
		s.warns("not one of the step's limit keys")
	})
}

func TestStepOptions_InvalidOnesFailTheJob(t *testing.T) {
	for message, opt := range map[string]work.StepOption{
		"reserved":  work.StepLimitKeys("kind/job"),
		"twice":     work.StepLimitKeys("a", "a"),
		"letters":   work.StepEstimate(work.Units{"$": 1}),
		"estimate.": tokens(1 << 53),
	} {
		play(t, func(ctx context.Context, s script) (any, error) { return codeOf(s.do(ctx, "a", nil, opt)), nil }, func(s *scenario) {
			s.fails(work.FailureInvalidStep, message)
			s.did("")
		})
	}
}

func TestStepLimitKeys_AJobCanAwaitChildrenWithItsKey(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		_, err := work.Map(ctx, run, "all", make([]int, 2*n), 2, func(ctx context.Context, _ int) (any, error) {
			if err := f.call(ctx, run, "a", 0, underAPI); err != nil {
				return nil, err
			}
			return work.Spawn[any](ctx, run, "child", "job", 0, work.LimitKeys("api")).Await(ctx)
		})
		return err
	}, func(f *fleet) {
		f.limit("api", registry.Limit{Running: new(uint64(1)), Starts: 1_000_000, PerMs: 60_000})
		f.submit(1, 1, work.LimitKeys("api"))
		f.complete(1)
	})
}

func TestStepLimitKeys_OnlySomeStepsOfALongQueueAsk(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, _ int) error {
		_, err := work.Map(ctx, run, "all", make([]int, 260), 260, func(ctx context.Context, _ int) (any, error) {
			return nil, f.call(ctx, run, "a", 0, underAPI)
		})
		return err
	}, func(f *fleet) {
		f.limit("api", registry.Limit{Starts: 5, PerMs: 10_000})
		f.submit(1, 1)
		time.Sleep(5 * time.Second)
		limits, err := f.r.(registry.Limits).ListLimits(f.Context(), registry.PageRequest{})
		check(t, err)
		f.limit("api", registry.Limit{Starts: 100, PerMs: 10_000})
		f.complete(1)
		if waiting := limits.Items[0].Steps.Waiting; waiting != 250 || len(f.starts) != 260 || f.times[259] > 40*time.Second {
			t.Errorf("%d steps asked, and they started after %v", waiting, f.times)
		}
	})
}
