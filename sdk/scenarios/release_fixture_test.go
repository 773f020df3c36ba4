//go:build unix && slow

package scenarios

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/registry"
)

var newRelease = flag.String("release", "", "record the fixtures of the release `name`")

// A release's fixture has the data directory n1, the value store, and jobsFile with each recordedJob by a name.
// Its jobs have no deadlines within decades, so the age of the fixture does not matter.
const jobsFile = "jobs.json"

const fixtureDir = "testdata/released"

// recordedJob is a job of a fixture, and the effects that it has had.
type recordedJob struct {
	ID      string              `json:"id"`
	Effects map[string][]effect `json:"effects"`
}

const strict = "SCENARIO_VERSION=1"

// hintsWorker handles hintsKinds.
const hintsWorker = "../python/tests/hints_worker.py"

var hintsKinds = []string{"hints", "hints-unversioned"}

// recording has the node of the release that -release names. This version only submits the jobs.
type recording struct {
	*world
	release release.Release
	source  source
	dir     string
}

func startRecording(t *testing.T) *recording {
	r := releasetest.ToRecord(t, *newRelease)
	if len(languages()) < 3 {
		t.Fatal("set SCENARIO_PYTHON and SCENARIO_TYPESCRIPT")
	}
	node, err := gobuild.Release(t.Context(), r, t.TempDir())
	check(t, err)
	source := releasedSource(t, r)
	dir := t.TempDir()
	return &recording{startFixtureWorld(t, node, dir), r, source, dir}
}

func startFixtureWorld(t *testing.T, binary, dir string) *world {
	values := filepath.Join(dir, "values")
	check(t, os.MkdirAll(values, 0o700))
	return startWorld(t, localcluster.Options{Binary: binary, Dir: dir, Nodes: 1, Args: []string{"--value-store", values}})
}

func (j *job) recorded() recordedJob { return recordedJob{j.id, j.effects} }

func (w *world) recordedByID() map[string]recordedJob {
	recorded := make(map[string]recordedJob)
	for _, value := range w.jobs.Range {
		j := value.(*job)
		recorded[j.id] = j.recorded()
	}
	return recorded
}

func TestRecordTheStrictJobsOfARelease(t *testing.T) {
	w := startRecording(t)
	recorded := make(map[string]recordedJob)
	for _, language := range languageNames() {
		worker := w.startWorker(t, w.source.scenarioWorker(t, language), language, strict)
		recorded[language] = suspendStrictJob(t, w.world, language).recorded()
		worker.shutDown(t)
	}
	python := []string{os.Getenv("SCENARIO_PYTHON"), hintsWorker}
	worker := w.startCommand(t, python, []string{w.source.pythonPath(), "SCENARIO_URL=" + w.url, "PYTHONHASHSEED=1"})
	for _, kind := range hintsKinds {
		j := w.submit(t, kind, program{}, nil)
		j.awaitSuspension()
		recorded[kind] = j.recorded()
	}
	worker.shutDown(t)
	w.pack(t, ".zip", recorded)
}

// pack kills the node, and packs the cluster's directory.
func (w *recording) pack(t *testing.T, suffix string, recorded map[string]recordedJob) {
	check(t, w.cluster.Node(0).Kill())
	text, err := json.MarshalIndent(recorded, "", "  ")
	check(t, err)
	check(t, os.WriteFile(filepath.Join(w.dir, jobsFile), text, 0o600))
	check(t, os.Remove(w.cluster.Node(0).LogPath()))
	file, err := os.OpenFile(filepath.Join(fixtureDir, w.release.Name()+suffix), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatalf("files of a release are never written again: %v", err)
	}
	packed := zip.NewWriter(file)
	check(t, errors.Join(packed.AddFS(os.DirFS(w.dir)), packed.Close(), file.Close()))
}

// suspendStrictJob leaves a job that waits for a signal inside a step. Its concurrent steps have
// finished in another order than that of their calls.
func suspendStrictJob(t *testing.T, w *world, kind string) *job {
	slow := newGate()
	j := w.submit(t, kind, ops(
		step("first"), step("flaky"), caught(step("card")), op{Op: "timer", Name: "pause", Ms: 1},
		parallel([]op{step("slow"), step("after slow")}, []op{step("fast"), step("after fast")}),
		op{Op: "children", Name: "part", Kind: kind, Inputs: []program{ops(echo("1")), ops(echo("2"))}},
		step("outer", step("inner"), signalWait("go")), step("last"),
	), scripts{"flaky": failsFirst(1, "busy", false), "card": failsFirst(1, "declined", true), "slow": slow.then(returns(`"slow"`))})
	j.awaitEffect("after fast", 1)
	close(slow.opened)
	j.awaitEffect("inner", 1)
	j.awaitSuspension()
	return j
}

// TestReleasedStrictJobsResume lets this version's node and workers finish the jobs that the workers of
// each release have suspended.
func TestReleasedStrictJobsResume(t *testing.T) {
	t.Parallel()
	for _, r := range release.Since(4) {
		t.Run(r.Name(), func(t *testing.T) {
			w, recorded := openFixture(t, r.Name()+".zip")
			for _, language := range languageNames() {
				t.Run(language, func(t *testing.T) { finishStrictJob(t, w, language, recorded[language]) })
			}
			if python, found := languages()["python"]; found {
				t.Run("python hints", func(t *testing.T) { finishJobsWithHints(t, w, python[0], recorded) })
			}
		})
	}
}

func openFixture(t *testing.T, name string) (w *world, recorded map[string]recordedJob) {
	paralleltest.Await(t)
	files, err := zip.OpenReader(filepath.Join(fixtureDir, name))
	check(t, err)
	defer files.Close()
	text, err := fs.ReadFile(files, jobsFile)
	check(t, err)
	check(t, json.Unmarshal(text, &recorded))
	dir := t.TempDir()
	check(t, os.CopyFS(dir, files))
	return startFixtureWorld(t, holdfastBinary(t), dir), recorded
}

// adopt continues to count the effects of a recorded job.
func (w *world) adopt(t *testing.T, recorded recordedJob) *job {
	j := &job{world: w, t: t, id: recorded.ID, effects: recorded.Effects}
	w.jobs.Store(j.id, j)
	return j
}

func finishStrictJob(t *testing.T, w *world, language string, recorded recordedJob) {
	j := w.adopt(t, recorded)
	if version := j.awaitSuspension().Runs.HandlerVersion; version != 1 {
		t.Fatalf("the job has the handler version %d", version)
	}
	j.signal("go", true)
	start := func() { w.start(t, language, language, strict) }
	if recordsTurns(language) {
		j.stopsAsOutdated(start)
		j.releaseLeniently()
	} else {
		start()
	}
	record := j.completes(`["first", "ok", {"caught": "declined"}, null, [["slow", "after slow"], ["fast", "after fast"]], [[1], [2]], ["inner", true], "last"]`)
	// Only the step around the wait has no result yet, so only it runs again.
	j.had(map[string]int{"first": 1, "flaky": 2, "card": 1, "slow": 1, "after slow": 1, "fast": 1, "after fast": 1, "outer": 2, "inner": 1, "last": 1})
	if !recordsTurns(language) { // whose corrected code has another step in that place
		j.keptKey("outer")
	}
	j.hadNoTrouble(record)
}

func finishJobsWithHints(t *testing.T, w *world, python string, recorded map[string]recordedJob) {
	// With another seed than the recorder's, a set has its order only from the hints.
	w.startCommand(t, []string{python, hintsWorker}, []string{"SCENARIO_URL=" + w.url, "PYTHONHASHSEED=2"})
	for _, kind := range hintsKinds {
		j := w.adopt(t, recorded[kind])
		if !slices.ContainsFunc(j.events(), func(e registry.ProcessEvent) bool { return strings.Contains(string(e.Payload), `"hints"`) }) {
			t.Errorf("the journal has no hints: %s", j.describe())
		}
		j.signal("go", true)
		record := j.completes(`["Refund", ["amount"], "Europe/Paris", true]`)
		j.had(map[string]int{"refund": 1, "due": 1, "users": 1})
		j.hadNoTrouble(record)
	}
}

func (j *job) hadNoTrouble(record registry.ProcessRecord) {
	j.t.Helper()
	if record.Runs.Failures > 0 || len(record.Runs.Warnings) > 0 && !record.Runs.Lenient {
		j.t.Errorf("the job has failures or warnings: %s", j.describe())
	}
}
