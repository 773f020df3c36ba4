//go:build unix && slow

package scenarios

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// plan is a generated handler, and what the test does to its job.
type plan struct {
	handler
	// which is its number among the handlers of the seed.
	which int
	// versioned means that its kind declares a handler version.
	versioned bool
	// cancelAt is the report after which the job is canceled, counted from 1, or 0.
	cancelAt int
}

// generator makes one handler. Its times only make cases likely: the oracle does not rely on them.
type generator struct {
	*rand.Rand
	number, nodes int
	// cancels is false for a language that cannot cancel a call.
	cancels, strict bool
	// slow allows constructs that the quick form has no time for.
	slow bool
}

// wide is the least number of branches of a fan-out.
const wide = 20

// place says what an operation may do where it stands.
type place struct {
	depth int
	// inStep is inside a step's function, which must not leave branches running.
	inStep bool
}

// generate returns one of the handlers of a seed, under a number of its own.
func generate(seed uint64, which, number int, language string, mode replayMode) plan {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, uint64(which))), number: number}
	g.cancels, g.slow = language != "typescript", which > quickHandlers
	p := plan{handler: handler{Number: number}, which: which}
	g.chance(40) // without this draw, every seed would select other handlers
	g.strict = g.chance(50) || mode == modeNoDelays
	p.versioned = g.strict
	for range g.between(1, 3) {
		p.Ops = append(p.Ops, g.topLevel()...)
		if g.chance(35) {
			p.Ops = append(p.Ops, g.pause())
		}
	}
	p.Ops = append(p.Ops, g.pause())
	if g.chance(15) {
		p.Ops = append(p.Ops, g.decision(g.node("version")))
	}
	p.Ops = append(p.Ops, g.step(0, 30))
	if g.chance(20) {
		g.addCancellation(&p)
	}
	return p
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) between(least, most int) int { return least + g.IntN(most-least+1) }

func (g *generator) oneOf(values ...string) string { return values[g.IntN(len(values))] }

func (g *generator) node(op string) *node {
	g.nodes++
	return &node{Op: op, Name: fmt.Sprint(g.number, ".", g.nodes)}
}

func (g *generator) timed(op string, leastMs, mostMs int) *node {
	n := g.node(op)
	n.Ms = g.between(leastMs, mostMs)
	return n
}

func (g *generator) addCancellation(p *plan) {
	p.Cleanup = g.cleanup()
	if g.chance(70) {
		p.Cleanup.Ops = []*node{g.pause(), g.call(0, 30)}
	}
	for _, n := range p.Ops {
		if n.Op == "step" && n.Ops != nil && n.Fail == "" {
			n.Undo = g.cleanup()
		}
	}
	switch roll := g.IntN(100); {
	case roll < 30: // it arrives during a step, which succeeds all the same
		charge := g.step(1200, 1500)
		charge.Stubborn = true
		p.Ops, p.cancelAt = slices.Insert(p.Ops, 0, charge), 4
	case roll < 45: // it arrives during a wait inside a step, which has to clean up
		outer := g.node("step")
		outer.Ops, outer.Undo = []*node{g.step(0, 30), g.step(0, 30), g.timed("timer", 2000, 3000)}, g.cleanup()
		p.Ops, p.cancelAt = slices.Insert(p.Ops, 0, outer), g.between(13, 16)
	default:
		p.cancelAt = g.between(2, 3*g.nodes)
	}
}

func (g *generator) cleanup() *node {
	n := g.node("cleanup")
	n.OneName, n.Act = true, g.timed("step", 0, 200)
	return n
}

func (g *generator) topLevel() []*node {
	switch roll := g.IntN(100); {
	case roll < 8:
		queue := g.node("queue")
		queue.Style, queue.Ops = g.oneOf("a", "b"), []*node{g.timed("step", 50, 200)}
		return []*node{queue}
	case roll < 10 && g.cancels && g.slow:
		return []*node{g.longTimeout()}
	case roll < 13:
		fail := g.node("fail")
		fail.Limit = g.between(1, 3)
		return append(g.construct(place{}), fail)
	case roll < 17:
		return []*node{g.requestInTheBackground()}
	case roll < 21 && g.cancels:
		return []*node{g.abandonedStep()}
	case roll == 21:
		return []*node{g.timeoutWithALaterAct()}
	case roll == 22:
		return []*node{g.fanOut()}
	case roll == 23 && g.slow:
		return []*node{g.closeRace()}
	}
	return g.construct(place{})
}

func (g *generator) construct(at place) []*node {
	inner := place{at.depth + 1, at.inStep}
	switch roll := g.IntN(100); {
	case roll < 3:
		return []*node{g.raceOfTimers(at)}
	case roll < 7:
		return []*node{g.timeoutBesideADelay(at)}
	case roll < 28:
		return []*node{g.race(at)}
	case roll < 48:
		return []*node{g.timeout(at)}
	case roll < 56:
		return []*node{g.choose()}
	case roll < 62:
		return []*node{g.request()}
	case roll < 65:
		return []*node{g.poll()}
	case roll < 68:
		return []*node{g.children()}
	case roll < 75:
		return []*node{g.limiter(func() []*node { return g.line(0, 150) })}
	case roll < 84 && at.depth < 2:
		return []*node{g.all(func() []*node { return g.constructOrLine(inner) })}
	case roll < 94 && at.depth < 2:
		return []*node{g.outerStep(inner)}
	}
	return g.line(0, 150)
}

func (g *generator) constructOrLine(at place) []*node {
	if g.chance(40) {
		return g.construct(at)
	}
	return g.line(0, 300)
}

func (g *generator) outerStep(at place) *node {
	at.inStep = true
	n := g.node("step")
	n.Ops = append([]*node{g.step(0, 30)}, g.construct(at)...)
	if g.chance(60) {
		n.Ops = append(n.Ops, g.pause())
	}
	if g.chance(20) {
		n.Fail = "flaky"
	}
	return n
}

func (g *generator) step(leastMs, mostMs int) *node {
	n := g.timed("step", leastMs, mostMs)
	n.Stubborn, n.Large = g.chance(15), g.IntN(250) == 0
	if g.chance(6) {
		n.Fail = "flaky"
	}
	return n
}

// pause is a wait that usually suspends the job.
func (g *generator) pause() *node {
	if g.chance(75) {
		return g.timed("signal", 400, 1200)
	}
	return g.timed("timer", 700, 1500)
}

func (g *generator) child(leastMs, mostMs int) *node {
	n := g.node("child")
	n.Ops = []*node{g.step(leastMs, mostMs)}
	return n
}

// call is a durable call that takes about the given time.
func (g *generator) call(leastMs, mostMs int) *node {
	switch roll := g.IntN(100); {
	case roll < 5:
		return g.timed("timer", leastMs+1, mostMs)
	case roll < 10:
		return g.timed("signal", leastMs+1, mostMs)
	case roll < 14:
		return g.child(leastMs, mostMs)
	case roll < 22:
		outer := g.node("step")
		outer.Ops = []*node{g.step(0, 30), g.step(leastMs, mostMs)}
		return outer
	}
	return g.step(leastMs, mostMs)
}

// line is a sequence of calls and delays, whose last call takes about the given time.
func (g *generator) line(leastMs, mostMs int) []*node {
	return g.around(g.call(leastMs, mostMs))
}

func (g *generator) around(last *node) (ops []*node) {
	if g.chance(30) {
		ops = append(ops, g.step(0, 30))
	}
	if g.chance(35) {
		ops = append(ops, g.timed("delay", 5, 200))
	}
	ops = append(ops, last)
	if g.chance(35) {
		ops = append(ops, g.timed("delay", 5, 200))
	}
	return ops
}

func (g *generator) all(branch func() []*node) *node {
	n := g.node("all")
	n.Style = g.oneOf("group", "gather", "settle")
	for range g.between(2, 3) {
		n.Branches = append(n.Branches, branch())
	}
	return n
}

// limiter is a map, or branches that take a semaphore after their first operation.
func (g *generator) limiter(branch func() []*node) *node {
	n := g.all(branch)
	n.Branches, n.Limit = append(n.Branches, branch()), g.between(1, 2)
	if g.chance(50) {
		n.Op, n.Style = "map", ""
		return n
	}
	for i, ops := range n.Branches {
		n.Branches[i] = slices.Insert(ops, 0, g.timed("delay", 0, 20))
	}
	return n
}

// fanOut has so many branches that a replay withholds most steps for longer than they took.
func (g *generator) fanOut() *node {
	n := g.node("all")
	n.Style = "gather"
	for range g.between(wide, 2*wide) {
		n.Branches = append(n.Branches, []*node{g.timed("delay", 0, 400), g.timed("step", 0, 50)})
	}
	return n
}

// request waits for the reply to a request that a slow branch has yet to send.
func (g *generator) request() *node {
	reply, send := g.node("signal"), g.step(0, 30)
	send.Reply = reply.Name
	n := g.node("all")
	n.Style, n.Branches = g.oneOf("group", "gather"), [][]*node{{reply}, {g.timed("delay", 300, 900), send}}
	return n
}

// requestInTheBackground is a request whose reply the handler awaits on its own goroutine or task.
func (g *generator) requestInTheBackground() *node {
	n := g.request()
	n.Op, n.Style = "background", "plain"
	if g.chance(70) {
		n.Style = "scoped"
	}
	return n
}

// abandonedStep is a race that cancels a stubborn step, and proceeds without waiting for it.
func (g *generator) abandonedStep() *node {
	loser := g.timed("step", 900, 1400)
	loser.Stubborn = true
	n := g.node("race")
	n.Style, n.Losers, n.Branches = "first", "abandon", [][]*node{g.around(g.step(20, 60)), {loser}}
	return g.decision(n)
}

func (g *generator) children() *node {
	n := g.node("children")
	n.Style = g.oneOf("all", "settle")
	for range g.between(2, 3) {
		n.Ops = append(n.Ops, g.child(0, 500))
	}
	return n
}

// poll has a step beside it, which keeps the job from being suspended for a while.
func (g *generator) poll() *node {
	poll := g.timed("poll", 150, 400)
	poll.Style, poll.Ops = g.oneOf("again", "settle"), []*node{g.child(600, 1200)}
	n := g.node("all")
	n.Style, n.Branches = "group", [][]*node{{poll}, {g.step(300, 900)}}
	return n
}

// raceOfTimers has two timers that are often both due when the job is woken. A replay may reach the
// earlier one last.
func (g *generator) raceOfTimers(at place) *node {
	n := g.node("race")
	n.Style, n.Losers = "timers", g.losers(at)
	n.Branches = [][]*node{{g.timed("timer", 1000, 1004)}, {g.timed("timer", 1000, 1004)}}
	if g.chance(50) {
		n.Branches[0] = []*node{g.timed("delay", 40, 60), g.timed("timer", 900, 930)}
	}
	return g.decision(n)
}

// closeRace is decided by delays alone, and its act is long enough for the worker to die during it.
func (g *generator) closeRace() *node {
	n := g.node("race")
	n.Style, n.Losers, n.Act = "close", "join", g.timed("step", 1000, 1500)
	for range 2 {
		n.Branches = append(n.Branches, []*node{g.step(0, 10), g.timed("delay", 200, 200)})
	}
	return n
}

// decision adds the call with which the handler acts on a choice.
func (g *generator) decision(n *node) *node {
	if g.chance(10) {
		n.Act = g.timed("timer", 1, 50)
		return n
	}
	n.OneName, n.Act = g.chance(25), g.timed("step", 0, 400)
	return n
}

func (g *generator) losers(at place) string {
	switch {
	case g.chance(60) && g.cancels:
		return "cancel"
	case g.chance(35) && !at.inStep:
		return "leave"
	}
	return "join"
}

// race has a fast branch and slow ones, or now and then branches that are equally fast.
func (g *generator) race(at place) *node {
	n := g.node("race")
	n.Style, n.Losers = g.oneOf("first", "error"), g.losers(at)
	near := g.chance(15)
	for i := range g.between(2, 3) {
		leastMs, mostMs := 600, 1100
		if i == 0 || near {
			leastMs, mostMs = 0, 60
		}
		last := g.call(leastMs, mostMs)
		if n.Style == "error" && (i == 0 || g.chance(70)) {
			last = g.step(leastMs, mostMs)
			last.Fail, last.Stubborn = "final", g.chance(50)
		}
		n.Branches = append(n.Branches, g.around(last))
	}
	g.Shuffle(len(n.Branches), func(i, j int) { n.Branches[i], n.Branches[j] = n.Branches[j], n.Branches[i] })
	return g.decision(n)
}

// timeout mostly expires during a slow call, and otherwise between calls or not at all.
func (g *generator) timeout(at place) *node {
	n := g.timed("timeout", 300, 600)
	n.Style, n.Losers = g.oneOf("block", "call"), g.losers(at)
	slow := func() []*node { return g.line(900, 1400) }
	switch roll := g.IntN(100); {
	case roll < 20:
		n.Ms, n.Ops = g.between(900, 1500), g.line(0, 100)
	case roll < 30:
		n.Ops = []*node{g.step(250, 300), g.timed("delay", 150, 300), g.step(0, 100)}
	case roll < 45:
		n.Ops = []*node{g.all(slow)}
	case roll < 55:
		n.Ops = []*node{g.limiter(func() []*node { return []*node{g.step(700, 900)} })}
	case roll < 70:
		n.Ops = []*node{g.step(900, 1400), g.step(0, 100)}
		n.Ops[0].Catch, n.Ops[1].Catch = true, true
		if roll < 62 { // no further call shows that the error was swallowed
			n.Ops = n.Ops[:1]
		}
	default:
		n.Ops = slow()
	}
	return g.decision(n)
}

// timeoutBesideADelay rarely expires by itself, but a replay may withhold its step for the other branch.
func (g *generator) timeoutBesideADelay(at place) *node {
	timeout := g.timed("timeout", 450, 550)
	timeout.Style, timeout.Losers, timeout.Ops = g.oneOf("block", "call"), g.losers(at), []*node{g.step(250, 300)}
	n := g.node("all")
	n.Style, n.Branches = g.oneOf("group", "gather"), [][]*node{{g.decision(timeout)}, {g.timed("delay", 350, 450), g.step(0, 30)}}
	return n
}

// timeoutWithALaterAct makes the same calls on both paths until its group has finished.
func (g *generator) timeoutWithALaterAct() *node {
	n := g.timeoutBesideADelay(place{})
	timeout := n.Branches[0][0]
	timeout.Later = true
	return n
}

// longTimeout is longer than a lenient replay waits for at first. It has no act with one name, because
// nothing would then show that the replay has left its path.
func (g *generator) longTimeout() *node {
	n := g.timed("timeout", replayTimeoutMs+100, replayTimeoutMs+200)
	n.Style, n.Losers, n.Ops, n.Act = "block", "cancel", []*node{g.timed("step", 20_000, 20_000)}, g.step(0, 100)
	n.Ops[0].Catch = true
	return n
}

// choose selects between two waits, or twice among timers that are due in the order of their creation.
func (g *generator) choose() *node {
	n := g.node("select")
	if g.chance(30) {
		n.Style, n.Rounds = "timers", [][]int{{1, 2}, {1, 0}}
		n.Ops = []*node{g.timed("timer", 1, 100), g.timed("timer", 300, 900), g.timed("timer", 60_000, 60_000)}
		return g.decision(n)
	}
	other := g.timed("signal", 200, 1200)
	if g.chance(40) {
		other = g.child(200, 1200)
	}
	n.Rounds, n.Ops = [][]int{{0, 1}}, []*node{other, g.timed("timer", 200, 1200)}
	return g.decision(n)
}

// parts returns the operations directly inside a node.
func (n *node) parts() []*node {
	parts := slices.Concat(n.Ops, slices.Concat(n.Branches...), []*node{n.Act, n.Undo})
	return slices.DeleteFunc(parts, func(part *node) bool { return part == nil })
}

// root returns a node that contains the whole handler.
func (h handler) root() *node { return &node{Op: "handler", Ops: h.Ops, Undo: h.Cleanup} }

// shape names the construct of a node, for the statistics.
func (n *node) shape() string {
	words := []string{n.Op, n.Losers, n.Fail}
	if n.Op != "queue" {
		words = slices.Insert(words, 1, n.Style)
	}
	for word, applies := range map[string]bool{
		"nested": n.Op == "step" && n.Ops != nil, "limited": n.Op == "all" && n.Limit > 0, "large": n.Large,
		"stubborn": n.Stubborn, "request": n.Reply != "", "caught": n.Catch, "later": n.Later,
		"wide": len(n.Branches) >= wide, "undone": n.Op == "step" && n.Undo != nil,
	} {
		if applies {
			words = append(words, word)
		}
	}
	slices.Sort(words[1:])
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

// has reports whether a node or one of its parts has all the words of a construct in its shape.
func (n *node) has(construct string) bool {
	shape := strings.Fields(n.shape())
	lacks := slices.ContainsFunc(strings.Fields(construct), func(word string) bool { return !slices.Contains(shape, word) })
	return !lacks || slices.ContainsFunc(n.parts(), func(part *node) bool { return part.has(construct) })
}

// outline prints a node and its parts, one on each line.
func (n *node) outline(indent, role string) string {
	own := *n
	own.Ops, own.Branches, own.Act, own.Undo = nil, nil, nil, nil
	fields, _ := json.Marshal(own)
	text := fmt.Sprintf("%s%s%s\n", indent, role, strings.NewReplacer(`"op":`, "", `"name":`, "", `"`, "", ",", " ").Replace(string(fields)))
	for _, part := range n.Ops {
		text += part.outline(indent+"  ", "")
	}
	for i, ops := range n.Branches {
		for _, part := range ops {
			text += part.outline(indent+"  ", fmt.Sprint("branch ", i, ": "))
		}
	}
	if n.Act != nil {
		text += n.Act.outline(indent+"  ", "act: ")
	}
	if n.Undo != nil {
		text += n.Undo.outline(indent+"  ", "if canceled: ")
	}
	return text
}
