//go:build slow

package console_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestRunView_Workflow(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	turns := func(write uint64, inputs ...journal.Path) journal.Entry {
		return journal.Entry{Kind: journal.KindTurns, WorkflowFields: journal.WorkflowFields{Write: write, Inputs: inputs}}
	}
	for id, obstacle := range map[string]string{"trip-1": "", "trip-2": "release"} {
		s.submit(t, "trip", id)
		claims, err := s.ClaimNext(t.Context(), registry.ClaimNextRequest{
			Owner: worker, TTLMs: 3_600_000, Limit: 1, Kinds: []string{"trip"},
			Workflows: []registry.WorkflowHandler{{Kind: "trip", Language: "python", Version: 1}},
		})
		check(t, err)
		record(t, s, id,
			journal.Entry{Kind: journal.KindResult, Path: "flight", Value: registry.JSON("1")},
			journal.Entry{Kind: journal.KindFired, Path: "work.sleep/1.0"},
			journal.Entry{Kind: journal.KindFired, Path: "work.timeout/2.0"},
			journal.Entry{Kind: journal.KindFired, Path: "work.timeout/car%2Fdeadline"},
			turns(1, "flight", "work.sleep/1.0", "work.timeout/2.0", "work.timeout/car%2Fdeadline"),
			journal.Entry{Kind: journal.KindInterrupted, Path: "hotel", Error: &journal.Error{Message: "its function had started"}},
			journal.Entry{Kind: journal.KindContinued, Path: "work.continue/4", Value: registry.JSON("[]")},
			journal.Entry{Kind: journal.KindCanceled, Path: "work.cancel/5", Value: registry.JSON(`"plans have changed"`)},
			turns(2, "work.continue/4", "work.cancel/5"))
		b.open("process?id=" + id)
		b.click("Cancel")
		b.see("to clean up")

		output := registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}
		journal.AddVerdict(&output, []uint64{8}, obstacle)
		_, err = s.CompleteProcess(t.Context(), id, output, claims[0].Lease.Fence())
		check(t, err)
		check(t, s.CompleteProcessLease(t.Context(), completion(claims[0])))
	}

	b.open("process?id=trip-2")
	b.see("Workflow\npython")
	for row, text := range map[string]string{
		"timeout, timer":           "Timer work.timeout/2.0 fired",
		"hotel, step, interrupted": "its function had started",
		"continue":                 "The job was continued",
		"cancellation":             "plans have changed",
	} {
		b.clickRow(row)
		b.panelHas(text)
	}
	b.picture()
	b.click("Repair")
	b.see(`has called "release"`, "holdfast job restart trip-2")
	b.cannotConfirm()
	b.click(override)
	b.see("keeps 1 result")

	b.open("process?id=trip-1")
	b.outlined("trip-1 .flight .sleep .timeout .car/deadline .hotel .continue .cancellation")
	b.click("Repair")
	b.see("keeps 1 result", "Stays failed: hotel.")
	b.fill("reason", "canceled by mistake")
	b.click("Continue job")
	b.outlined("trip-1 .flight .sleep .timeout .car/deadline .hotel .continue")
	b.fine()
}
