//go:build unix && slow

package scenarios

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file checks a history against the property in README.md. It knows nothing of the trace, and
// judges only by what the handlers have reported.

// finding is a departure from the path of the first run. It is a violation unless it has an excuse.
type finding struct {
	what, detail, excuse string
	// shape is the construct that shows it, if any.
	shape string
}

func violation(what string, n *node, format string, args ...any) finding {
	f := finding{what: what, detail: fmt.Sprintf(format, args...)}
	if n != nil {
		f.shape = n.shape()
	}
	return f
}

func (h *history) check() []finding {
	order := h.checkPath()
	if order == nil { // all that follows a departure is a consequence
		order = slices.Concat(h.checkWaiting(), h.checkKnownChoices(), h.checkHold())
	}
	return slices.Concat(h.checkSteps(), order, h.checkMaps(), h.checkCleanup(), h.checkEnd())
}

// checkSteps checks that a recorded call does not run again or change its outcome, and that each step
// has one key of its own.
func (h *history) checkSteps() (found []finding) {
	outcomes, keys, owners := map[string]string{}, map[string]string{}, map[string]string{}
	for i, o := range h.seen {
		n := h.node(o.Name)
		earlier, recorded := outcomes[o.Name]
		// A shared queue can take the scope from a step, which only the journal can give back.
		queued := h.around(n, func(outer *node) bool { return outer.Op == "queue" })
		var f finding
		switch {
		case o.outcome() && recorded && earlier != o.Value:
			f = violation("a recorded call has another outcome", cmp.Or(queued, n), "%s at %d", o.Name, i)
		case o.outcome():
			outcomes[o.Name] = o.Value
		case o.Type != "start" || h.stale(i):
		case recorded:
			f = violation("a recorded step runs again", cmp.Or(queued, n), "%s at %d", o.Name, i)
		case cmp.Or(keys[o.Name], o.Value) != o.Value && queued == nil:
			f = violation("a step has another key", n, "%s at %d", o.Name, i)
		case cmp.Or(owners[o.Value], o.Name) != o.Name:
			f = violation("two steps have one key", n, "%s at %d", o.Name, i)
		default:
			keys[o.Name], owners[o.Value] = o.Value, o.Name
		}
		if f.what != "" {
			return []finding{f}
		}
	}
	return nil
}

// checkPath returns the first departure from a decision, or nil.
func (h *history) checkPath() []finding {
	var first finding
	firstAt := len(h.seen) + 1
	for _, name := range slices.Sorted(maps.Keys(h.nodes)) {
		if n := h.nodes[name]; n.Act != nil {
			for _, check := range []func(*node) (finding, int){h.checkChoices, h.checkLosers} {
				if f, at := check(n); f.what != "" && at < firstAt {
					first, firstAt = f, at
				}
			}
		}
	}
	if first.what != "" {
		return []finding{first}
	}
	return nil
}

// checkWaiting returns the stops and timeouts of replays.
func (h *history) checkWaiting() (found []finding) {
	// TypeScript takes a delay that starts together with a step for its timeout. A fan-out has none.
	root := h.nodes[""]
	mayRestart := root.has("timeout") || root.has("poll") || h.language == "typescript" && !root.has("wide")
	if h.any(ofType("restarted too often")) && !mayRestart {
		found = append(found, violation("a handler without a timeout keeps restarting", nil, "it has ended with replay_restarted"))
	}
	for what, note := range map[string]string{"a strict job stops": "stopped", "a replay waits for its timeout": "stalled"} {
		if i := h.find(0, len(h.seen), ofType(note)); i >= 0 {
			found = append(found, finding{what: what, detail: h.seen[i].Value, excuse: h.excuseForWaiting(h.seen[i])})
		}
	}
	return found
}

// choice is one run's way through a decision, from the start of the construct to the act.
type choice struct {
	run, value             string
	opened, decided, acted int
}

func (h *history) choiceAt(n *node, decided, acted int) choice {
	o := h.seen[decided]
	return choice{o.Run, o.Value, max(0, h.last(decided, inRun(o.Run, "open", n.Name))), decided, acted}
}

// during reports whether the run of a choice has reported something while it was deciding.
func (h *history) during(c choice, met func(observation) bool) bool {
	return h.find(c.opened, c.decided, func(o observation) bool { return o.Run == c.run && met(o) }) >= 0
}

// acts returns the choices of a decision that have had an effect: by starting a step, by recording a
// timer, or as part of the job's result. Others are harmless, because their runs were held or restarted.
func (h *history) acts(n *node) (acts []choice) {
	end := len(h.seen)
	for i, o := range h.seen {
		if h.node(o.Name) != n.Act {
			continue
		}
		acted := o.Type == "start" && !h.stale(i)
		if n.Act.Op == "timer" {
			abandoned := h.dueMs[o.Name] > 0 && !h.any(outcomeFor(o.Name))
			acted = o.outcome() || abandoned && i == h.last(end, about("call", o.Name))
		}
		if acted {
			acts = append(acts, h.choiceAt(n, h.last(i, inRun(o.Run, "decide", n.Name)), i))
		}
	}
	final := func(o observation) bool { return o.Type == "decide" && o.Name == n.Name }
	if n.Op != "cleanup" {
		value := h.result()[n.Name]
		final = func(o observation) bool { return o.Type == "decide" && o.Name == n.Name && o.Value == value }
	}
	if decided := h.last(end, final); decided >= 0 && h.record.Status.State.Terminal() {
		acts = append(acts, h.choiceAt(n, decided, end-1))
	}
	return acts
}

func (h *history) result() (made choices) {
	if output := h.record.Status.AwaitOutput; output != nil {
		_ = json.Unmarshal(output.Value, &made) // a job that has not completed has none
	}
	return made
}

// checkChoices checks that all acts of a decision follow one choice.
func (h *history) checkChoices(n *node) (finding, int) {
	acts := h.acts(n)
	i := slices.IndexFunc(acts, func(c choice) bool { return c.value != acts[0].value })
	// A job that is not strict gets its cancellation from the start, and may then know of fewer steps.
	if i < 0 || n.Op == "cleanup" && !h.strict(n, acts[i].decided) {
		return finding{}, 0
	}
	f := violation("a replay takes another path", n, "%s was %s at %d, and is %s at %d", n.Name, acts[0].value, acts[0].decided, acts[i].value, acts[i].decided)
	f.excuse = h.excuseForChange(n, acts[:i], acts[i])
	return f, acts[i].acted
}

// checkLosers checks that no step starts in a branch that the handler has canceled.
func (h *history) checkLosers(n *node) (finding, int) {
	c, bound := h.binding(n)
	if !bound || n.Losers != "cancel" && n.Losers != "abandon" {
		return finding{}, 0
	}
	losers := slices.Concat(slices.Collect(maps.Values(losersOf(n, c.value)))...)
	for i := c.acted; i < len(h.seen); i++ {
		o := h.seen[i]
		step := h.node(o.Name)
		if o.Type != "start" || step.Ops != nil || !h.inside(step, losers...) || h.stale(i) {
			continue
		}
		if h.inChild(step) {
			continue // a child keeps running when its parent stops waiting
		}
		what := "a step of another path starts"
		if h.during(c, about("start", o.Name)) {
			what = "a canceled step starts again"
		} else if n.Losers == "abandon" {
			continue // it may have passed its last check before the cancellation
		}
		f := violation(what, n, "%s at %d, after %s was %s at %d", o.Name, i, n.Name, c.value, c.decided)
		f.excuse = h.excuseForStart(n, c, i)
		return f, i
	}
	return finding{}, 0
}

// losersOf returns the branches of a race or timeout that have lost, by the choice that each stands for.
func losersOf(n *node, value string) map[string][]*node {
	losers := make(map[string][]*node)
	for i, ops := range n.Branches {
		losers[fmt.Sprint(i)] = ops
	}
	if n.Op == "timeout" {
		losers["ok"] = n.Ops
	}
	delete(losers, value)
	return losers
}

// checkKnownChoices checks the decisions that have only one right choice.
func (h *history) checkKnownChoices() []finding {
	for i, o := range h.seen {
		switch n := h.node(o.Name); {
		case o.Type != "decide":
		case n.Op == "version" && h.versioned && o.Value != "1":
			return []finding{violation("a new job has an old version", n, "%s at %d", o.Name, i)}
		case n.Op == "select" && n.Style == "timers" && o.Value != "10", n.Op == "race" && h.laterTimerWon(n, i):
			return []finding{violation("a choice ignores the time of readiness", n, "%s at %d", o.Name, i)}
		}
	}
	return nil
}

// laterTimerWon reports whether a race of two timers, which were both due before the run began, has
// been won by the later one.
func (h *history) laterTimerWon(n *node, decided int) bool {
	if n.Style != "timers" || h.before(decided, about("decide", n.Name)) {
		return false
	}
	o := h.seen[decided]
	winnerMs, loserMs := h.dueMs[callsOf(n.Branches[0])[0].Name], h.dueMs[callsOf(n.Branches[1])[0].Name]
	if o.Value == "1" {
		winnerMs, loserMs = loserMs, winnerMs
	}
	return 0 < loserMs && loserMs < winnerMs && int64(winnerMs) < h.beginning(o.Run).AtMs
}

// checkHold checks that a strict replay of a race of timers resolves neither before it has called both.
func (h *history) checkHold() []finding {
	for i, o := range h.seen {
		race := h.parents[h.node(o.Name)]
		if o.Type != "call" || race == nil || race.Op != "race" || race.Style != "timers" || !h.strict(race, i) || h.any(ofType("cancel")) {
			continue
		}
		timers, began := callsOf(slices.Concat(race.Branches...)), h.beginning(o.Run)
		own := slices.Index(timers, h.node(o.Name))
		if own < 0 || h.stale(i) {
			continue
		}
		createdMs, otherMs := int64(h.dueMs[o.Name])-int64(timers[own].Ms), h.resolvedMs[timers[1-own].Name]
		if 0 < createdMs && createdMs < began.AtMs && began.AtMs < otherMs && otherMs < o.AtMs-clockErrorMs {
			return []finding{violation("a strict replay writes while a recorded call is missing", race, "%s at %d", o.Name, i)}
		}
	}
	return nil
}

// clockErrorMs bounds the difference between the clocks of the node and of a worker.
const clockErrorMs = 10

// checkMaps checks that no map runs more items than its limit.
func (h *history) checkMaps() []finding {
	running := make(map[[2]string]int)
	for i, o := range h.seen {
		n, key := h.node(o.Name), [2]string{o.Run, o.Name}
		switch o.Type {
		case "acquire":
			running[key]++
			if n.Op == "map" && running[key] > n.Limit {
				return []finding{violation("a map exceeds its limit", n, "%s at %d", o.Name, i)}
			}
		case "release":
			running[key]--
		}
	}
	return nil
}

// checkCleanup checks that a canceled job undoes what it has done, and then does nothing else.
func (h *history) checkCleanup() (found []finding) {
	returned := h.any(func(o observation) bool {
		return o.Type == "return" && o.Value == "" && h.beginning(o.Run).Name == h.record.ID
	})
	if h.record.Status.State != registry.StateCancelled || h.Cleanup == nil || returned || !h.any(ofType("start")) {
		return nil
	}
	end, cleanup := len(h.seen), h.Cleanup
	if !h.any(outcomeFor(cleanup.Act.Name)) {
		return []finding{violation("a cleanup does not run", cleanup, "%s", cleanup.Name)}
	}
	if h.any(ofType("continued")) {
		found = append(found, violation("a continue retains a cleanup", cleanup, "%s", cleanup.Name))
	}
	done, plain := 0, true
	for _, n := range h.Ops {
		if n.Op == "step" && h.certainlyGot(n) {
			done++
		}
		unfinished := n.Undo != nil && h.certainlyGot(n.Ops[0]) && !h.any(func(o observation) bool {
			return o.Type == "end" && o.Name == n.Name && !strings.HasPrefix(o.Value, "!")
		})
		if unfinished && (plain || h.strict(n, end)) && !h.any(outcomeFor(n.Undo.Act.Name)) {
			found = append(found, violation("a cleanup inside a step does not run", n, "%s", n.Undo.Name))
		}
		plain = plain && slices.Contains([]string{"step", "signal", "timer"}, n.Op)
	}
	began := h.find(0, end, about("start", cleanup.Act.Name))
	undone := h.seen[h.last(began, inRun(h.seen[began].Run, "decide", cleanup.Name))].Value
	if h.strict(cleanup, end) && undone < fmt.Sprint(done) {
		f := violation("a cleanup misses a step", cleanup, "it undoes %s of %d at %d", undone, done, began)
		f.excuse = h.excuseForEarlyCleanup()
		found = append(found, f)
	}
	for i := range found {
		found[i].excuse = cmp.Or(found[i].excuse, h.excuseForAnyReplay())
	}
	return found
}

// certainlyGot reports whether the journal can tell that a function has received the result of a step.
func (h *history) certainlyGot(step *node) bool {
	got := h.find(0, len(h.seen), func(o observation) bool { return o.Name == step.Name && o.outcome() && !o.Cut })
	return got >= 0 && h.anchored(got)
}

func (h *history) checkEnd() []finding {
	state := h.record.Status.State
	switch {
	case state == registry.StateCompleted, state == registry.StateCancelled && h.any(ofType("cancel")):
		return nil
	case state.Terminal():
		return []finding{violation("the job fails", nil, "%s: %s", h.record.Status.AwaitOutput.Code, h.record.Status.AwaitOutput.Message)}
	case h.mode == modeNoDelays && (h.any(ofType("stopped")) || h.any(ofType("restarted too often"))):
		return nil
	}
	for _, n := range h.nodes {
		if n.Reply != "" && h.any(about("listen", n.Reply)) && !h.any(about("start", n.Name)) {
			return []finding{violation("the job waits for the reply to a request that it never sent", n, "%s", n.Name)}
		}
	}
	return []finding{violation("the job does not finish", nil, "it is %s", state)}
}
