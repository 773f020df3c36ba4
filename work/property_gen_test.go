//go:build slow

package work_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// This file generates handlers as small programs, and computes what they return with an interpreter
// that uses no Holdfast code. property_test.go runs them as jobs.

type opKind string

const (
	opStep     opKind = "step"     // runs body in a scope, and then a step
	opTimer    opKind = "timer"    // starts a timer, runs body, and awaits the timer
	opSignal   opKind = "signal"   // likewise for a signal
	opQuestion opKind = "question" // likewise for a question
	opLoop     opKind = "loop"     // runs body count times
	opParallel opKind = "parallel" // runs each branch with work.Go
	opDelay    opKind = "delay"    // takes time outside any step
	opSpawn    opKind = "spawn"    // starts a child, runs body, and awaits the child
	opGroup    opKind = "group"    // starts members, runs body, and waits for the group
)

// opMode selects a variant of an operation.
type opMode string

const (
	// Loops.
	modeScoped   opMode = "scoped"
	modeSuffixed opMode = "suffixed"
	// Questions.
	modeAnswered opMode = "answered"
	modeGarbled  opMode = "garbled" // the first answer does not decode
	modeExpires  opMode = "expires"
	// Groups. modeDeadline is a Select of a Join and a timer.
	modeAll      opMode = "all"
	modeSettle   opMode = "settle"
	modeSelect   opMode = "select"
	modeDeadline opMode = "deadline"
	// modeNever is for members of a group that do not become ready while the job runs.
	modeNever opMode = "never"
	// Children, and steps of Do after their count of failures.
	modeSucceeds opMode = "succeeds"
	modeFails    opMode = "fails"
)

// statement is one operation of a generated handler.
type statement struct {
	kind opKind
	mode opMode
	// name is unique in its scope. shared is the name of a signal.
	name, shared string
	// count is the number of a loop's iterations, or of a step's failures.
	count, attempts int
	// early leaves a child unawaited.
	early, detached bool
	took, backoff   time.Duration
	body, members   []statement
	branches        [][]statement
	// If handled is set, a step error runs fallback instead of being returned.
	handled  bool
	fallback []statement
}

type program struct {
	ops []statement
	// trees adds children and groups. With spareSlot, short waits stay in the worker.
	trees, spareSlot bool
	// signals has an upper bound on the waits for each signal. One of each arrives every signalGap.
	signals   map[string]int
	signalGap time.Duration
	// garbled puts a signal that does not decode before every second one.
	garbled bool
}

func (p *program) String() string {
	var text strings.Builder
	var list func(indent, label string, ops []statement)
	list = func(indent, label string, ops []statement) {
		for _, op := range ops {
			fmt.Fprintf(&text, "%s%s%s %s %q %s count=%d attempts=%d early=%t took=%v backoff=%v handled=%t detached=%t\n",
				indent, label, op.kind, op.name, op.shared, op.mode, op.count, op.attempts, op.early, op.took, op.backoff, op.handled, op.detached)
			list(indent+"    ", "member: ", op.members)
			list(indent+"    ", "", op.body)
			for i, branch := range op.branches {
				list(indent+"    ", fmt.Sprintf("go %d: ", i), branch)
			}
			list(indent+"    ", "fallback: ", op.fallback)
		}
	}
	list("", "", p.ops)
	return fmt.Sprintf("%ssignals=%v gap=%v garbled=%t spareSlot=%t", &text, p.signals, p.signalGap, p.garbled, p.spareSlot)
}

type generator struct {
	*rand.Rand
	*program
	// budget is roughly how many more operations the program may execute.
	budget, lanes int
}

// site describes where a block is generated.
type site struct {
	depth int
	// repeats is how often the block runs.
	repeats int
	// names counts the names of the scope. Each scope starts anew, so that names recur.
	names *int
	// lane names the signal of the branch. Branches that shared one would race for its values.
	lane int
}

func oneOf[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// generateProgram fills in a program of which only trees is set.
func generateProgram(seed uint64, p program) *program {
	p.signals, p.spareSlot = map[string]int{}, p.trees && seed%2 == 0
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), program: &p}
	g.budget, g.garbled = 6+g.IntN(12), g.IntN(3) == 0
	g.signalGap = oneOf(g, 0, 300*time.Millisecond, 2*time.Second)
	for top := (site{repeats: 1, names: new(int)}); g.budget > 0; {
		g.ops = append(g.ops, g.block(top, 1)...)
	}
	return g.program
}

// block returns at least least operations.
func (g *generator) block(at site, least int) (ops []statement) {
	at.depth++
	for n := g.IntN(4); len(ops) < least || len(ops) < n && g.budget > 0 && at.depth <= 4; {
		*at.names++
		g.budget -= at.repeats
		op := statement{name: fmt.Sprint("n", *at.names)}
		g.fill(&op, at)
		if op.kind == opSignal {
			op.shared = fmt.Sprint("signal", at.lane)
			g.signals[op.shared] += at.repeats
		}
		ops = append(ops, op)
	}
	return ops
}

func (g *generator) fill(op *statement, at site) {
	op.kind = oneOf(g, opStep, opStep, opStep, opStep, opStep, opTimer, opSignal, opSignal, opQuestion, opDelay, opLoop, opParallel, opParallel)
	if g.budget <= 0 && (op.kind == opLoop || op.kind == opParallel) {
		op.kind = opStep
	}
	if g.trees && g.IntN(5) < 2 {
		op.kind = oneOf(g, opSpawn, opGroup, opGroup)
	}
	op.took = oneOf(g, 0, 0, 5*time.Millisecond, 30*time.Millisecond, 700*time.Millisecond)
	inner, mayFail := at, false
	switch op.kind {
	case opStep:
		op.mode = oneOf(g, modeSucceeds, modeSucceeds, modeSucceeds, modeFails)
		op.count = oneOf(g, 0, 0, 0, 1, 2, 3)
		op.attempts = oneOf(g, 0, op.count+1, op.count+1, max(1, op.count))
		op.backoff = oneOf(g, time.Millisecond, 400*time.Millisecond, 3*time.Second, 6*time.Second)
		inner.names, mayFail = new(int), op.mode == modeFails || op.attempts == op.count
	case opQuestion:
		op.mode = oneOf(g, modeAnswered, modeGarbled, modeExpires)
		mayFail = op.mode == modeExpires
	case opSpawn:
		*op = g.child(op.name)
		op.early, mayFail = g.IntN(4) == 0, op.mode == modeFails
	case opGroup:
		mayFail = g.fillGroup(op, at)
	case opLoop:
		op.mode, op.count = oneOf(g, modeScoped, modeSuffixed), 2+g.IntN(2)
		inner.repeats *= op.count
		if op.mode == modeScoped {
			inner.names = new(int)
		}
		op.body = g.block(inner, 1)
	case opParallel:
		for range 2 + g.IntN(2) {
			g.lanes++
			inner.lane = g.lanes
			op.branches = append(op.branches, g.block(inner, 1))
		}
	}
	if op.kind != opLoop && op.kind != opParallel && op.kind != opDelay && g.IntN(2) == 0 {
		op.body = g.block(inner, 0)
	}
	// Most errors are handled soon, or few programs would get far.
	if op.handled = g.IntN(2) == 0 || mayFail && g.IntN(4) > 0; op.handled && mayFail {
		op.fallback = g.block(at, 0)
	}
}

// position is where a block runs: the path of its scope, and the suffix of the loops that have none.
type position struct{ scope, suffix string }

func (p position) nameOf(op *statement) string { return op.name + p.suffix }
func (p position) pathOf(op *statement) string { return p.scope + p.nameOf(op) }

func within(path string) position { return position{scope: path + "/"} }

// bodyScope follows the name of a step in the scope of its body.
const bodyScope = " body"

// iteration returns the position of a loop's body, and the name of its scope if it has one.
func (p position) iteration(op *statement, i int) (position, string) {
	if op.mode == modeSuffixed {
		return position{p.scope, fmt.Sprint(p.suffix, "-", i)}, ""
	}
	name := fmt.Sprint(p.nameOf(op), "#", i)
	return within(p.scope + name), name
}

// endPoint is the point after the last operation of a handler, or of the body of a step.
func (p position) endPoint() string { return p.scope + "end" }

// modelError is the interpreter's step error.
type modelError struct {
	step, code, message string
	// joined has the errors that a group returned after this one.
	joined string
}

func (e *modelError) String() string { return e.first() + e.joined }

func (e *modelError) first() string {
	return fmt.Sprintf("step %q failed: %s: %s", e.step, e.code, e.message)
}

// interpreter runs a program in order, without a journal.
type interpreter struct {
	*choices

	result string
	// points has the places at which a job can be suspended.
	points []string
	// verdicts counts how often each step's function decides to succeed or fail.
	verdicts map[string]int
	taken    map[string]int
	// children has the children by path.
	children map[string]*statement
}

// choices is what a job got where timing decides.
type choices struct {
	winners map[string]int
	// failures has the errors with which each All ended.
	failures map[string][]string
}

func interpret(p *program, c *choices) *interpreter {
	m := &interpreter{choices: c, verdicts: map[string]int{}, taken: map[string]int{}, children: map[string]*statement{}}
	var err *modelError
	if m.result, err = m.function(position{}, p.ops); err != nil {
		m.result = fmt.Sprintf("job failed: %s: %s", err.code, err)
	}
	return m
}

func (m *interpreter) function(at position, ops []statement) (string, *modelError) {
	trace, err := m.block(at, ops)
	if err == nil {
		m.points = append(m.points, at.endPoint())
	}
	return trace, err
}

func (m *interpreter) block(at position, ops []statement) (trace string, _ *modelError) {
	for _, op := range ops {
		m.points = append(m.points, at.pathOf(&op))
		value, err := m.statement(at, &op)
		if err != nil && op.handled {
			trace += "{" + err.first() + "}"
			value, err = m.block(at, op.fallback)
		}
		if err != nil {
			return "", err
		}
		trace += "(" + value + ")"
	}
	return trace, nil
}

func (m *interpreter) statement(at position, op *statement) (trace string, err *modelError) {
	path := at.pathOf(op)
	switch op.kind {
	case opStep:
		return m.step(path, op)
	case opGroup:
		return m.group(at, op)
	case opSpawn:
		m.children[path] = op
	case opLoop:
		for i := 0; i < op.count && err == nil; i++ {
			var value string
			inner, _ := at.iteration(op, i)
			value, err = m.block(inner, op.body)
			trace += value
		}
		return trace, err
	case opParallel:
		for _, branch := range op.branches {
			value, failed := m.block(at, branch)
			trace, err = trace+value, cmp.Or(err, failed)
		}
		return trace, err
	}
	if trace, err = m.block(at, op.body); err != nil || op.kind == opSpawn && op.early {
		return trace, err
	}
	value, err := m.await(path, op)
	return trace + value, err
}

func (m *interpreter) await(path string, op *statement) (trace string, err *modelError) {
	switch {
	case op.kind == opSpawn && op.mode == modeFails:
		err = &modelError{step: path, code: "declined", message: path}
	case op.kind == opSpawn:
		trace = "result of " + path
	case op.kind == opSignal:
		m.taken[op.shared]++
		trace += fmt.Sprint(op.shared, "#", m.taken[op.shared])
	case op.kind == opQuestion && op.mode == modeExpires:
		err = &modelError{step: path, code: "no_answer", message: "question expired without an answer"}
	case op.kind == opQuestion:
		trace += "answer to " + path
	}
	return trace, err
}

func (m *interpreter) step(path string, op *statement) (trace string, err *modelError) {
	if trace, err = m.function(within(path+bodyScope), op.body); err != nil {
		return "", err
	}
	if op.attempts > 0 && op.attempts <= op.count {
		m.verdicts[path] = op.attempts
		return "", &modelError{step: path, code: "busy", message: fmt.Sprint("try ", op.attempts)}
	}
	m.verdicts[path] = op.count + 1
	if op.mode == modeFails {
		return "", &modelError{step: path, code: "declined", message: path}
	}
	return path + "=" + trace, nil
}
