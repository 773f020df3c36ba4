//go:build unix && slow

package scenarios

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"time"
)

// The limits of a replay. README.md says to which jobs each applies.
const (
	excuseClose     = "a close race"
	excuseKilled    = "a close race, killed"
	excuseBetween   = "a deadline between steps"
	excuseSemaphore = "a semaphore in another order"
	excuseShared    = "a shared limiter"
)

// excuseNoDelays applies only in the mode no-delays.
const excuseNoDelays = "the engine has no delays"

// closeFinish is how shortly before its deadline a timeout's last step ends in a close race.
const closeFinish = 50 * time.Millisecond

// callName matches the name of a node in the message of an engine.
var callName = regexp.MustCompile(`\d+\.\d+`)

// binds reports whether the journal can tell that the handler has acted on a choice.
func (h *history) binds(n *node, c choice) bool {
	if n.Act.Op == "timer" || h.anchored(c.acted) {
		return true
	}
	if h.seen[c.acted].Type != "start" {
		return false
	}
	// A strict job has to store its choice before the next step starts, and every job an interruption.
	return h.strict(n, c.acted) || n.Losers == "cancel" && h.during(c, func(o observation) bool {
		return o.Type == "end" && o.Cut && o.Value == "!ended" && h.inside(h.node(o.Name), n)
	})
}

// binding returns the first choice of a decision that binds.
func (h *history) binding(n *node) (choice, bool) {
	for _, c := range h.acts(n) {
		if h.binds(n, c) {
			return c, true
		}
	}
	return choice{}, false
}

// excuseForChange says why a decision may have changed after the earlier acts, if it may.
func (h *history) excuseForChange(n *node, earlier []choice, changed choice) string {
	bound := slices.IndexFunc(earlier, func(c choice) bool { return h.binds(n, c) })
	switch {
	case n.Op == "select" || n.Op == "version":
		return "" // their choices are recorded
	case bound < 0:
		return excuseKilled
	case n.Op == "cleanup":
		return h.excuseForEarlyCleanup()
	}
	var margin string
	for _, c := range earlier[:bound+1] {
		margin = cmp.Or(margin, h.margin(n, c, changed))
	}
	if !h.strict(n, changed.decided) {
		return cmp.Or(margin, h.excuseForAnyReplay())
	}
	// A strict replay can tell the paths apart only by the names of their calls.
	if n.OneName && margin == excuseClose {
		return margin
	}
	return ""
}

// excuseForStart says why a step may start at a moment although a choice has canceled its branch.
func (h *history) excuseForStart(n *node, c choice, moment int) string {
	switch {
	case h.strict(n, moment):
		return ""
	case h.during(c, about("start", h.seen[moment].Name)):
	case h.during(c, func(o observation) bool { return o.Type == "between" && h.inside(h.node(o.Name), n) }):
		return excuseBetween
	case h.semaphoreChanged(n):
		return excuseClose
	}
	return h.excuseForAnyReplay()
}

// excuseForAnyReplay says why a lenient replay may have stopped waiting for the recorded order.
func (h *history) excuseForAnyReplay() string {
	if h.mode == modeNoDelays {
		return excuseNoDelays
	}
	return ""
}

// margin says why only delays outside of steps stood between a choice and another, if that was so.
func (h *history) margin(n *node, first, changed choice) string {
	if changed.value == "timeout" {
		spare := milliseconds(n.Ms) - h.seen[first.decided].since(h.seen[first.opened])
		if spare > closeFinish && slices.ContainsFunc(callsOf(n.Ops), func(call *node) bool { return h.struck(call, changed) }) {
			return ""
		}
		return excuseClose // between the timer and either the last step or the handler's own delays
	}
	if first.value == "timeout" && h.outlasted(n, first) {
		return ""
	}
	loser := losersOf(n, first.value)[changed.value]
	margin := excuseClose
	for _, call := range callsOf(loser) {
		switch {
		case n.Losers == "cancel" && h.cut(call, first):
			return ""
		case h.available(call, first.acted):
		case n.Losers != "cancel" && h.during(first, about("call", call.Name)):
			return ""
		default:
			margin = excuseBetween
		}
	}
	// An event loop reacts to one outcome before it gets the next, so their order decides.
	if winner := losersOf(n, changed.value)[first.value]; margin == excuseClose && winner != nil && loser != nil {
		if winner[len(winner)-1].Op != "delay" && loser[len(loser)-1].Op != "delay" {
			return ""
		}
	}
	return margin
}

// outlasted reports whether a timeout has clearly won against a single step, which the trace records.
func (h *history) outlasted(n *node, c choice) bool {
	if len(n.Ops) != 1 || n.Ops[0].Op != "step" || !h.struck(n.Ops[0], c) {
		return false
	}
	// A canceled job may have no time for a timer, and any run may be the one that stores the receipt.
	return !h.any(ofType("cancel")) && !h.before(c.acted, func(o observation) bool {
		opened := h.last(len(h.seen), inRun(o.Run, "open", n.Name))
		return outcomeFor(n.Ops[0].Name)(o) && o.since(h.seen[opened]) < milliseconds(n.Ms)+closeFinish
	})
}

// cut reports whether a call was certainly given up while a choice was made.
func (h *history) cut(call *node, c choice) bool {
	return h.during(c, func(o observation) bool {
		return o.Name == call.Name && o.Cut && (o.Type == "end" || o.Type == "got" && !o.outcome())
	})
}

// struck reports whether a call was in progress when the deadline of a timeout passed.
func (h *history) struck(call *node, c choice) bool {
	called := h.during(c, func(o observation) bool { return o.Type == "call" && o.Name == call.Name && !o.Cut })
	return called && !h.during(c, func(o observation) bool { return o.Type == "got" && o.Name == call.Name && !o.Cut })
}

// excuseForWaiting says why a replay may have stopped, or waited for its timeout.
func (h *history) excuseForWaiting(note observation) string {
	if h.any(ofType("cancel")) { // the message may name a cleanup, which waited for anything before it
		return h.excuseForEarlyCleanup()
	}
	return h.excuseForLacking(callName.FindAllString(note.Value, -1), note.Type == "stopped")
}

// excuseForEarlyCleanup says why a cleanup may have begun before its replay had caught up. A strict
// job does that where it would otherwise stop.
func (h *history) excuseForEarlyCleanup() string {
	return h.excuseForLacking(slices.Sorted(maps.Keys(h.nodes)), h.versioned)
}

// excuseForLacking says why a replay may have waited in vain for one of these calls.
func (h *history) excuseForLacking(names []string, strict bool) string {
	excuse := h.excuseForAnyReplay()
	for _, name := range names {
		for n := h.node(name); n != nil; n = h.parents[n] {
			switch {
			case n.Op == "queue":
				return excuseShared
			case n.Op == "all" && n.Limit > 0 && h.semaphoreChanged(n) && (strict || h.resumed(n)):
				return excuseSemaphore
			case n.Losers == "cancel" && h.semaphoreChanged(n):
				return excuseClose
			}
			excuse = cmp.Or(excuse, h.excuseForMissingCall(n))
		}
	}
	return excuse
}

// resumed reports whether several runs have made new calls inside a limiter. The journal may then
// have more calls at once than the limiter admits.
func (h *history) resumed(n *node) bool {
	runs := make(map[string]bool)
	for i, o := range h.seen {
		isNew := o.Type == "start" || o.Type == "call" && !h.before(i, about("call", o.Name))
		if call := h.node(o.Name); isNew && h.inside(call, n) && !h.inChild(call) {
			runs[o.Run] = true
		}
	}
	return len(runs) > 1
}

// excuseForMissingCall says why a run of a race or timeout may lack a call that an earlier one made.
func (h *history) excuseForMissingCall(n *node) string {
	if n.Op != "race" && n.Op != "timeout" {
		return ""
	}
	var earlier []choice
	bound, isBound := h.binding(n)
	for i, o := range h.seen {
		if o.Type != "decide" || o.Name != n.Name {
			continue
		}
		acted := h.find(i, len(h.seen), func(act observation) bool {
			return act.Run == o.Run && h.node(act.Name) == n.Act && act.Type != "call"
		})
		c := h.choiceAt(n, i, max(i, acted))
		for _, first := range earlier {
			if margin := h.margin(n, first, c); first.value != c.value && margin != "" {
				return margin
			}
		}
		if !isBound || i <= bound.decided { // the journal has no later choice
			earlier = append(earlier, c)
		}
		between := h.during(c, func(o observation) bool { return o.Type == "between" && h.inside(h.node(o.Name), n) })
		lacks := func(call *node) bool {
			return call != n.Act && h.before(c.opened, about("call", call.Name)) && !h.during(c, outcomeFor(call.Name)) &&
				(h.before(c.opened, outcomeFor(call.Name)) || !h.during(c, about("call", call.Name)) && !h.everCut(call))
		}
		if n.Losers == "cancel" && between && slices.ContainsFunc(callsOf(n.parts()), lacks) {
			return excuseBetween
		}
	}
	return ""
}

func (h *history) everCut(call *node) bool {
	return h.any(func(o observation) bool { return o.Name == call.Name && o.Type == "got" && o.Cut })
}

// semaphoreChanged reports whether two runs took a semaphore inside a node in different orders.
func (h *history) semaphoreChanged(within *node) bool {
	taken, firsts := make(map[[2]string]int), make(map[string][]string)
	for _, o := range h.seen {
		n := h.node(o.Name)
		if o.Type != "acquire" || n.Op != "all" || !h.inside(n, within) {
			continue
		}
		place := taken[[2]string{o.Run, o.Name}] % len(n.Branches)
		taken[[2]string{o.Run, o.Name}]++
		if place == len(firsts[o.Name]) {
			firsts[o.Name] = append(firsts[o.Name], o.Value)
		}
		if firsts[o.Name][place] != o.Value {
			return true
		}
	}
	return false
}
