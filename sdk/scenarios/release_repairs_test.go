//go:build unix && slow

package scenarios

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
)

// A release's COMMIT.repairs.zip has three payrolls in each language, which --rerun has repaired. A job's
// ID is its language and one of these suffixes.
const (
	// No worker has seen the first two since their repair.
	repairedByID   = "-by-id"
	repairedInBulk = "-in-bulk"
	// The release's worker has run the third after its repair, and the same payment has failed again.
	failedAgain = "-failed-again"
)

// TestRecordTheRepairsOfARelease runs the release's node and CLI, and the payroll workers with its SDKs.
func TestRecordTheRepairsOfARelease(t *testing.T) {
	w := startRecording(t)
	rerun := func(selection ...string) {
		command := []string{w.binary, "job", "continue", "--addrs", w.cluster.Addrs()[0], "--rerun", "people/*", "--rerun", "report", "--force"}
		build(t, ".", slices.Concat(command, selection)...)
	}

	for _, language := range languageNames() {
		worker := w.startWorker(t, w.source.application(t, language, "payroll_worker"), language)
		byID := w.failPayroll(t, language+repairedByID, language, 1)
		inBulk := w.failPayroll(t, language+repairedInBulk, language, 1)
		again := w.failPayroll(t, language+failedAgain, language, 2)
		rerun(again.id)
		again.ends(registry.StateFailed, "partial")
		worker.shutDown(t)

		rerun(byID.id)
		rerun("--status", "failed", "--id-prefix", inBulk.id)
		inBulk.awaitState(registry.StateRunning)
	}
	w.pack(t, ".repairs.zip", w.recordedByID())
}

// TestReleasedRepairsFinish lets this version's node and workers finish the workflows that each release has
// repaired. It is not parallel, because its build would starve the tests of short leases.
func TestReleasedRepairsFinish(t *testing.T) {
	for _, language := range languageNames() {
		worker := todaysSource(t).application(t, language, "payroll_worker")
		for _, r := range release.Since(6) {
			t.Run(r.Name()+"/"+language, func(t *testing.T) {
				w, recorded := openFixture(t, r.Name()+".repairs.zip")
				adopt := func(suffix string) *job { return w.adopt(t, recorded[language+suffix]) }
				byID, inBulk, again := adopt(repairedByID), adopt(repairedInBulk), adopt(failedAgain)
				w.startWorker(t, worker, language)
				finishRepairedPayroll(byID, 1)
				finishRepairedPayroll(inBulk, 1)

				again.ends(registry.StateFailed, "partial")
				again.rerun("people/*", "report")
				finishRepairedPayroll(again, 2)
			})
		}
	}
}

// finishRepairedPayroll checks that each repair has repeated only the failed payment and the report,
// with their first idempotency keys.
func finishRepairedPayroll(j *job, repairs int) {
	j.t.Helper()
	j.hadNoTrouble(j.completes("[true, true, true]"))
	j.had(map[string]int{"ann": 1, "bob": 1 + repairs, "eve": 1, "card": 1, "invoice": 1, "report": 1 + repairs})
	j.keptKey("bob")
	j.keptKey("report")
}
