package work_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func TestSchedule_WorkerWarnsOnceOfStepsInDayFields(t *testing.T) {
	inBubble(t, "first Sunday", func(t *testing.T, s *scheduled) {
		var log strings.Builder
		w := work.NewWorker(s.seen(), work.WithSweepInterval(time.Minute), work.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		work.Handle(w, "report", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
		work.Schedule(w, "first-sunday", "0 3 1-7 * */7", "report", nil)
		work.Schedule(w, "odd-days", "0 3 */2 * *", "report", nil)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if err := w.Run(ctx); err != nil {
			t.Fatal(err)
		}
		if text := log.String(); strings.Count(text, "other days in a crontab") != 1 || !strings.Contains(text, "schedule=first-sunday") {
			t.Error(text)
		}
	})
}

// TestScheduleFallback_RecognizesJobsOfOlderZoneRules replaces a worker of release 0.2.0, which put 09:00 in
// Vancouver at 17:00 UTC and submitted the next job in advance.
func TestScheduleFallback_RecognizesJobsOfOlderZoneRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, 12, 15, 15, 50, 0, 0, time.UTC)))
		s := &scheduled{Registry: memory.New(), t: t, isOlder: true}
		for _, id := range []string{"report-20261031T160000Z", "report-20261215T170000Z"} {
			if _, err := work.Submit(t.Context(), s, "report", 0, work.ID(id)); err != nil {
				t.Fatal(err)
			}
		}
		s.work("TZ=America/Vancouver 0 9 * * *", 20*time.Minute)
		s.mustHaveRun("report-20261031T160000Z", "report-20261215T170000Z")
		if _, err := s.GetProcess(t.Context(), "report-20261216T160000Z"); err != nil {
			t.Errorf("the next run, by the newer rules: %v", err)
		}
	})
}
