package memory_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestOneRetentionPassDeletesAChainOfFailedJobs(t *testing.T) {
	for _, test := range []struct {
		name string
		jobs int
		// attached makes every other job an attached child of the one before.
		childFirst, attached bool
	}{
		{"longer than a scan", 1200, false, false},
		{"each child finished before its parent", 1200, true, false},
		{"through trees", 20, false, true},
		{"through trees whose children finished first", 20, true, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := newFailures(t)
			ids := make([]string, test.jobs)
			for i := range ids {
				ids[i] = fmt.Sprint("poll-", i)
				job := registry.ProcessRegistration{
					ID: ids[i], Identity: registry.ProcessIdentity{Kind: "poll"}, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
				}
				if i > 0 {
					job.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: ids[i-1]}
				}
				if test.attached && i%2 == 1 {
					job.Parent = new(registry.ParentLink)
				}
				f.must(f.RegisterProcess(t.Context(), job))
			}
			if test.childFirst {
				slices.Reverse(ids)
			}
			for _, id := range ids {
				f.nowMs++
				if !f.record(id).Status.State.Terminal() { // or else its parent's end has canceled it
					f.end(id)
				}
			}
			f.must(nil, f.SetRetention(t.Context(), registry.RetentionRule{FailedMs: 60_000}))
			f.nowMs += 120_000
			left, err := f.SearchProcesses(t.Context(), registry.ProcessQuery{Filter: registry.ProcessListFilter{Status: registry.StatusAny}}, registry.PageRequest{Size: 1})
			if left.Total > 0 || err != nil {
				t.Errorf("%d jobs are left: %v", left.Total, err)
			}
		})
	}
}
