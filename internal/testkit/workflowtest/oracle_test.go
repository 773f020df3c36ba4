package workflowtest

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type set[T comparable] map[T]bool

// counts says how often each thing has happened, which shows what the trials cover.
type counts map[string]int

type result struct{ path, value string }

// oracle checks what has to hold across attempts and continues. It sees what workflow code sees, the
// runs of functions, the database and the registry, but nothing of the engine.
type oracle struct {
	machine *fsm.Machine

	// mu guards the rest while workers are running.
	mu     sync.Mutex
	counts counts
	// problem is the first violation, and evidence the journal at that time.
	problem, evidence               string
	rows                            map[string]*row
	ranOnce, finished               set[string]
	deliveredRows, deliveredSignals set[result]
	dueMs                           map[Call]int64
	// promised has the calls that have had effects, and their results, without times. A plain continue retains them.
	promised set[Event]
	// wasCutOff means that a plain job has been canceled without reaching the end of its handler.
	wasCutOff bool
	sinceContinue
}

// sinceContinue is what the oracle knows of the current generation.
type sinceContinue struct {
	attempts     []*attempt
	openAttempts int
	ran          set[string]
	// kept has the events after the first step that have to recur after a rerun, in their order.
	kept []Event
	// finishesUndo means that a rerun of a failed undo has begun the generation.
	finishesUndo bool
	// A worker knows of the cancellation once the journal has more writes than this.
	writesAtCancellation int
	canceledAt           time.Time
	// These are as of the latest call of [oracle.journal].
	stored  []registry.ProcessEvent
	parsed  *journal.Journal
	entries map[journal.Kind][]*journal.Entry
}

func newOracle(seen counts) *oracle {
	o := &oracle{
		counts: seen, rows: make(map[string]*row), ranOnce: set[string]{}, finished: set[string]{},
		deliveredRows: set[result]{}, deliveredSignals: set[result]{}, dueMs: make(map[Call]int64), promised: set[Event]{},
	}
	o.beginGeneration()
	return o
}

func (o *oracle) beginGeneration() {
	o.sinceContinue = sinceContinue{ran: set[string]{}, writesAtCancellation: math.MaxInt, parsed: journal.New(), entries: make(map[journal.Kind][]*journal.Entry)}
}

func (o *oracle) locked(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
}

func (o *oracle) expect(holds bool, problem string, details ...any) {
	if holds || o.problem != "" {
		return
	}
	o.problem = fmt.Sprint(problem, ": ", details)
	o.journal()
	var lines strings.Builder
	for _, event := range o.stored {
		fmt.Fprintf(&lines, "%d %s %.300s\n", event.Sequence, event.EventType, event.Payload)
	}
	o.evidence = lines.String()
}

// journal reads the job's new events.
func (o *oracle) journal() *journal.Journal {
	for {
		var after uint64
		if len(o.stored) > 0 {
			after = o.stored[len(o.stored)-1].Sequence
		}
		var page registry.Page[registry.ProcessEvent]
		var err error
		o.machine.Read(func(v fsm.View) { page, err = v.EventsAfter(jobID, after, registry.PageRequest{Size: 100}) })
		o.expect(err == nil, "the journal cannot be read", err)
		if len(page.Items) == 0 {
			return o.parsed
		}
		o.stored = append(o.stored, page.Items...)
		for i := range page.Items {
			if entry := o.parsed.Extend(&page.Items[i]); entry != nil {
				o.entries[entry.Kind] = append(o.entries[entry.Kind], entry)
			}
		}
	}
}

func (o *oracle) state() registry.ProcessState { return o.machine.Process(jobID).Status.State }

// isOver reports whether the job, its children and its attempts have ended, or the trial has failed.
func (o *oracle) isOver(elapsed time.Duration) (over bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expect(elapsed < longestGeneration, "a job or an attempt does not end")
	if o.openAttempts == 0 {
		o.machine.Read(func(v fsm.View) {
			running, err := v.ListNonTerminal(registry.PageRequest{Size: 1})
			over = err == nil && len(running.Items) == 0
		})
	}
	return over || o.problem != ""
}

func (o *oracle) noteCancellation() {
	o.writesAtCancellation = min(o.writesAtCancellation, len(o.journal().Writes()))
	o.canceledAt = cmp.Or(o.canceledAt, time.Now())
}

// isStored reports whether the journal has the outcome of a call, or of sending its latest question.
func (o *oracle) isStored(name string) bool {
	j, path := o.journal(), journal.Path(name)
	round := j.LastRound(path)
	return j.Outcome(path) != nil || round != nil && j.Outcome(path.Child(rules.SendStep(round.N))) != nil
}

func (o *oracle) countEffect(call Call) {
	o.expect(!o.isStored(call.Path) && !o.finished[call.Path], "a finished step ran again", call.Path)
	o.expect(!o.ranOnce[call.Path], "an at-most-once step ran again", call.Path)
	o.ran[call.Path] = true
	o.ranOnce[call.Path] = call.Kind == "once"
	o.promised[Event{Type: Called, Call: call}] = true
}

// lastAttempt returns nil if there is none.
func (o *oracle) lastAttempt() *attempt {
	if len(o.attempts) == 0 {
		return nil
	}
	return slices.MaxFunc(o.attempts, func(a, b *attempt) int { return cmp.Compare(a.fence.FencingToken, b.fence.FencingToken) })
}

// lastEvents returns what the latest attempt has seen.
func (o *oracle) lastEvents() []Event {
	if last := o.lastAttempt(); last != nil {
		return last.events
	}
	return nil
}

func (o *oracle) jobEnds() {
	o.journal()
	o.expect(len(o.entries[journal.KindCanceled]) == 0 || o.state() == registry.StateCancelled, "the job ignored its cancellation", o.state())
	events := o.lastEvents()
	o.checkReplays(events)
	o.checkKept(events)
	o.checkUndo()
	o.checkCalls(events)
	o.checkRows(events)
	o.checkSignals(events)
	o.checkCleanups(events)
	o.checkTimers(events)
}

// checkReplays also finds a cleanup that has run for a suspension, since the next attempt lacks it.
func (o *oracle) checkReplays(last []Event) {
	for _, a := range o.attempts {
		for i, event := range a.events {
			if i == len(last) || event != last[i] {
				o.expect(false, "a replay saw something else", event, last[i:])
				return
			}
		}
	}
}

func (o *oracle) checkCalls(events []Event) {
	missing := maps.Clone(o.promised)
	for _, event := range events {
		o.counts[string(event.Type)+" "+event.Kind]++
		event.AtMs = 0
		delete(missing, event)
		if _, hasFunction := risks[event.Kind]; hasFunction && event.Type == Received {
			if !o.followsInterruption(event.Path) {
				o.promised[event] = true
			}
			o.finished[event.Path] = true
		} else if event.Kind == "child" && event.Type == Called {
			if o.parsed.Start(journal.Path(event.Path)) != nil {
				o.promised[event] = true
			} else { // a cancellation may come between the event and the call
				o.expect(o.wasInterrupted(), "a child was not spawned", event.Path)
			}
		}
	}
	o.expect(len(missing) == 0, "the last replay lacks an effect", missing)
	for path := range o.ran {
		o.expect(o.isStored(path), "the journal does not say how a step ended", path)
	}
}

func resultsOf(events []Event, kind string) set[result] {
	results := set[result]{}
	for _, event := range events {
		if event.Type == Received && event.Kind == kind {
			results[result{event.Path, event.Value}] = true
		}
	}
	return results
}

func (o *oracle) checkRows(events []Event) {
	maps.Copy(o.deliveredRows, resultsOf(events, "sql"))
	committed := set[result]{}
	for _, r := range o.rows {
		if r.result != nil {
			committed[result{r.path, string(r.result.Value)}] = true
		}
	}
	o.expect(maps.Equal(committed, o.deliveredRows), "the SQL rows are not those that were delivered", committed, o.deliveredRows)
}

func (o *oracle) checkSignals(events []Event) {
	delivered := resultsOf(events, "signal")
	maps.Copy(o.deliveredSignals, delivered)
	values := set[string]{}
	for _, receipt := range o.entries[journal.KindReceived] {
		taken := result{receipt.Path.String(), string(o.parsed.Taken(receipt).Sent())}
		o.expect(o.deliveredSignals[taken], "a signal did not reach its caller", taken)
		o.expect(!values[taken.value], "a signal was taken twice", taken)
		values[taken.value] = true
		delete(delivered, taken)
	}
	o.expect(len(delivered) == 0, "a signal was delivered but not taken", delivered)
}

func (o *oracle) checkCleanups(events []Event) {
	for _, event := range events {
		if event.Kind == "cleanup" {
			isEnd := func(other Event) bool { return other.Call == event.Call && other.Type == Received }
			o.expect(slices.ContainsFunc(events, isEnd), "a cleanup did not reach its end", event.Path)
		}
	}
}

func (o *oracle) checkTimers(events []Event) {
	endedMs := make(map[Call]int64)
	for _, event := range slices.Backward(events) {
		switch atMs, ended := endedMs[event.Call]; {
		case event.Type == Received || event.Type == Failed:
			endedMs[event.Call] = event.AtMs
		case event.Type == Called && (event.Kind == "timer" || event.Kind == "timeout"):
			length, _ := time.ParseDuration(event.Argument)
			// A named timer keeps its deadline in a continue.
			o.dueMs[event.Call] = cmp.Or(o.dueMs[event.Call], event.AtMs+length.Milliseconds())
			o.expect(!ended || atMs >= o.dueMs[event.Call], "a timer fired early", event.Path)
		}
	}
}

// jobContinues forgets the work that the operator has asked to be redone.
func (o *oracle) jobContinues(how registry.Continuation) {
	if o.wasInterrupted() {
		o.counts["continued an interruption"]++
	}
	o.beginGeneration()
	isReopened := func(path string, _ bool) bool { return o.journal().Outcome(journal.Path(path)) == nil }
	if how.IncludeOnce {
		maps.DeleteFunc(o.ranOnce, isReopened)
	}
	switch {
	case how.Rerun != nil:
		o.counts["continue with a rerun"]++
		clear(o.promised)
	case how.From == "":
		o.counts["continue plain"]++
	case how.From == journal.FromEnd:
		o.counts["continue from the end"]++
		clear(o.promised)
	default:
		o.counts["continue from a call"]++
		clear(o.promised)
		maps.DeleteFunc(o.finished, isReopened)
	}
}
