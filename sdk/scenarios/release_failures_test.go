//go:build unix && slow

package scenarios

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// A release's COMMIT.failures.zip has three workflows in each language that only --rerun can repair.
// A job's ID is its kind and one of these suffixes.
const (
	failedPayroll = "-failed-payroll"
	// Both sagas have refunded after their undo has failed.
	failedSaga   = "-failed-saga"
	canceledSaga = "-canceled-saga"
)

func TestRecordTheFailuresOfARelease(t *testing.T) {
	w := startRecording(t)
	for _, language := range languageNames() {
		worker := w.startWorker(t, w.source.application(t, language, "payroll_worker"), language)
		w.failWorkflows(t, language)
		worker.shutDown(t)
	}
	w.pack(t, ".failures.zip", w.recordedByID())
}

// TestReleasedFailuresRerun lets this version's node and workers repair the workflows that have failed
// under each release. It is not parallel, because its build would starve the tests of short leases.
func TestReleasedFailuresRerun(t *testing.T) {
	for _, language := range languageNames() {
		worker := todaysSource(t).application(t, language, "payroll_worker")
		for _, r := range release.Since(5) {
			t.Run(r.Name()+"/"+language, func(t *testing.T) {
				w, recorded := openFixture(t, r.Name()+".failures.zip")
				adopt := func(suffix string) *job { return w.adopt(t, recorded[language+suffix]) }
				w.startWorker(t, worker, language)
				failures{adopt(failedPayroll), adopt(failedSaga), adopt(canceledSaga)}.repair()
			})
		}
	}
}

// failures are workflows of the payroll worker.
type failures struct{ payroll, failedSaga, canceledSaga *job }

func (w *world) failWorkflows(t *testing.T, kind string) failures {
	down := failsFirst(1, "down", true)
	f := failures{
		payroll:      w.failPayroll(t, kind+failedPayroll, kind, 1),
		failedSaga:   w.submitAs(t, kind+failedSaga, kind+"-saga", program{}, scripts{"ship": down, "undo": down}),
		canceledSaga: w.submitAs(t, kind+canceledSaga, kind+"-saga", program{}, scripts{"undo": down}),
	}
	f.failedSaga.signal("go", true)
	f.canceledSaga.awaitSuspension()
	check(t, work.Cancel(t.Context(), w.client, f.canceledSaga.id, "not needed"))
	f.failedSaga.ends(registry.StateFailed, "down")
	f.canceledSaga.ends(registry.StateCancelled, "")
	return f
}

// failPayroll returns a failed payroll, in which one payment is declined this many times.
func (w *world) failPayroll(t *testing.T, id, kind string, times int) *job {
	s := scripts{"bob": failsFirst(times, "declined", true), "card": failsFirst(1, "declined", true)}
	j := w.submitAs(t, id, kind, program{}, s)
	j.signal("go", true)
	j.ends(registry.StateFailed, "partial")
	return j
}

func (f failures) repair() {
	f.payroll.rerun("people/*", "report")
	finishRepairedPayroll(f.payroll, 1)
	f.failedSaga.finishesUndo()
	f.canceledSaga.finishesUndo()
}

// rerun needs Force, because other calls follow each of these failures, and the workers of 0.7.0 and
// earlier did not record which calls are in a cleanup block.
func (j *job) rerun(names ...string) {
	j.t.Helper()
	_, err := j.client.ContinueProcess(j.t.Context(), j.id, registry.Continuation{Rerun: &registry.Rerun{Names: names}, Force: true})
	check(j.t, err)
}

// finishesUndo checks that a rerun runs only the undo, with its old key, and that the job ends as before.
func (j *job) finishesUndo() {
	j.t.Helper()
	before, err := j.client.GetProcess(j.t.Context(), j.id)
	check(j.t, err)
	j.rerun("undo")
	j.hadNoTrouble(j.ends(before.Status.State, before.Status.AwaitOutput.Code))
	want := map[string]int{"pay": 1, "undo": 2, "refund": 1}
	if before.Status.State == registry.StateFailed {
		want["ship"] = 1 // the run that failed
	}
	j.had(want)
	j.keptKey("undo")
}
