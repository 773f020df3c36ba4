package work_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// scheduled are the jobs of a schedule that ran, in that order, on a registry
// that a test can make unreachable.
type scheduled struct {
	*memory.Registry
	t   *testing.T
	ran []string
	// away makes every call fail.
	away atomic.Bool
}

func (s *scheduled) failure() error {
	if s.away.Load() {
		return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "made up")
	}
	return nil
}

func (s *scheduled) DeclareSchedule(ctx context.Context, d registry.ScheduleDeclaration) (registry.ScheduleRecord, error) {
	if err := s.failure(); err != nil {
		return registry.ScheduleRecord{}, err
	}
	return s.Registry.DeclareSchedule(ctx, d)
}

func (s *scheduled) ClaimNext(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	if err := s.failure(); err != nil {
		return nil, err
	}
	return s.Registry.ClaimNext(ctx, request)
}

func (s *scheduled) ListNonTerminal(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	if err := s.failure(); err != nil {
		return registry.Page[registry.ProcessRecord]{}, err
	}
	return s.Registry.ListNonTerminal(ctx, page)
}

// work runs a worker with a schedule for a time.
func (s *scheduled) work(spec string, d time.Duration) {
	s.t.Helper()
	s.workOver(s, spec, d)
}

func (s *scheduled) workOver(r work.Registry, spec string, d time.Duration, opts ...work.WorkerOption) {
	s.t.Helper()
	defaults := []work.WorkerOption{work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler))}
	w := work.NewWorker(r, append(defaults, opts...)...)
	work.Handle(w, "report", func(_ context.Context, run *work.Run, _ any) (any, error) {
		s.ran = append(s.ran, strings.TrimPrefix(run.ID(), "report-20000"))
		return nil, nil
	})
	work.Schedule(w, "report", spec, "report", nil)
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	if err := w.Run(ctx); err != nil {
		s.t.Error(err)
	}
}

// mustHaveRun checks which jobs ran since the last call, in any order.
func (s *scheduled) mustHaveRun(want ...string) {
	s.t.Helper()
	slices.Sort(s.ran)
	if !slices.Equal(s.ran, want) {
		s.t.Errorf("these ran: %q, want %q", s.ran, want)
	}
	s.ran = nil
}

// inBubble runs a test at midnight UTC of 2000-01-01, and lets time pass at once.
func inBubble(t *testing.T, name string, test func(t *testing.T, s *scheduled)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, &scheduled{Registry: memory.New(), t: t}) })
	})
}

func TestSchedule_MissedRuns(t *testing.T) {
	slowtest.Mark(t)
	inBubble(t, "no worker ran", func(t *testing.T, s *scheduled) {
		s.work("@every 1h", 90*time.Minute)
		s.mustHaveRun("101T010000Z")
		time.Sleep(3 * time.Hour)
		s.work("@every 1h", time.Minute)
		s.mustHaveRun("101T020000Z", "101T030000Z", "101T040000Z")
		s.work("@every 1h", time.Hour)
		s.mustHaveRun("101T050000Z")
	})
	inBubble(t, "the cluster was away", func(t *testing.T, s *scheduled) {
		time.AfterFunc(90*time.Minute, func() { s.away.Store(true) })
		time.AfterFunc(270*time.Minute, func() { s.away.Store(false) })
		s.work("@every 1h", 271*time.Minute)
		s.mustHaveRun("101T010000Z", "101T020000Z", "101T030000Z", "101T040000Z")
	})
	inBubble(t, "there are too many", func(t *testing.T, s *scheduled) {
		time.AfterFunc(90*time.Second, func() { s.away.Store(true) })
		time.AfterFunc(2*time.Hour, func() { s.away.Store(false) })
		s.work("@every 1m", 2*time.Hour+10*time.Second)
		// Some were there before the cluster was away.
		slices.Sort(s.ran)
		if late := s.ran[max(0, len(s.ran)-100):]; len(s.ran) > 105 || late[0] != "101T002100Z" || late[99] != "101T020000Z" {
			t.Errorf("%d ran: %q", len(s.ran), s.ran)
		}
	})
	inBubble(t, "jobs that were done may be deleted since", func(t *testing.T, s *scheduled) {
		check(t, s.SetRetention(t.Context(), registry.RetentionRule{CompletedMs: uint64((2 * time.Hour).Milliseconds())}))
		s.work("@every 1h", 90*time.Minute)
		s.mustHaveRun("101T010000Z")
		missed := []string{"101T020000Z", "101T030000Z", "101T040000Z", "101T050000Z", "101T060000Z", "101T070000Z", "101T080000Z", "101T090000Z", "101T100000Z", "101T110000Z"}
		time.Sleep(10 * time.Hour)
		s.work("@every 1h", time.Minute)
		s.mustHaveRun(missed...)
	})
	inBubble(t, "the schedule is new to a cluster that nobody wrote to for days", func(t *testing.T, s *scheduled) {
		time.Sleep(72 * time.Hour)
		s.work("@every 1h", time.Minute)
		s.mustHaveRun()
	})
}

// slowLeases is a registry whose leases cannot be read, so that sweeps hang.
type slowLeases struct{ *scheduled }

func (slowLeases) GetProcessLease(ctx context.Context, _ string) (*registry.ProcessLease, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestSchedule_IsNotDelayedByALongSweep(t *testing.T) {
	slowtest.Mark(t)
	inBubble(t, "a sweep hangs", func(t *testing.T, s *scheduled) {
		if _, err := work.Submit(t.Context(), s, "of others", nil); err != nil {
			t.Fatal(err)
		}
		s.workOver(slowLeases{s}, "@every 1h", 150*time.Minute)
		s.mustHaveRun("101T010000Z", "101T020000Z")
	})
}

func TestSchedule_JobTimeoutCountsFromTheScheduledTime(t *testing.T) {
	slowtest.Mark(t)
	inBubble(t, "a limit of ten minutes", func(t *testing.T, s *scheduled) {
		w := work.NewWorker(s, work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
		work.Handle(w, "report", func(_ context.Context, run *work.Run, _ any) (any, error) {
			s.ran = append(s.ran, run.ID())
			return nil, nil
		})
		work.Schedule(w, "daily", "0 3 * * *", "report", nil, work.Timeout(10*time.Minute))
		ctx, cancel := context.WithTimeout(t.Context(), 51*time.Hour+time.Minute)
		defer cancel()
		check(t, w.Run(ctx))
		s.mustHaveRun("daily-20000101T030000Z", "daily-20000102T030000Z", "daily-20000103T030000Z")
		job, err := s.GetProcess(t.Context(), "daily-20000103T030000Z")
		check(t, err)
		ends := time.UnixMilli(int64(job.CreatedAtMs + job.Policy.TotalMs)).UTC()
		if late := ends.Sub(time.Date(2000, 1, 3, 3, 10, 0, 0, time.UTC)).Abs(); late > time.Second {
			t.Errorf("its limit ends at %s", ends)
		}
	})
}

func TestSchedule_SameName(t *testing.T) {
	slowtest.Mark(t)
	inBubble(t, "they have two kinds, and both make all jobs", func(t *testing.T, s *scheduled) {
		var ran []string
		for range 2 {
			w := work.NewWorker(s, work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
			for _, kind := range []string{"backup", "report"} {
				work.Handle(w, kind, func(_ context.Context, run *work.Run, _ any) (any, error) {
					ran = append(ran, run.ID()[:len("nightly-20000101")]+" "+kind)
					return nil, nil
				})
				work.Schedule(w, "nightly", "0 3 * * *", kind, nil)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Hour)
			check(t, w.Run(ctx))
			cancel()
			time.Sleep(44 * time.Hour) // in which a night is missed
		}
		var want []string
		for _, day := range []string{"01", "02", "03"} {
			want = append(want, "nightly-200001"+day+" backup", "nightly-200001"+day+" report")
		}
		slices.Sort(ran)
		if !slices.Equal(ran, want) {
			t.Errorf("these ran: %v", ran)
		}
	})
	inBubble(t, "they have one kind, and where they meet the log names both", func(t *testing.T, s *scheduled) {
		var log strings.Builder
		var ran []string
		w := work.NewWorker(s, work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		work.Handle(w, "report", func(_ context.Context, _ *work.Run, in string) (any, error) {
			ran = append(ran, time.Now().UTC().Format("15:04 ")+in)
			return nil, nil
		})
		work.Schedule(w, "daily", "0 3 * * *", "report", "all")
		work.Schedule(w, "daily", "0 2,3,4 * * *", "report", "some")
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Hour)
		defer cancel()
		check(t, w.Run(ctx))
		if got := strings.Join(ran, ", "); got != "02:00 some, 03:00 all, 04:00 some" {
			t.Errorf("these ran: %s", got)
		}
		if !strings.Contains(log.String(), `first="0 3 * * *" second="0 2,3,4 * * *"`) {
			t.Error(log.String())
		}
	})
}

func TestSchedule_RunFailsIfItCanNeverBeStored(t *testing.T) {
	for name, test := range map[string]struct {
		registry work.Registry
		input    string
		want     error
		advice   string
	}{
		"wrapper without schedules": {struct{ work.Registry }{memory.New()}, "", registry.ErrUnsupported, "registry.Schedules"},
		"input too large":           {memory.New(), strings.Repeat("x", registry.MaxScheduleBytes), registry.ErrTooLarge, "65536"},
	} {
		inBubble(t, name, func(t *testing.T, _ *scheduled) {
			w := work.NewWorker(test.registry, work.WithLogger(slog.New(slog.DiscardHandler)))
			work.Handle(w, "report", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
			work.Schedule(w, "nightly", "0 3 * * *", "report", test.input)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := w.Run(ctx)
			if !errors.Is(err, test.want) || !strings.Contains(err.Error(), `"nightly"`) || !strings.Contains(err.Error(), test.advice) {
				t.Errorf("Run returned %v", err)
			}
		})
	}
}

// fullOfSchedules rejects declarations until a time, as a cluster at its limit does.
type fullOfSchedules struct {
	*scheduled
	until time.Time
}

func (r fullOfSchedules) DeclareSchedule(ctx context.Context, d registry.ScheduleDeclaration) (registry.ScheduleRecord, error) {
	if time.Now().Before(r.until) {
		return registry.ScheduleRecord{}, registry.Errorf(registry.CodeTooLarge, registry.Fields{}, "too many schedules")
	}
	return r.scheduled.DeclareSchedule(ctx, d)
}

func TestSchedule_RejectionIsLoggedAndRetried(t *testing.T) {
	inBubble(t, "the cluster has too many for ten minutes", func(t *testing.T, s *scheduled) {
		var log strings.Builder
		r := fullOfSchedules{s, time.Now().Add(10 * time.Minute)}
		s.workOver(r, "@every 1h", 90*time.Minute, work.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		s.mustHaveRun("101T010000Z")
		if errs := strings.Count(log.String(), `level=ERROR msg="cluster rejected schedule`); errs == 0 || errs > 21 {
			t.Errorf("want an error about once a minute, got:\n%s", &log)
		}
	})
}

func TestSchedule_AmbiguousExpressionStopsTheWorker(t *testing.T) {
	inBubble(t, "first Sunday", func(t *testing.T, s *scheduled) {
		w := work.NewWorker(s, work.WithSweepInterval(time.Minute), work.WithLogger(slog.New(slog.DiscardHandler)))
		work.Handle(w, "report", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
		work.Schedule(w, "first-sunday", "0 3 1-7 * */7", "report", nil)
		work.Schedule(w, "odd-days", "0 3 */2 * *", "report", nil)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if err := w.Run(ctx); registry.CodeOf(err) != registry.CodeInvalidArgument || !strings.Contains(err.Error(), `write "0 3 1-7 * 0-7/7"`) {
			t.Errorf("got %v, want an error with the unambiguous spelling", err)
		}
	})
}
