package chaos

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

// paid is the moment after a payment has taken effect and before the service responds.
const paid probe.Event = "paid"

// moment is the point in a job at which a fault is injected. An empty kind matches any job.
type moment struct {
	event probe.Event
	kind  string
}

// afterGrant is the only moment of a run without jobs.
var afterGrant = moment{event: "locked"}

func momentOf(event probe.Event, a *attempt) moment {
	if a == nil {
		return moment{event: event}
	}
	return moment{event, a.kind}
}

func (m moment) matches(came moment) bool {
	return m.event == came.event && (m.kind == "" || m.kind == came.kind)
}

// describe returns the moment as a phrase for progress lines.
func (m moment) describe(job string) string {
	switch m.event {
	case paid:
		return "after the payment of " + job
	case afterGrant.event:
		return "while holding " + job
	case probe.Submitted:
		return "after submitting " + job
	case probe.StepBegan:
		return "before a step of " + job
	case probe.StepReturned:
		return "after a step of " + job
	}
	return "while running " + job
}

// strike is a planned fault.
type strike struct {
	fault  string
	moment moment
}

// plan orders the faults like a deck of cards: each is dealt once before the deck is reshuffled,
// and each repetition uses that fault's next moment.
type plan struct {
	options *Options
	random  *rand.Rand
	moments map[string][]moment
	// anyJob is the moment at which cluster faults are injected.
	anyJob moment
	dealt  map[string]int
	deck   []strike
	// missed are the strikes whose moment never occurred. The next round starts with them.
	missed []strike
}

// newPlan uses only moments that occurred in the baseline round.
func newPlan(o *Options, baseline *history, random *rand.Rand) *plan {
	p := &plan{options: o, random: random, anyJob: moment{event: probe.Granted}, dealt: make(map[string]int)}
	var effects, steps []moment
	if len(baseline.payments) > 0 {
		effects = append(effects, moment{event: paid})
	}
	if len(baseline.byWorker) > 0 {
		effects = append(effects, moment{event: probe.Submitted})
	}
	took := make(map[string]time.Duration)
	for _, a := range baseline.attempts {
		took[a.kind] = max(took[a.kind], baseline.held(a).to-a.granted)
		if a.handler.from != 0 {
			p.anyJob.event = probe.HandlerBegan
		}
		if len(a.steps) > 0 {
			steps = []moment{{event: probe.StepReturned}, {event: probe.StepBegan}}
		}
	}
	// Only a slow handler can outlive its lease, so the slowest kind comes first.
	var begins []moment
	for _, kind := range slices.SortedStableFunc(slices.Values(slices.Sorted(maps.Keys(took))), func(a, b string) int { return cmp.Compare(took[b], took[a]) }) {
		begins = append(begins, moment{p.anyJob.event, kind})
	}
	if o.Locks {
		begins = []moment{afterGrant}
	}
	p.moments = map[string][]moment{
		killWorker: slices.Concat(effects, steps, begins), cutWorker: slices.Concat(begins, effects),
		pauseWorker: slices.Concat(begins, steps, effects), deploy: begins,
	}
	// The faults that find the most bugs come first, so that a short run includes them.
	p.deal(cutWorker)
	for range max(1, len(effects)) {
		p.deal(killWorker)
	}
	p.deal(deploy)
	p.deal(pauseWorker)
	p.shuffle(func(fault string) bool { return p.moments[fault] == nil })
	return p
}

func (p *plan) deal(fault string) {
	if !p.options.injects(fault) || fault == badAnswers {
		return
	}
	next := strike{fault, p.anyJob}
	if moments := p.moments[fault]; moments != nil {
		next.moment = moments[p.dealt[fault]%len(moments)]
	}
	p.dealt[fault]++
	p.deck = append(p.deck, next)
}

func (p *plan) shuffle(wanted func(fault string) bool) {
	faults := FaultNames()
	p.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for _, fault := range faults {
		// An outage takes as long as many other faults together, so it is dealt a third as often.
		if wanted(fault) && (fault != outage || p.dealt[outage] == 0 || p.onlyOutage() || p.random.IntN(3) == 0) {
			p.deal(fault)
		}
	}
}

func (p *plan) onlyOutage() bool {
	return !slices.ContainsFunc(p.options.Faults, func(fault string) bool { return fault != outage && fault != badAnswers })
}

// next returns false if there is no fault to deal now.
func (p *plan) next() (strike, bool) {
	if len(p.deck) == 0 {
		p.shuffle(func(string) bool { return true })
	}
	if len(p.deck) == 0 {
		return strike{}, false
	}
	next := p.deck[0]
	p.deck = p.deck[1:]
	return next, true
}

func (p *plan) newRound() { p.deck, p.missed = append(p.missed, p.deck...), nil }
