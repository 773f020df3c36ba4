//go:build unix && slow

package scenarios

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// plainShapes has the handlers of testdata/plain_worker.*. Each waits for the signal "go", and then runs
// the step "charge". In an open shape, that happens inside the map or the outer step.
var plainShapes = map[string]struct {
	result string
	// steps run once each. The function of an open step runs again in every attempt, and has no effect.
	steps []string
	// sequential means that an engine with turns adopts the journal, and allowed that it could make the calls.
	sequential, allowed bool
}{
	"sequence":    {`["first", "second", "charge"]`, []string{"first", "second"}, true, true},
	"map":         {`["ann", "bob", "eve", "charge"]`, []string{"ann", "bob", "eve"}, false, true},
	"open-map":    {`["ann", "charge", "eve"]`, []string{"ann", "bob", "eve"}, false, true},
	"overlap":     {`["fast", "slow", "charge"]`, []string{"slow", "fast"}, false, false},
	"nested":      {`["outer", "inner", "charge"]`, []string{"outer", "inner"}, false, true},
	"open-nested": {`["inner", "charge"]`, []string{"inner"}, false, false},
	"timeout":     {`["fallback", "charge"]`, []string{"hang", "fallback"}, false, false},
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
				var jobs []releasedPlainJob
				for shape := range plainShapes {
					for suffix, version := range plainVersions {
						kind := language + "-" + shape + suffix
						jobs = append(jobs, releasedPlainJob{w.adopt(t, recorded[kind+suspendedAtSignal]), shape, version, false})
						jobs = append(jobs, releasedPlainJob{w.adopt(t, recorded[kind+failedAtCharge]), shape, version, true})
					}
				}
				for _, j := range jobs {
					j.resume(language)
				}
				if recordsTurns(language) {
					released := source{root: releasetest.Checkout(t, r)}
					w.startWorker(t, released.application(t, language, "plain_worker"), language)
				}
				for _, j := range jobs {
					j.finish(language)
				}
			})
		}
	}
}

type releasedPlainJob struct {
	*job
	shape   string
	version uint32
	failed  bool
}

// finishesByNames selects half of the outdated jobs whose calls are still allowed. The release's worker drains the others.
func (j releasedPlainJob) finishesByNames() bool {
	shape := plainShapes[j.shape]
	return !shape.sequential && shape.allowed && j.version == 0
}

// resume gives the job to today's worker, and returns when that has finished it, or left it to the release's.
func (j releasedPlainJob) resume(language string) {
	if j.failed {
		j.ends(registry.StateFailed, "declined")
	} else {
		j.awaitSuspension()
	}
	wake := func() {
		if !j.failed {
			j.signal("go", true)
			return
		}
		_, err := j.client.ContinueProcess(j.t.Context(), j.id, registry.Continuation{})
		check(j.t, err)
	}
	if !recordsTurns(language) {
		wake()
		return
	}
	if plainShapes[j.shape].sequential {
		if reason := j.unadoptable(); reason != "" {
			j.t.Errorf("%s is listed because of %s", j.id, reason)
		}
		wake()
	} else {
		j.stopsAsOutdated(wake)
	}
	if j.finishesByNames() {
		j.releaseLeniently()
	}
	if plainShapes[j.shape].sequential || j.finishesByNames() {
		j.completes(plainShapes[j.shape].result)
	}
}

func (j releasedPlainJob) finish(language string) {
	shape := plainShapes[j.shape]
	record := j.completes(shape.result)
	j.hadNoTrouble(record)
	hasTurns := recordsTurns(language) && (shape.sequential || j.finishesByNames())
	if runs := record.Runs; runs.HandlerVersion != j.version || runs.Workflow != "" || hasTurns != (runs.Journal == registry.JournalTurns) {
		j.t.Errorf("want a plain job of version %d, with turns: %t; %s", j.version, hasTurns, j.describe())
	}
	want := map[string]int{"charge": 1}
	if j.failed {
		want["charge"]++
	}
	for _, name := range shape.steps {
		want[name] = 1
	}
	j.had(want)
	j.keptKey("charge")
}
