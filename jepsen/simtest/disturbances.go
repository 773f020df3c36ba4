package simtest

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
)

// A disturbance is an effect on one class of messages or writes, such as the loss of votes' responses.
type disturbance struct {
	effect       effect
	phase, class string
}

// extent says how often a disturbance strikes, and at which node. An empty node stands for all.
type extent struct {
	odds float64
	node string
}

type effect string

const (
	duplication effect = "a duplicate of"
	delay       effect = "a delay of"
	loss        effect = "the loss of"
	stall       effect = "a stall"
	crash       effect = "a crash"
)

// maxStall keeps several stalls of one write below the limit of the log_append watchdog.
const maxStall = 2 * time.Second

// frequency says about how much more often a node makes a write than it votes. Every start stores the term.
var frequency = map[string]float64{logAppend: 20, stateMachine: 20, "applied.json": 10, "CurrentTerm": 4}

// holdFor holds a message until an event. If its recipient is down by then, the message outlasts the restart.
func (w *swarm) holdFor(recipient string) {
	limit := 4 * w.settings.Heartbeat
	w.awaitEnd(recipient, limit)
	if p, ok := w.processes.Load(recipient); ok && p.(*process).exited() {
		w.awaitEvent(func(e event) bool { return e == event{nodeStarted, recipient} }, limit, w.over)
	}
}

// strikes draws whether a disturbance happens this time, to a message or write of these nodes.
func (w *swarm) strikes(d disturbance, nodes ...string) bool {
	w.extentsMu.Lock()
	defer w.extentsMu.Unlock()
	e, ok := w.extents[d]
	if !ok {
		e = w.drawExtent(d)
		w.extents[d] = e
	}
	return (e.node == "" || slices.Contains(nodes, e.node)) && rand.Float64() < e.odds
}

// drawExtent is called when a class first occurs, so a new kind of write needs no change here.
func (w *swarm) drawExtent(d disturbance) (e extent) {
	if rand.Float64() >= w.shares[d.effect] {
		return e
	}
	e.odds = oneOf(0.1, 0.3, 0.6)
	// The others make progress if only one node is disturbed, even always.
	if rand.IntN(2) == 0 {
		e = extent{node: oneOf(w.ids...), odds: oneOf(0.3, 0.6, 0.9)}
	}
	// A node that crashes in most of its frequent writes would never get to the rare ones.
	if d.effect == crash {
		e.odds /= cmp.Or(frequency[d.class], 1)
	}
	w.trace.printf("the odds are %.3f at %s for %s %s %s", e.odds, cmp.Or(e.node, "every node"), d.effect, d.phase, d.class)
	return e
}

// disturbMessage may duplicate, delay or lose a message.
func (w *swarm) disturbMessage(m message) error {
	recipient, phase := m.to, "the request of"
	if m.response {
		recipient, phase = m.from, "the response to"
	}
	strikes := func(e effect) bool { return w.strikes(disturbance{e, phase, string(m.kind)}, m.from, m.to) }
	if !m.response && m.resend != nil && strikes(duplication) {
		w.count("duplicate-message")
		go func() {
			w.holdFor(recipient)
			_ = sendLate(m.resend) // a duplicate may be lost
		}()
	}
	if strikes(delay) {
		w.count("delayed-message")
		w.holdFor(recipient)
	}
	if strikes(loss) {
		time.Sleep(simnet.MaxLatency)
		return errLost
	}
	return nil
}

// disturbWrite may stall a write, or crash its node.
func (w *swarm) disturbWrite(write write) error {
	if write.exited() {
		return nil
	}
	phase := "before"
	if write.done {
		phase = "after"
	}
	strikes := func(e effect) bool { return w.strikes(disturbance{e, phase, write.name}, write.id) }
	if strikes(stall) {
		w.count("stall-in-write")
		w.awaitEnd(write.id, maxStall)
	}
	if strikes(crash) {
		w.count("crash-in-write")
		w.trace.printf("%s crashes %s the write of %s", write.id, phase, write.name)
		return write.crashInWrite()
	}
	return nil
}

// oneOf is like choose, for other goroutines than the one that injects faults.
func oneOf[T any](items ...T) T { return items[rand.IntN(len(items))] }
