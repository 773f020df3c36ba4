package workflow

import (
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxAlike bounds the requests for permits that differ only in their paths, since every check repeats them.
const maxAlike = 250

// acquire asks for permits, and stores the failures of the steps that are denied. Spec 13.6.
func (a *Attempt) acquire(runs []*Execution, next *outlook) error {
	if len(runs) == 0 {
		return nil
	}
	runs = oldestAlike(runs)
	requests := make([]registry.PermitRequest, len(runs))
	cleansUp := a.live.CancelReason() != nil
	for i, run := range runs {
		if run.permit.Run == 0 || run.permit.Cleanup != cleansUp { // a node ignores the changes in a repeated request
			a.lastPermit++
			run.permit.Run, run.permit.Cleanup = a.lastPermit, cleansUp
		}
		if err := jobs.CheckPermit(&run.permit); err != nil {
			return err
		}
		requests[i] = run.permit
	}
	statuses, err := a.host.AcquirePermits(requests)
	if err != nil {
		return err
	}
	var denials []journal.Write
	for i, status := range statuses {
		switch run := runs[i]; {
		case status.Granted:
			run.granted = true
		case status.Stale:
			run.permit.Run = 0
		case status.Code != "":
			denials = append(denials, journal.Write{Entry: jobs.Denied(&run.permit, status)})
			run.call.run = nil
			next.denied = true
		default:
			next.Permits = true
			next.permitSoon = next.permitSoon || status.InPlaceMs > 0
			next.inWorker = next.inWorker || next.permitSoon
			continue
		}
		next.news = true
	}
	return a.host.Write(denials)
}

func oldestAlike(runs []*Execution) (asking []*Execution) {
	alike := make(map[string]int)
	for _, run := range runs {
		lane := strings.Join(run.permit.LimitKeys, "\n")
		for _, amount := range run.permit.Estimate {
			lane += "\t" + amount.Unit
		}
		alike[lane]++
		run.queued = true
		if (alike[lane] <= maxAlike || run.permit.Run > 0) && len(asking) < registry.MaxPermits {
			asking = append(asking, run)
		}
	}
	return asking
}
