//go:build unix && slow

package scenarios

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
)

// plainShapes has the handlers of testdata/plain_worker.*. Each waits for the signal "go", and then runs
// the step "charge". In an open shape, that happens inside the map or the outer step.
var plainShapes = map[string]struct {
	result string
	// steps run once each. The function of an open step runs again in every attempt, and has no effect.
	steps []string
}{
	"sequence":    {`["first", "second", "charge"]`, []string{"first", "second"}},
	"map":         {`["ann", "bob", "eve", "charge"]`, []string{"ann", "bob", "eve"}},
	"open-map":    {`["ann", "charge", "eve"]`, []string{"ann", "bob", "eve"}},
	"overlap":     {`["fast", "slow", "charge"]`, []string{"slow", "fast"}},
	"nested":      {`["outer", "inner", "charge"]`, []string{"outer", "inner"}},
	"open-nested": {`["inner", "charge"]`, []string{"inner"}},
	"timeout":     {`["fallback", "charge"]`, []string{"hang", "fallback"}},
}

// plainVersions has the handler version for each suffix of a kind.
var plainVersions = map[string]uint32{"-v0": 0, "-v1": 1}

// A release's COMMIT.plain.zip has two jobs of each kind, such as go-map-v1. A job's ID is its kind and
// one of these suffixes.
const (
	suspendedAtSignal = "-suspended"
	failedAtCharge    = "-failed"
)

func TestRecordThePlainJobsOfARelease(t *testing.T) {
	w := startRecording(t)
	var suspended []*job
	for _, language := range languageNames() {
		w.startWorker(t, w.source.application(t, language, "plain_worker"), language)
		for shape := range plainShapes {
			for version := range plainVersions {
				kind := language + "-" + shape + version
				suspended = append(suspended, w.suspendPlainJob(t, kind+suspendedAtSignal, kind, shape))
				j := w.suspendPlainJob(t, kind+failedAtCharge, kind, shape)
				j.signal("go", true)
				j.ends(registry.StateFailed, "declined")
			}
		}
	}
	// A provisional suspension would wake its job as soon as the fixture is opened.
	for _, j := range suspended {
		j.await("the suspension is final", func(r *registry.ProcessRecord) bool {
			return r.Runs.Parked != nil && !r.Runs.Parked.Provisional
		})
	}
	w.pack(t, ".plain.zip", w.recordedByID())
}

func (w *world) suspendPlainJob(t *testing.T, id, kind, shape string) *job {
	slow := newGate()
	hang := func(ctx context.Context, _ int) response {
		<-ctx.Done()
		return succeed("hang")
	}
	s := scripts{"slow": slow.then(returns(`"slow"`)), "hang": hang, "charge": failsFirst(1, "declined", true)}
	j := w.submitAs(t, id, kind, program{}, s)
	if shape == "overlap" {
		j.awaitEffect("slow", 1)
		j.awaitEntry(journal.KindResult, "fast")
		close(slow.opened)
	}
	for _, name := range plainShapes[shape].steps {
		j.awaitEffect(name, 1)
	}
	j.awaitSuspension()
	return j
}

// TestReleasedPlainJobsFinish lets this version's node and workers resume the suspended plain jobs of each
// release, and continue the failed ones. It is not parallel, because its build would starve the tests of
// short leases.
func TestReleasedPlainJobsFinish(t *testing.T) {
	for _, language := range languageNames() {
		worker := todaysSource(t).application(t, language, "plain_worker")
		for _, r := range release.Since(7) {
			t.Run(r.Name()+"/"+language, func(t *testing.T) {
				w, recorded := openFixture(t, r.Name()+".plain.zip")
				w.startWorker(t, worker, language)
				tests := make(map[string]func(*testing.T))
				for shape := range plainShapes {
					for suffix, version := range plainVersions {
						kind := language + "-" + shape + suffix
						tests[shape+suffix+suspendedAtSignal] = func(t *testing.T) {
							j := w.adopt(t, recorded[kind+suspendedAtSignal])
							j.awaitSuspension()
							j.signal("go", true)
							finishPlainJob(j, shape, version, 1)
						}
						tests[shape+suffix+failedAtCharge] = func(t *testing.T) {
							j := w.adopt(t, recorded[kind+failedAtCharge])
							j.ends(registry.StateFailed, "declined")
							_, err := w.client.ContinueProcess(t.Context(), j.id, registry.Continuation{})
							check(t, err)
							finishPlainJob(j, shape, version, 2)
						}
					}
				}
				concurrently(t, 8, tests)
			})
		}
	}
}

func finishPlainJob(j *job, shape string, version uint32, charges int) {
	record := j.completes(plainShapes[shape].result)
	j.hadNoTrouble(record)
	if runs := record.Runs; runs.HandlerVersion != version || runs.Workflow != "" {
		j.t.Errorf("want a plain job of version %d; %s", version, j.describe())
	}
	want := map[string]int{"charge": charges}
	for _, name := range plainShapes[shape].steps {
		want[name] = 1
	}
	j.had(want)
	j.keptKey("charge")
}
