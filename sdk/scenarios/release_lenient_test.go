//go:build unix && slow

package scenarios

import (
	"encoding/json"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

// A release's COMMIT.lenient.zip has three jobs without a handler version in each language. A job's
// name in the fixture is its language and one of these suffixes.
const (
	afterEveryCall  = "-every-call"
	withLargeValues = "-large"
	killedInStep    = "-killed"
)

func TestRecordTheLenientJobsOfARelease(t *testing.T) {
	w := startRecording(t)
	recorded := make(map[string]recordedJob)
	for _, language := range languageNames() {
		worker := w.startWorker(t, w.source.scenarioWorker(t, language), language, shortLease)
		recorded[language+afterEveryCall] = suspendAfterEveryCall(t, w.world, language).recorded()
		recorded[language+withLargeValues] = suspendWithLargeValues(t, w.world, language).recorded()

		calls := ops(write("a"), step("first", write("b")), step("outer", write("c"), step("slow"), write("d")))
		j := w.submit(t, language, calls, scripts{"slow": newGate().then(returns("1"))})
		j.awaitText("c")
		j.awaitEffect("slow", 1)
		worker.kill()
		recorded[language+killedInStep] = j.recorded()
	}
	w.pack(t, ".lenient.zip", recorded)
}

// TestReleasedLenientJobsResume lets this version's node and workers finish the jobs without a handler
// version that the workers of each release have begun.
func TestReleasedLenientJobsResume(t *testing.T) {
	t.Parallel()
	for _, r := range release.Since(3) {
		t.Run(r.Name(), func(t *testing.T) {
			w, recorded := openFixture(t, r.Name()+".lenient.zip")
			for _, language := range languageNames() {
				t.Run(language, func(t *testing.T) {
					everyCall := w.adopt(t, recorded[language+afterEveryCall])
					large := w.adopt(t, recorded[language+withLargeValues])
					killed := w.adopt(t, recorded[language+killedInStep])
					wakeAfterEveryCall(everyCall)
					if recordsTurns(language) {
						finishByNames(t, w, language, everyCall, killed)
					} else {
						version := storedVersion(everyCall)
						w.start(t, language, language)
						everyCall.hadNoTrouble(completesEveryCall(everyCall, version))
					}
					finishWithLargeValues(large)
					killed.completes(`[null, [null], [null, "slow", null]]`)
					if recordsTurns(language) {
						killed.wrote("abccd") // the step "outer" has become a scope, so no run replaces its text
					} else {
						killed.wrote("abcd")
					}
					killed.had(map[string]int{"first": 1, "outer": 2, "slow": 2})
					killed.keptKey("slow")
				})
			}
		})
	}
}

// finishByNames has two jobs with calls inside steps. The journal of the killed one has no such call yet, so corrected
// code adopts it. The outer step of the other has a result, so unchanged code can finish that job leniently.
func finishByNames(t *testing.T, w *world, language string, everyCall, killed *job) {
	var corrected *worker
	everyCall.stopsAsOutdated(func() { corrected = w.start(t, language, language) })
	killed.completesWithTurns()
	corrected.shutDown(t)
	w.start(t, language, language, "SCENARIO_NESTS=1")
	everyCall.releaseLeniently()
	completesEveryCall(everyCall, "2")
}

// storedVersion returns what the call "v" returned when the fixture was recorded. That is 0 instead of
// the latest version if the job had begun a second attempt by then.
func storedVersion(j *job) string {
	var outcome struct{ Value json.RawMessage }
	for _, event := range j.events() {
		if event.ReplayKey == "work.outcome:v" {
			check(j.t, json.Unmarshal(event.Payload, &outcome))
		}
	}
	return string(outcome.Value)
}
