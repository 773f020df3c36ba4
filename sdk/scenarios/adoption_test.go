//go:build unix && slow

package scenarios

import (
	"context"
	"maps"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// sequentialShape is a kind of testdata/sequential_worker.go.
type sequentialShape struct {
	result string
	// begin precedes the handover. If there is a resume, the job is then suspended inside the shape.
	begin, resume func(*job)
	// skipsOptional makes the first run of the step "optional" fail.
	skipsOptional bool
}

var sequentialShapes = map[string]sequentialShape{
	"steps":         {result: `"ok", "declined", "slept", "fallback"`},
	"many":          {},
	"signals":       {result: `false, true`, begin: vote},
	"questions":     {result: `"no_answer", true`, begin: func(j *job) { j.answer(1, "perhaps"); j.answer(2, true) }},
	"children":      {result: `"between", "broken", "early", "early"`},
	"groups":        {result: `["a", "b"], "b", ["a", "c"], "between", "broken", "broken"`},
	"nested-groups": {result: `[["a", "b"], ["c"]], 1, "broken"`},
	"selects":       {result: `1, 1, "a child", "a child", "a child"`, begin: func(j *job) { j.signal("vote", true) }},
	"submitted":     {result: `null, "submitted", "between", ["submitted", "submitted"]`},
	"map":           {result: `["ann", "bob", "eve"]`},
	"open-group": {result: `"spawned", ["a", "waits", "b"]`,
		begin:  func(j *job) { j.awaitEffect("spawned", 1) },
		resume: func(j *job) { j.child("waits").signal("go", true) }},
	"open-question": {result: `true`,
		begin:  func(j *job) { j.answer(1, "perhaps"); j.awaitEffect("refund", 2) },
		resume: func(j *job) { j.answer(2, true) }},
}

func vote(j *job) {
	for _, value := range []any{false, "neither", true} {
		j.signal("vote", value)
	}
}

// repair follows the failure of the step "charge" in an adopted job of the kind "repairs".
type repair struct {
	how registry.Continuation
	// repeated has the steps besides "charge" that run again, and respawned the children that are replaced.
	repeated, respawned []string
	newKeys             bool
}

var repairs = map[string]repair{
	"plain":              {},
	"force":              {how: registry.Continuation{Force: true}},
	"rerun":              {how: registry.Continuation{Rerun: &registry.Rerun{Names: []string{"optional"}}, Force: true}, repeated: []string{"optional"}},
	"from the failure":   {how: registry.Continuation{From: "charge"}, newKeys: true},
	"from the last step": {how: registry.Continuation{From: "ready"}, repeated: []string{"ready"}, newKeys: true},
	"from an open child": {how: registry.Continuation{From: "late"},
		repeated: []string{"third", "optional", "ready"}, respawned: []string{"late"}, newKeys: true},
	"from the step after a group": {how: registry.Continuation{From: "second"},
		repeated: []string{"second", "third", "optional", "ready"}, respawned: []string{"late"}, newKeys: true},
	"from the first step": {how: registry.Continuation{From: "first"},
		repeated: []string{"first", "second", "third", "optional", "ready"}, respawned: []string{"a", "b", "late"}, newKeys: true},
}

// TestAdoption lets a worker of 0.7.0 begin sequential jobs, and today's worker finish them. It is not parallel,
// because its builds would starve the tests of short leases.
func TestAdoption(t *testing.T) {
	released := source{root: releasetest.Checkout(t, release.V0_7)}.application(t, "go", "sequential_worker")
	today := todaysSource(t).application(t, "go", "sequential_worker")
	w := newWorldOf(t, 1)
	old := w.startWorker(t, released, "released")
	tests := make(map[string]func(*testing.T))
	add := func(name string, j *job, finish func()) {
		tests[name] = func(test *testing.T) {
			j.t = test
			if reason := j.unadoptable(); reason != "" {
				test.Errorf("the job is listed because of %s; %s", reason, j.describe())
			}
			finish()
		}
	}
	for kind, shape := range sequentialShapes {
		suspended := w.beginSequentialJob(t, kind, shape, 0)
		add(kind+"/suspended", suspended, func() { shape.finishSuspended(suspended) })
		if shape.resume != nil {
			continue
		}
		failed := w.beginSequentialJob(t, kind, shape, 1)
		failed.failAtCharge()
		add(kind+"/failed", failed, func() { shape.finishFailed(failed, 2) })
	}
	for name, r := range repairs {
		adopted := w.beginSequentialJob(t, "repairs", sequentialShape{skipsOptional: r.how.Rerun != nil}, 1)
		add("repair after the adoption/"+name, adopted, func() {
			adopted.failAtCharge()
			r.finish(adopted)
		})
		if r.how.Rerun == nil {
			failed := w.beginSequentialJob(t, "repairs", sequentialShape{}, 1)
			failed.failAtCharge()
			add("repair before the adoption/"+name, failed, func() { r.finish(failed) })
		}
	}
	continued := w.beginSequentialJob(t, "groups", sequentialShapes["groups"], 2)
	continued.failAtCharge()
	continued.continueWith(registry.Continuation{})
	continued.awaitEffect("charge", 2)
	continued.ends(registry.StateFailed, "declined")
	add("continued twice", continued, func() { sequentialShapes["groups"].finishFailed(continued, 3) })

	old.shutDown(t)
	w.startWorker(t, today, "today's")
	concurrently(t, 8, tests)
}

// beginSequentialJob returns a suspended job, whose first charges will be declined.
func (w *world) beginSequentialJob(t *testing.T, kind string, shape sequentialShape, declines int) *job {
	s := scripts{"flaky": failsFirst(2, "busy", false), "declined": failsFirst(1, "declined", true), "charge": failsFirst(declines, "declined", true)}
	s["optional"] = func(_ context.Context, n int) response {
		if shape.skipsOptional && n == 1 {
			return response{Code: "skipped", Final: true}
		}
		return succeed("optional")
	}
	j := w.submit(t, kind, program{}, s)
	if shape.begin != nil {
		shape.begin(j)
	}
	if shape.resume == nil {
		j.awaitEffect("ready", 1)
	}
	j.awaitSuspension()
	return j
}

func (s sequentialShape) finishSuspended(j *job) {
	want := j.countEachEffect()
	want["ready"], want["charge"], want["ship"] = 1, 1, 1
	if s.resume != nil {
		s.resume(j)
	}
	j.signal("go", true)
	s.check(j, want)
}

func (s sequentialShape) finishFailed(j *job, charges int) {
	want := j.countEachEffect()
	want["charge"], want["ship"] = charges, 1
	j.continueWith(registry.Continuation{})
	s.check(j, want)
	j.keptKey("charge")
}

func (s sequentialShape) check(j *job, effects map[string]int) {
	record := j.completesWithTurns()
	if s.result != "" {
		j.completes("[" + s.result + `, "ready", true]`)
	}
	j.had(effects)
	if record.Runs.Failures > 0 || strings.Contains(strings.Join(record.Runs.Warnings, ""), "expected") {
		j.t.Errorf("the job has failures or warnings; %s", j.describe())
	}
}

func (r repair) finish(j *job) {
	want, children := j.countEachEffect(), j.children()
	want["charge"], want["ship"] = 2, 1
	for _, name := range r.repeated {
		want[name]++
	}
	j.continueWith(r.how)
	j.signal("go", true) // in case the repair has discarded the first
	j.completesWithTurns()
	j.completes(`["first", ["a", "b"], "second", "third", "optional", "ready", true, "late"]`)
	j.had(want)
	for _, name := range append(r.repeated, "charge") {
		if runs := j.made(name); len(runs) == 2 && r.newKeys == (runs[0].Key == runs[1].Key) {
			j.t.Errorf("%s has run with the keys %+v, want new keys: %t", name, runs, r.newKeys)
		}
	}
	after := j.children()
	for _, name := range r.respawned {
		if after[name] == children[name] {
			j.t.Errorf("the child %s was not replaced", name)
		}
		children[name] = after[name]
	}
	if !maps.Equal(after, children) {
		j.t.Errorf("the children are %v, want %v", after, children)
	}
}

func (j *job) completesWithTurns() registry.ProcessRecord {
	record := j.await("the job has finished", func(r *registry.ProcessRecord) bool {
		return r.Status.State.Terminal() || r.Runs.LastFailure != nil && rules.ReplayFailure(r.Runs.LastFailure.Code)
	})
	if record.Status.State != registry.StateCompleted || record.Runs.Journal != registry.JournalTurns {
		j.t.Fatalf("want a completed job with turns; %s", j.describe())
	}
	return record
}

func (j *job) failAtCharge() {
	j.signal("go", true)
	j.ends(registry.StateFailed, "declined")
}

func (j *job) continueWith(how registry.Continuation) {
	j.t.Helper()
	if _, err := j.client.ContinueProcess(j.t.Context(), j.id, how); err != nil {
		j.t.Fatalf("%v; %s", err, j.describe())
	}
}

func (j *job) answer(round int, value any) {
	check(j.t, work.Answer(j.t.Context(), j.client, j.id, j.awaitEffect("refund", round).Number, value))
}

// children returns the IDs of the job's children by their names.
func (j *job) children() map[string]string {
	ids := make(map[string]string)
	for _, event := range j.events() {
		if entry := journal.Parse(&event); entry != nil && entry.Kind == journal.KindSpawn {
			ids[entry.Path.String()] = entry.Child
		}
	}
	return ids
}

func (j *job) child(name string) *job { return &job{world: j.world, t: j.t, id: j.children()[name]} }
