package journal

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides which entries a continue of a workflow discards. Spec 17.5.

// verdict is what the worker that ended a workflow has found by rehearsing a continue.
type verdict struct {
	// Discard has the sequences of the inputs to withdraw and of the interruptions that would not recur, sorted.
	Discard  []uint64 `json:"discard,omitempty"`
	Obstacle Path     `json:"obstacle,omitempty"`
	// Truncated means that Discard has only the first sequences, which is enough for [FromEnd].
	Truncated bool `json:"truncated,omitempty"`
}

// MaxWithdrawn keeps a verdict, together with the causes, below the size limit of an output.
const MaxWithdrawn = 20_000

// AddVerdict stores the verdict of a workflow in its output, beside the causes.
func AddVerdict(output *registry.ProcessAwaitOutput, discard []uint64, obstacle string) {
	discard = slices.Sorted(slices.Values(discard))
	recorded := causesOf(output)
	recorded.Verdict = verdict{
		Discard:   discard[:min(len(discard), MaxWithdrawn)],
		Obstacle:  Path(rules.CutText(obstacle, MaxPathBytes)),
		Truncated: len(discard) > MaxWithdrawn,
	}
	output.Raw, _ = Marshal(recorded) // strings and numbers always encode
}

func causesOf(output *registry.ProcessAwaitOutput) (recorded causesForm) {
	if output != nil {
		_ = json.Unmarshal(output.Raw, &recorded) // other outputs have no causes
	}
	return recorded
}

func (v verdict) discards(event *plannedEvent) bool {
	if event == nil || !event.Entry.Withdrawable() {
		return false
	}
	_, found := slices.BinarySearch(v.Discard, event.Sequence)
	return found
}

// exists is false if the job has ended without a worker's verdict, as after a forced cancellation.
func (v verdict) exists() bool { return len(v.Discard) > 0 || v.Obstacle != "" }

// blocks reports whether the verdict rules out a plain continue.
func (v verdict) blocks() bool { return v.Obstacle != "" || v.Truncated }

// clears reports whether the rehearsal has shown that no call depends on a failure.
func (v verdict) clears(event *plannedEvent) bool { return !v.blocks() && v.discards(event) }

// Withdrawable reports whether the verdict of a workflow can discard the entry.
func (e *Entry) Withdrawable() bool { return e.Failure() || e.unnamedInput() }

// unnamedInput reports whether the entry is an input of a workflow that is identified by a turn.
func (e *Entry) unnamedInput() bool {
	scope := e.Path.Parent()
	return scope == ScopeSleep || scope == ScopeTimeout || scope == ScopeCancel || scope == ScopeContinue
}

// plannedInput is a path that a turns entry lists.
type plannedInput struct {
	// outcome is nil if an earlier continue has withdrawn the input.
	outcome *plannedEvent
	// write is the index of the turns entry among the events, or of the event that stands in for it.
	write int
}

func (i plannedInput) is(kind Kind) bool { return i.outcome != nil && i.outcome.Entry.Kind == kind }

// workflowPlan is a plan with the inputs of its workflow. Turn N follows inputs[N-1].
type workflowPlan struct {
	*Plan
	inputs  []plannedInput
	journal *Journal
	// previous describes the previous continue.
	previous registry.PastLife
}

func newWorkflowPlan(plan *Plan, previous registry.PastLife) workflowPlan {
	p := workflowPlan{Plan: plan, journal: New(), previous: previous}
	outcomes := make(map[Path]*plannedEvent)
	for i := range p.events {
		event, e := &p.events[i], p.events[i].Entry
		if _, awaitsJob := rules.AwaitedChild(event.ReplayKey); e.Kind == KindCounted && !awaitsJob {
			e.Kind = KindResult // the job was adopted, so this is the only result of its name
		}
		p.journal.Add(e)
		if p.journal.Outcome(e.Path) == e {
			outcomes[e.Path] = event
		}
		for _, path := range e.Inputs {
			input := plannedInput{outcome: outcomes[path], write: i}
			if e.Adopted {
				input.write = p.deliveryOf(input.outcome)
			}
			p.inputs = append(p.inputs, input)
			if outcome := outcomes[path]; outcome != nil && outcome.turn == 0 {
				outcome.turn = len(p.inputs)
			}
		}
		event.inherited = event.Sequence <= previous.KeptEvents
		if e.Kind == KindInterrupted && e.Turn > 0 && e.Turn <= uint64(len(p.inputs)) {
			winner := p.inputs[e.Turn-1].outcome
			event.turn = int(e.Turn)
			event.lostToCall = winner == nil || !winner.Entry.unnamedInput()
		}
	}
	return p
}

// deliveryOf returns the index of the event after which an older worker has delivered the next adopted input.
// The calls that have followed from that input precede the write that lists it.
func (p workflowPlan) deliveryOf(outcome *plannedEvent) (previous int) {
	if len(p.inputs) > 0 {
		previous = p.inputs[len(p.inputs)-1].write
	}
	delivers := func(event plannedEvent) bool {
		if e := event.Entry; outcome.Entry.Adopted {
			return e.Kind == KindJoined && e.Path.IsGroup() && e.EndedMs == outcome.Entry.EndedMs
		}
		return event.Sequence == outcome.Sequence
	}
	if outcome == nil {
		return previous
	}
	return previous + max(0, slices.IndexFunc(p.events[previous:], delivers))
}

// discard marks what a continue does not keep.
func (p workflowPlan) discard(job *registry.ProcessRecord, how registry.Continuation) {
	v := causesOf(job.Status.AwaitOutput).Verdict
	cause := p.causeOf(v)
	if v.Obstacle != "" {
		p.markSpawnsAfter(cause)
	}
	var unsafe *Unsafe
	switch from := how.From; {
	case how.Rerun != nil:
		p.RerunProblem = p.planRerun(how, v)
		if !p.UndoOnly {
			unsafe = cmp.Or(p.checkRerun(v), p.checkPending())
		}
	case from == FromEnd || from == "" && how.Force && v.blocks():
		p.discardIf(v.discards)
		if cause >= 0 {
			p.cut(cause, reusable)
		}
	case from == "":
		p.discardIf(v.discards)
		p.UndoOnly = !how.Force && !v.exists() && p.undoesOwnError()
		unsafe = cmp.Or(p.checkVerdict(v), p.checkPending())
		if resumesUndo := p.previous.UndoOnly && !v.exists(); job.Runs.Workflow == "" && !resumesUndo {
			unsafe = p.checkUnrehearsed(job, unsafe)
		}
	default:
		resumesChild := p.findChildFailure(from) >= 0
		if resumesChild {
			p.AfterChild = v.Obstacle.String()
		}
		p.discardFrom(from, v, resumesChild)
		unsafe = p.checkFrom(v)
	}
	if !p.UndoOnly {
		p.discardAwaitedFailures(how)
	}
	if unsafe != nil && !Overrides(how) {
		unsafe.Undos = p.failedUndos()
		p.Unsafe = unsafe
	}
	// The generation that was to finish an undo has not reached its end if it has no verdict, or has
	// not got all the outcomes that it began with. No rehearsal has then seen the other undos.
	wasCutShort := !v.exists() || slices.ContainsFunc(p.pendingOutcomes(), func(event *plannedEvent) bool { return event.inherited })
	if p.previous.UndoOnly && wasCutShort && !Overrides(how) && p.KeepsResults() {
		p.UndoOnly = true
	}
	p.discardLastCalls()
	p.planStartTime()
}

// discardAwaitedFailures withdraws the last failures that AwaitChild has read. Those are values to the
// engine, so no verdict has them. The waits that follow have to be made again.
func (p workflowPlan) discardAwaitedFailures(how registry.Continuation) {
	p.discardChildFailures(how.From == "" && !how.Force)
	isWithdrawn := func(input plannedInput) bool {
		return input.is(KindCounted) && input.outcome.discarded && !input.outcome.afterCut
	}
	if first := slices.IndexFunc(p.inputs, isWithdrawn); first >= 0 {
		p.cut(first, reusable)
	}
}

// checkVerdict rejects a plain continue that the worker's rehearsal has not cleared.
func (p workflowPlan) checkVerdict(v verdict) *Unsafe {
	switch {
	case v.Obstacle != "":
		return &Unsafe{Later: []string{v.Obstacle.String()}, Handled: namesOf(p.calls(), (*plannedCall).staysFailed)}
	case v.Truncated:
		return new(Unsafe)
	}
	return nil
}

// causeOf returns the index of a verdict's first input, or -1.
func (p workflowPlan) causeOf(v verdict) int {
	return slices.IndexFunc(p.inputs, func(input plannedInput) bool { return v.discards(input.outcome) })
}

// planStartTime handles a continue that keeps the idempotency keys, but not the first write, which has the
// workflow's start time. With a new time, a step that is named after the date would run twice.
func (p workflowPlan) planStartTime() {
	if p.NewKeys || slices.ContainsFunc(p.events, func(event plannedEvent) bool { return event.Entry.EndsWrite() && !event.discarded }) {
		return
	}
	p.WorkflowStartedMs = p.previous.WorkflowStartedMs
	if writes := p.journal.Writes(); len(writes) > 0 {
		p.WorkflowStartedMs = writes[0].StartedMs
	}
}

// markSpawnsAfter marks the children after the input at an index, unless that is -1. Nothing shows that a
// replay spawns them again, so they may be compensations.
func (p workflowPlan) markSpawnsAfter(input int) {
	if input < 0 {
		return
	}
	for i := p.inputs[input].write; i < len(p.events); i++ {
		p.events[i].late = p.events[i].Entry.Kind == KindSpawn
	}
}

func (p *Plan) discardIf(unwanted func(*plannedEvent) bool) {
	for i := range p.events {
		if unwanted(&p.events[i]) {
			p.events[i].discarded = true
		}
	}
}

// reusable reports whether [FromEnd] keeps an entry after its cut. The outcomes of waits are not among
// them: a replay takes those again, if it still awaits them.
func reusable(e *Entry) bool {
	switch e.Kind {
	case KindResult, KindCounted, KindVersion, KindSpawn, KindSignal, KindQuestion, KindClosing, KindSkipped:
		return true
	}
	return e.Kind == "" // an event that is not part of the journal
}

// cut discards the input at an index and all that follows it, unless that survives. The other entries of
// its write belong to earlier turns.
func (p workflowPlan) cut(first int, survives func(*Entry) bool) {
	write := p.inputs[first].write
	keptTurns := p.turnsBeforeWrite(first)
	for i := keptTurns; i < len(p.inputs); i++ {
		// The earlier inputs of the write become pending, which takes a name.
		outcome := p.inputs[i].outcome
		if outcome != nil && (i >= first && !survives(outcome.Entry) || outcome.Entry.unnamedInput()) {
			outcome.discarded = true
		}
	}
	p.discardIf(func(event *plannedEvent) bool {
		if event.Entry.Kind == KindInterrupted {
			return event.Entry.Turn > uint64(keptTurns)
		}
		event.afterCut = event.Sequence >= p.events[write].Sequence
		return event.afterCut && !survives(event.Entry)
	})
}

// turnsBeforeWrite counts the inputs before the write that lists the one at an index.
func (p workflowPlan) turnsBeforeWrite(index int) int {
	return slices.IndexFunc(p.inputs, func(input plannedInput) bool { return input.write == p.inputs[index].write })
}

// discardFrom cuts the journal at a call or scope, and makes that start over.
func (p workflowPlan) discardFrom(name string, v verdict, resumesChild bool) {
	start := slices.IndexFunc(p.events, func(event plannedEvent) bool { return event.Entry.within(name) })
	if start < 0 {
		p.NoSuchStep = true
		return
	}
	p.NewKeys = true
	first := p.endOf(name)
	pending := p.pendingOutcomes()
	named := slices.IndexFunc(pending, func(event *plannedEvent) bool { return event.Entry.within(name) })
	switch {
	case first >= 0:
	case named >= 0: // the workflow has not seen the call's outcome, so no input depends on it
		first = p.stoppingInput(v, start)
		pending = pending[named:]
		if pending[0].inherited {
			// Other branches have got these results since the repair that kept the named one.
			pending = slices.DeleteFunc(pending, func(event *plannedEvent) bool {
				return !event.inherited && event.Entry.Kind == KindResult
			})
		}
	default: // the call is still open, so the cut is where it began
		first = slices.IndexFunc(p.inputs, func(input plannedInput) bool { return input.write > start })
		if first >= 0 && p.survivedItsWrite(p.events[start], p.inputs[first]) {
			first = p.stoppingInput(v, start)
		}
	}
	if first >= 0 {
		p.cut(first, func(e *Entry) bool { return e.Submitted }) // its sender cannot repeat it
	}
	for _, event := range pending {
		event.discarded = true
	}
	if !resumesChild {
		p.discardCalls(name)
	}
}

// endOf returns the index of the first input that has ended or given up a call at or inside a name, or -1.
func (p workflowPlan) endOf(name string) int {
	gaveUp := make(map[uint64]bool)
	for _, event := range p.events {
		if event.Entry.Kind == KindInterrupted && event.Entry.within(name) {
			gaveUp[event.Entry.Turn] = true
		}
	}
	for i, input := range p.inputs {
		if gaveUp[uint64(i+1)] || input.outcome != nil && input.outcome.Entry.within(name) {
			return i
		}
	}
	return -1
}

// survivedItsWrite reports whether [FromEnd] has kept an entry, such as a spawn, but no input after it.
// The entry is then stored before the inputs that lead to its call.
func (p workflowPlan) survivedItsWrite(event plannedEvent, next plannedInput) bool {
	if !reusable(event.Entry) || !event.Entry.FollowsGap(p.previous) {
		return false
	}
	precedesContinue := next.is(KindContinued) && next.outcome.Sequence > event.Sequence
	return precedesContinue || p.events[next.write].Sequence > p.previous.KeptEvents
}

// countIntact counts the kept events before the first one that this or an earlier cut has moved.
func (p workflowPlan) countIntact() (count uint64) {
	for _, event := range p.events {
		if event.discarded {
			continue
		}
		// Signals and the application's own events have no place among the turns.
		hasTurn := event.Entry.Kind != KindSignal && event.Entry.Kind != ""
		if hasTurn && (event.afterCut || event.Entry.FollowsGap(p.previous)) {
			break
		}
		count++
	}
	return count
}

// stoppingInput returns the index of the input after the event at start that would stop the workflow
// again: its cancellation, or else the last timeout of its verdict. It returns -1 if there is none.
func (p workflowPlan) stoppingInput(v verdict, start int) int {
	timeout := -1
	for i, input := range p.inputs {
		switch {
		case input.write < start:
		case input.is(KindCanceled):
			return i
		case input.is(KindFired) && v.discards(input.outcome):
			timeout = i
		}
	}
	return timeout
}

// pendingOutcomes returns the outcomes of calls that are no inputs. They may be left from turns that an
// earlier continue has cut off.
func (p workflowPlan) pendingOutcomes() (pending []*plannedEvent) {
	for i := range p.events {
		event, e := &p.events[i], p.events[i].Entry
		if p.journal.Outcome(e.Path) == e && event.pending() && e.Kind != KindVersion && !p.servesAnotherCall(e) {
			pending = append(pending, event)
		}
	}
	return pending
}

// servesAnotherCall reports whether the entry is an outcome that never becomes an input: generated defaults,
// that of an adopted group, or the sending of a question.
func (p workflowPlan) servesAnotherCall(e *Entry) bool {
	return e.HasDefaults() || e.Path.IsGroup() || e.Kind == KindResult && p.journal.Round(e.Path.Parent(), 1) != nil
}

// discardCalls discards the calls at or inside a name, with the signals and answers that they have
// taken. Otherwise a wait or child would at once have the same outcome again.
func (p workflowPlan) discardCalls(name string) {
	taken := make(map[*Entry]bool)
	renumbered := make(map[string]bool)
	for _, event := range p.events {
		if e := event.Entry; e.within(name) {
			taken[p.journal.Taken(e)] = true
		}
	}
	for i := range p.events {
		switch event, e := &p.events[i], p.events[i].Entry; {
		case taken[e] && (!e.Submitted || e.Name == name):
			event.discarded = true
			renumbered[e.Name] = true
		case e.Kind == KindSkipped && renumbered[e.Signal]: // its ordinal would refer to another signal
			event.discarded = true
		case e.within(name) && e.Kind != KindVersion: // a kept turn may have read a version marker
			event.discarded = true
		}
	}
}

// discardLastCalls discards the turns entries after the last input, so that corrected code can make other
// calls in the last turn.
func (p workflowPlan) discardLastCalls() {
	for i, event := range slices.Backward(p.events) {
		if !event.Entry.EndsWrite() || event.discarded {
			continue
		}
		if len(event.Entry.Inputs) > 0 {
			return
		}
		p.events[i].discarded = true
	}
}

// Reopens reports whether the next generation of a workflow would start a step anew that has begun and has
// no result or failure. It is false for a step that merely stays open, as it would after a crash.
func (p *Plan) Reopens(step Path) bool {
	if interruption := p.latestOutcomes()[step]; interruption != nil {
		return interruption.discarded
	}
	return p.NewKeys
}
