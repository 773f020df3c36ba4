package work_test

import (
	"context"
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
	// isOlder tells that the registry keeps no schedules.
	isOlder bool
	// away makes every call fail.
	away atomic.Bool
}

// older is a registry that keeps no schedules, as before there were any.
type older struct {
	work.Registry
	registry.Pruning
}

func (s *scheduled) failure() error {
	if s.away.Load() {
		return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "made up")
	}
	return nil
}

func (s *scheduled) RegisterProcess(ctx context.Context, r registry.ProcessRegistration) (registry.ProcessRecord, error) {
	if err := s.failure(); err != nil {
		return registry.ProcessRecord{}, err
	}
	return s.Registry.RegisterProcess(ctx, r)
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
	s.workOver(s.seen(), spec, d)
}

// seen is the registry as workers see it.
func (s *scheduled) seen() work.Registry {
	if s.isOlder {
		return older{s, s}
	}
	return s
}

func (s *scheduled) workOver(r work.Registry, spec string, d time.Duration) {
	s.t.Helper()
	w := work.NewWorker(r, work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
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

// inBubble runs a test at midnight UTC of 2000-01-01, and lets time pass at once. It does so on a
// registry that keeps schedules, and on an older one.
func inBubble(t *testing.T, name string, test func(t *testing.T, s *scheduled)) {
	for _, isOlder := range []bool{false, true} {
		way := map[bool]string{false: name, true: name + ", on an older cluster"}[isOlder]
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, &scheduled{Registry: memory.New(), t: t, isOlder: isOlder}) })
		})
	}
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
		if s.isOlder { // nobody knows what ran before the rule's two hours
			check(t, work.Cancel(t.Context(), s, "report-20000101T020000Z", "not needed"))
			missed = missed[8:]
		}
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
type slowLeases struct{ work.Registry }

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
		s.workOver(slowLeases{s.seen()}, "@every 1h", 150*time.Minute)
		s.mustHaveRun("101T010000Z", "101T020000Z")
	})
}

func TestSchedule_JobTimeoutCountsFromTheScheduledTime(t *testing.T) {
	slowtest.Mark(t)
	inBubble(t, "a limit of ten minutes", func(t *testing.T, s *scheduled) {
		w := work.NewWorker(s.seen(), work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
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
			w := work.NewWorker(s.seen(), work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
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
		w := work.NewWorker(s.seen(), work.WithSweepInterval(time.Minute), work.WithConcurrency(1), work.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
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
