//go:build unix && slow

package scenarios

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestAJobThatKillsItsWorkerSparesTheOthers(t *testing.T) {
	t.Parallel()
	for _, language := range languageNames() {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			crashThreeTimes(t, newWorldOf(t, 1), language)
		})
	}
}

// crashThreeTimes has four jobs with three attempts each, whose worker dies three times. Twice
// it takes all of them along. The third time it runs only one, which plays the job that kills it.
// It needs a cluster of its own, because the Go workers of other tests would recover its jobs.
func crashThreeTimes(t *testing.T, w *world, language string) {
	const kind = "crash"
	submit := w.submitter(t, kind)
	var repaired atomic.Bool
	untilTheCrash := func(ctx context.Context, _ int) response {
		if !repaired.Load() {
			<-ctx.Done()
		}
		return succeed(1)
	}
	var jobs []*job
	for range 4 {
		jobs = append(jobs, submit(ops(step("work")), scripts{"work": untilTheCrash}, work.Attempts(3)))
	}
	for crash := 1; crash <= 2; crash++ {
		doomed := w.start(t, language, kind, shortLease)
		for _, j := range jobs {
			j.awaitEffect("work", crash)
		}
		doomed.kill()
	}
	for _, j := range jobs {
		j.await("it has lost its second lease", func(r *registry.ProcessRecord) bool { return r.Runs.Failures == 2 })
	}

	doomed := w.start(t, language, kind, shortLease)
	killer := awaitThirdRun(t, jobs)
	submit(ops(step("new")), nil).completes(`["new"]`) // the worker still takes other jobs
	doomed.kill()
	repaired.Store(true)

	w.start(t, language, kind)
	jobs[killer].await("it has failed", func(r *registry.ProcessRecord) bool { return r.Status.State == registry.StateFailed })
	for _, j := range slices.Delete(jobs, killer, killer+1) {
		j.completes("[1]")
		j.had(map[string]int{"work": 3})
	}
}

// awaitThirdRun returns the index of a job whose step has begun for the third time.
func awaitThirdRun(t *testing.T, jobs []*job) (index int) {
	t.Helper()
	nodetest.Eventually(t, "a job runs for the third time", func() error {
		index = slices.IndexFunc(jobs, func(j *job) bool { return len(j.made("work")) == 3 })
		if index < 0 {
			return errors.New(jobs[0].describe())
		}
		return nil
	})
	return index
}
