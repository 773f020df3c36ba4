package work_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// story is a cluster that sees releases of a program come and go.
type story struct {
	t *testing.T
	*memory.Registry
	mu sync.Mutex
	// ran has the day, the time and the input of each job.
	ran []string
	// takes is how long a job takes.
	takes time.Duration
}

// daily is a schedule of a release.
func daily(times, input string) work.ScheduleSpec {
	return work.ScheduleSpec{Name: "daily", Times: times, Kind: "report", Input: input}
}

// release runs a worker for a time.
func (s *story) release(d time.Duration, specs ...work.ScheduleSpec) {
	s.t.Helper()
	w := work.NewWorker(s, work.WithSweepInterval(time.Minute), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "report", func(ctx context.Context, _ *work.Run, in string) (any, error) {
		s.mu.Lock()
		s.ran = append(s.ran, time.Now().UTC().Format("2 15:04 ")+rules.CutText(in, 10))
		s.mu.Unlock()
		select {
		case <-time.After(s.takes):
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
	for _, spec := range specs {
		work.AddSchedule(w, spec)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	check(s.t, w.Run(ctx))
}

// idle lets time pass without a worker. The registry in memory runs schedules when it is called.
func (s *story) idle(days int) {
	for range days * 24 {
		time.Sleep(time.Hour)
		_, err := s.WorkCounts(s.t.Context())
		check(s.t, err)
	}
}

func (s *story) key() registry.ScheduleKey { return registry.ScheduleKey{Name: "daily"} }

// TestSchedule_AcrossDeploysAndOutages begin at midnight of the first of January.
func TestSchedule_AcrossDeploysAndOutages(t *testing.T) {
	slowtest.Mark(t)
	const hour, day = time.Hour, 24 * time.Hour
	for _, test := range []struct {
		name string
		tell func(s *story)
		want string
	}{
		{"a release moves it", func(s *story) {
			s.release(hour, daily("0 3 * * *", "old"))
			s.release(day, daily("0 5 * * *", "new"))
		}, "1 05:00 new"},
		{"a release changes its input", func(s *story) {
			s.release(hour, daily("0 3 * * *", "old"))
			s.release(day, daily("0 3 * * *", "new"))
		}, "1 03:00 new"},
		{"a release drops it, and a later one has it again", func(s *story) {
			s.release(hour, daily("0 3 * * *", "old"))
			s.release(day)
			s.release(hour+day, daily("0 3 * * *", "again"))
		}, "2 01:00 again, 2 03:00 again"},
		{"a release is rolled back", func(s *story) {
			s.release(hour, daily("0 3 * * *", "old"))
			s.release(hour, daily("0 5 * * *", "new"))
			s.release(day, daily("0 3 * * *", "old"))
		}, "1 03:00 old"},
		{"an old worker goes on beside a new one", func(s *story) {
			done := make(chan bool)
			go func() { s.release(2*hour, daily("0 1 * * *", "old")); close(done) }()
			time.Sleep(hour / 2)
			s.release(day, daily("0 5 * * *", "new"))
			<-done
		}, "1 05:00 new"},
		{"no worker lives for three nights", func(s *story) {
			s.release(hour, daily("0 3 * * *", "x"))
			s.idle(3)
			s.release(day, daily("0 3 * * *", "x"))
		}, "4 01:00 x, 4 01:00 x, 4 01:00 x, 4 03:00 x"},
		{"only the last missed time is made up", func(s *story) {
			spec := daily("0 3 * * *", "x")
			spec.Missed = 1
			s.release(hour, spec)
			s.idle(3)
			s.release(hour, spec)
		}, "4 01:00 x, 4 01:00 x"}, // the first one waited for a worker
		{"its jobs are pruned", func(s *story) {
			s.release(day, daily("0 3 1 * *", "monthly"))
			s.idle(20)
			_, err := s.PruneProcesses(s.t.Context(), uint64(time.Now().UnixMilli()), registry.ProcessListFilter{})
			check(s.t, err)
			s.release(hour, daily("0 3 1 * *", "monthly"))
		}, "1 03:00 monthly"},
		{"it is paused for two nights", func(s *story) {
			s.release(hour, daily("0 3 * * *", "x"))
			_, err := s.PauseSchedule(s.t.Context(), s.key(), "month end")
			check(s.t, err)
			s.release(2*day, daily("0 3 * * *", "x"))
			_, err = s.ResumeSchedule(s.t.Context(), s.key())
			check(s.t, err)
			s.release(day, daily("0 3 * * *", "x"))
		}, "3 03:00 x"},
		{"an operator sets it", func(s *story) {
			s.release(hour, daily("0 3 * * *", "worker"))
			check(s.t, work.SetSchedule(s.t.Context(), s, daily("0 4 * * *", "operator")))
			s.release(day, daily("0 5 * * *", "worker"))
			check(s.t, s.RemoveSchedule(s.t.Context(), s.key()))
			s.release(day, daily("0 5 * * *", "worker"))
		}, "1 04:00 operator, 2 05:00 worker"},
		{"its jobs take longer than the time between them, and are skipped", func(s *story) {
			spec := daily("0 1,2,3,4 * * *", "x")
			spec.Overlap, s.takes = registry.OverlapSkip, 90*time.Minute
			s.release(6*hour, spec)
		}, "1 01:00 x, 1 03:00 x"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &story{t: t, Registry: memory.New()}
				test.tell(s)
				if got := strings.Join(s.ran, ", "); got != test.want {
					t.Errorf("these ran: %s\nwant:      %s", got, test.want)
				}
			})
		})
	}
}
