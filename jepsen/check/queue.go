package check

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// queue has the state of each process that claim-next may hand out, as far as answers tell
// without the model.
type queue struct {
	view *view
	// leases has the latest lease of each process, delays the delay that certainly lasts.
	leases map[string]holder
	delays map[string]delay
	// handed has the last claim-next that handed out a process, ended its completion.
	handed map[string]handedOut
	ended  map[string]*history.Op
	// order has all processes that were handed out, by revision. ready has the time from which
	// on a process is certainly ready.
	order []handedOut
	ready map[string]readiness
	// signals are the appends that may have happened, failures the attempts that
	// failed for certain.
	signals  map[string][]*history.Op
	failures map[string][]*history.Op
	// releases counts the calls that may have released a lease, by its token;
	// others are the processes that somebody may have leased unseen, by their name.
	releases map[string]int
	others   map[string]bool
	count    int
	found    []Violation
}

// delay keeps a process from being handed out until a lease time, or until an event comes for
// which it is parked.
type delay struct {
	by      *history.Op
	untilMs uint64
	parking *registry.Parking
}

// handedOut is one claim-next that handed out a process.
type handedOut struct {
	by      *history.Op
	attempt uint64
	policy  registry.ProcessPolicy
}

// checkQueue judges what claim-next handed out: no process before its delay was
// over, none that is parked, had ended or failed too often, nothing while something of
// a greater priority was ready, and each time with the next number of its attempts.
// The model judges that the process which has waited longest comes first, and checkHolders
// that nobody else holds it.
func checkQueue(v *view) (violations []Violation, checked, _ string) {
	q := &queue{
		view: v, leases: make(map[string]holder), delays: make(map[string]delay), handed: make(map[string]handedOut),
		ended: make(map[string]*history.Op), releases: make(map[string]int), others: make(map[string]bool),
		ready: make(map[string]readiness), signals: make(map[string][]*history.Op), failures: make(map[string][]*history.Op),
	}
	for _, o := range v.Ops {
		q.expect(o)
	}
	for _, o := range v.judged {
		if o.Outcome == history.OK {
			q.step(o)
		}
	}
	late, longest := workIsFound(v)
	q.found = append(q.found, q.failedForGood()...)
	return append(q.found, late...), fmt.Sprintf("%d dispatches; longest known wait of a ready process after the faults: %.1f s", q.count, ms(longest)/1e3), ""
}

// expect notes the calls that make it uncertain whether a release did anything, and signals.
func (q *queue) expect(o *history.Op) {
	if o.Outcome == history.Refused {
		return
	}
	switch call := o.Call.(type) {
	case model.ReleaseForRetry:
		q.releases[call.Completion.LeaseToken]++
	case model.Park:
		q.releases[call.Completion.LeaseToken]++
	case model.AppendEvent:
		q.signals[call.ProcessID] = append(q.signals[call.ProcessID], o)
	case model.CompleteProcessLease:
		q.releases[call.Completion.LeaseToken]++
	case model.ClaimProcessLease, model.ReclaimProcessLease:
		if id, _ := processOf(call); o.Outcome == history.Unknown {
			q.others[id] = true
		}
	}
}

// step goes on to the next operation, in the order of revisions.
func (q *queue) step(o *history.Op) {
	switch call := o.Call.(type) {
	case model.RegisterProcess:
		q.register(o, call)
	case model.ReleaseForRetry:
		q.retry(o, call)
	case model.Park:
		q.park(o, call)
	case model.CompleteProcess:
		q.ended[o.Answer.Record.ID] = o
	}
	if l := grants(o); l != nil {
		q.leases[l.ProcessID] = holder{l, o.Info.LeaseTimeMs + ttlOf(o.Call), o}
		delete(q.delays, l.ProcessID) // its next release may say otherwise
		delete(q.ready, l.ProcessID)
	}
	for i := range o.Answer.Claims {
		q.handOut(o, &o.Answer.Claims[i])
	}
}

// released tells whether a lease was certainly the process's when it was released:
// it had not run out, and nobody else released it.
func (q *queue) released(o *history.Op, completion registry.ProcessLeaseCompletion) bool {
	h, known := q.leases[completion.ProcessID]
	return known && h.lease.LeaseToken == completion.LeaseToken && o.Info.LeaseTimeMs < h.endMs &&
		q.releases[h.lease.LeaseToken] == 1 && !q.others[completion.ProcessID]
}

func (q *queue) handOut(o *history.Op, c *registry.ClaimedProcess) {
	id := c.Lease.ProcessID
	if d, on := q.delays[id]; on && d.parking != nil {
		q.isParked(d, o, id)
	} else if on && d.by.Info.Revision < o.Info.Revision && o.Info.LeaseTimeMs < d.untilMs {
		q.violated(NoEarlyRetry, d.by, o, fmt.Sprintf("at lease time %d, which %s had delayed until %d", o.Info.LeaseTimeMs, describe(d.by), d.untilMs), id)
	}
	if by := q.ended[id]; by != nil && by.Info.Revision < o.Info.Revision && !q.view.mayBePruned(id) {
		q.violated(OnlyWhatRuns, by, o, fmt.Sprintf("which %s had completed", describe(by)), id)
	}
	if h := q.handed[id]; h.by != nil && c.Attempt <= h.attempt && !q.view.mayBePruned(id) {
		q.violated(AttemptsCount, h.by, o, fmt.Sprintf("as attempt %d, but %s had already claimed it as attempt %d", c.Attempt, describe(h.by), h.attempt), id)
	}
	q.mayFailAgain(o, c)
	q.isFirst(o, c)
	q.count++
	q.handed[id] = handedOut{o, c.Attempt, c.Record.Policy}
	q.order = append(q.order, q.handed[id])
	q.leases[id] = holder{&c.Lease, o.Info.LeaseTimeMs + o.Call.(model.ClaimNext).TTLMs, o}
	delete(q.delays, id)
	delete(q.ready, id)
}

func (q *queue) violated(sentence Sentence, before, o *history.Op, text, id string) {
	q.found = append(q.found, violated(sentence, "%s claimed %s %s", describe(o), id, text).about(before, o))
}
