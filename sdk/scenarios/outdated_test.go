//go:build unix && slow

package scenarios

import (
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// This file follows a job whose trace meets a worker that records turns.

// unadoptable returns the reason for which `holdfast job outdated` lists the job, or "".
func (j *job) unadoptable() string {
	record, entries := j.record(), journal.New()
	for _, event := range j.events() {
		if entry := journal.Parse(&event); entry != nil {
			entries.Add(entry)
		}
	}
	return entries.Unadoptable(journal.LastContinue(&record))
}

// stopsAsOutdated checks that the worker which gets the job after wake leaves it as it is, as the journal has predicted.
func (j *job) stopsAsOutdated(wake func()) {
	j.t.Helper()
	if j.unadoptable() == "" {
		j.t.Errorf("the journal does not show that the job is outdated; %s", j.describe())
	}
	before, entries, effects := j.record(), j.countEntries(), j.countEachEffect()
	wake()
	runs := j.await("the job is outdated", func(r *registry.ProcessRecord) bool { return r.Runs.Journal == registry.JournalTrace }).Runs
	if runs.LastFailure.Code != work.FailureJournalOutdated || runs.Failures > before.Runs.Failures {
		j.t.Errorf("the job has failed in another way; %s", j.describe())
	}
	if j.countEntries() > entries || !maps.Equal(j.countEachEffect(), effects) {
		j.t.Errorf("the worker has stored an entry, or run a step; %s", j.describe())
	}
}

func (j *job) countEntries() int {
	return len(slices.DeleteFunc(j.events(), func(e registry.ProcessEvent) bool { return e.EventType != "work.step" }))
}

func (j *job) releaseLeniently() {
	j.t.Helper()
	_, err := j.client.UpdateProcess(j.t.Context(), j.id, registry.ProcessUpdate{NotBefore: new(registry.Moment), Lenient: true})
	check(j.t, err)
}
