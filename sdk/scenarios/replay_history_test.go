//go:build unix && slow

package scenarios

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// observation is a worker's report, or a note of the test, which has no run.
type observation report

func (o observation) since(earlier observation) time.Duration {
	return time.Duration(o.AtMs-earlier.AtMs) * time.Millisecond
}

// history is all that was observed of one job and its children. An int that stands for a moment is
// an index into seen, whose order is that of the workers' writes to one pipe.
type history struct {
	plan
	language string
	mode     replayMode
	seen     []observation
	record   registry.ProcessRecord
	// dueMs has the time at which each recorded timer is due.
	dueMs map[string]uint64
	// resolvedMs has the time at which the outcome of a timer or signal wait was recorded.
	resolvedMs map[string]int64

	nodes   map[string]*node
	parents map[*node]*node
}

// deliveryMargin bounds how long before its report a function may have received an outcome. A
// pause of the whole worker does not count, because it delays the other reports too.
const deliveryMargin = 250 * time.Millisecond

func newHistory(p plan) *history {
	h := &history{
		plan: p, dueMs: make(map[string]uint64), resolvedMs: make(map[string]int64),
		nodes: make(map[string]*node), parents: make(map[*node]*node),
	}
	h.index(p.root())
	return h
}

func (h *history) index(n *node) {
	h.nodes[n.Name] = n
	for _, part := range n.parts() {
		h.parents[part] = n
		h.index(part)
	}
}

// node returns the node of a name, which for an act may end with the choice.
func (h *history) node(name string) *node {
	name, _, _ = strings.Cut(name, " ")
	return h.nodes[name]
}

// around returns the innermost node that contains n, or is n, and meets a condition.
func (h *history) around(n *node, met func(*node) bool) *node {
	for n != nil && !met(n) {
		n = h.parents[n]
	}
	return n
}

func (h *history) inside(n *node, ops ...*node) bool {
	return h.around(n, func(outer *node) bool { return slices.Contains(ops, outer) }) != nil
}

func (h *history) inChild(n *node) bool {
	return h.around(h.parents[n], func(outer *node) bool { return outer.Op == "child" }) != nil
}

// callsOf returns the durable calls that ops make in their own function.
func callsOf(ops []*node) (calls []*node) {
	for _, n := range ops {
		switch n.Op {
		case "step", "timer", "signal", "child", "children", "poll":
			calls = append(calls, n)
		default:
			calls = append(calls, callsOf(n.parts())...)
		}
	}
	return calls
}

// find returns the first moment from one up to another whose observation meets a condition, or -1.
func (h *history) find(from, to int, met func(observation) bool) int {
	if i := slices.IndexFunc(h.seen[from:to], met); i >= 0 {
		return from + i
	}
	return -1
}

func (h *history) any(met func(observation) bool) bool { return slices.ContainsFunc(h.seen, met) }

func (h *history) before(moment int, met func(observation) bool) bool {
	return h.find(0, moment, met) >= 0
}

// last returns the latest moment before one whose observation meets a condition, or -1.
func (h *history) last(moment int, met func(observation) bool) int {
	for moment--; moment >= 0 && !met(h.seen[moment]); moment-- {
	}
	return moment
}

func ofType(what string) func(observation) bool {
	return func(o observation) bool { return o.Type == what }
}

func about(what, name string) func(observation) bool {
	return func(o observation) bool { return o.Type == what && o.Name == name }
}

func inRun(run, what, name string) func(observation) bool {
	return func(o observation) bool { return o.Run == run && o.Type == what && o.Name == name }
}

// outcome reports whether a call returned its own result or failure, which is then recorded.
func (o observation) outcome() bool {
	return o.Type == "got" && o.Value != "!ended" && o.Value != "!interrupted"
}

func outcomeFor(name string) func(observation) bool {
	return func(o observation) bool { return o.Name == name && o.outcome() }
}

// stored reports whether an observation is the end of a step's function whose outcome was recorded.
func (h *history) stored(end observation) bool {
	return end.Type == "end" && h.any(func(o observation) bool {
		return o.Name == end.Name && o.outcome() && strings.TrimPrefix(o.Value, "!") == end.Value
	})
}

// beginning returns the first report of a run, which has the job's ID.
func (h *history) beginning(run string) observation {
	return h.seen[h.find(0, len(h.seen), func(o observation) bool { return o.Run == run })]
}

// stale reports whether another attempt had begun at a moment. A worker that is paused just after it
// has checked its lease may still start a step.
func (h *history) stale(moment int) bool {
	own := h.beginning(h.seen[moment].Run)
	return h.before(moment, func(o observation) bool {
		return o.Type == "begin" && o.Name == own.Name && o.Attempt > own.Attempt
	})
}

// strict reports whether the function of a node is replayed strictly at a moment. A step that has
// failed may take another path when it runs again, and so may those inside it.
func (h *history) strict(n *node, moment int) bool {
	return h.versioned && !h.before(moment, func(o observation) bool {
		return o.Type == "lenient" || o.Type == "fail" && h.inside(n, h.node(o.Name))
	})
}

// anchored reports whether a run has certainly stored something after a moment, and with it all
// that the run had done until then.
func (h *history) anchored(moment int) bool {
	run := h.seen[moment].Run
	return h.find(moment+1, len(h.seen), func(o observation) bool { return o.Run == run && h.stored(o) }) >= 0
}

// available reports whether a function may have received the outcome of a call before a moment.
func (h *history) available(call *node, moment int) bool {
	if call.Op == "step" {
		return h.before(moment, func(o observation) bool { return o.Name == call.Name && h.stored(o) })
	}
	return h.any(func(o observation) bool {
		return o.Name == call.Name && o.outcome() && o.since(h.seen[moment]) < deliveryMargin
	})
}

// describe lists the observations.
func (h *history) describe() string {
	var text strings.Builder
	for i, o := range h.seen {
		source := "the test"
		if o.Run != "" {
			source = fmt.Sprint(o.Run, " #", o.Attempt)
		}
		fmt.Fprintf(&text, "%4d %7.3f %-10s %s %s %.120s", i, o.since(h.seen[0]).Seconds(), source, o.Type, o.Name, o.Value)
		if o.Cut {
			text.WriteString(" (cut)")
		}
		text.WriteString("\n")
	}
	return text.String()
}
