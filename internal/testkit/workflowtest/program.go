// Package workflowtest generates workflows from seeds, and runs them through the public API of package work.
// A program may complete or fail, but it always ends if it keeps getting signals.
//
// The package's tests crash a real worker at every write, and count the effects outside the engine.
// They also run each program as a plain job, with code of the handler's own between its calls.
// The fault-injection harness runs the same programs on a real cluster.
package workflowtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// The kinds of statements. One that is listed twice is twice as likely.
var (
	steps      = []string{"step", "step", "risky", "risky", "risky", "sql", "sql", "once", "limited"}
	otherSteps = []string{"locked", "locked", "timedStep", "stoppedStep"}
	waits      = []string{"sleep", "signal", "timedSignal", "question", "child", "spawn"}
	groups     = []string{"select", "join", "settle", "signalRace"}
	leaves     = slices.Concat(steps, steps, otherSteps, waits, groups)

	parallel = []string{"all", "allSettled", "cancelingAll", "race", "cancelingRace", "limiter", "map", "map"}
	blocks   = []string{"scope", "branch", "fallback", "timeout", "handledTimeout", "stop", "abandon", "cleanup", "undo", "shielded"}
	compound = slices.Concat(parallel, blocks)
)

// A worker waits for the first two delays in memory, and suspends the job for the others.
var delays = []time.Duration{20 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second}

// Program is a generated workflow.
type Program struct {
	// Shares means that calls are named by a shared counter and get all results so far, so every race matters.
	Shares bool
	body   statement
}

type statement struct {
	kind   string
	number int
	delay  time.Duration
	// tolerant means that its errors are ignored, and variant chooses between two forms of its kind.
	tolerant, variant bool
	parts             []statement
}

// Generate returns a program whose statements are nested up to a depth.
func Generate(seed uint64, depth int) Program {
	random := rand.New(rand.NewPCG(seed, 0))
	tolerance := choose(random, 0, 0.2, 0.7)
	count := 0
	var generate func(level int) statement
	generate = func(level int) statement {
		count++
		s := statement{number: count, delay: choose(random, delays...), tolerant: random.Float64() < tolerance, variant: choose(random, false, true)}
		if level == depth || random.Float64() < 0.35*float64(level) {
			s.kind = choose(random, leaves...)
			return s
		}
		s.kind = choose(random, compound...)
		width := 2
		if slices.Contains(parallel, s.kind) {
			width = choose(random, 2, 2, 3)
		}
		for range width {
			s.parts = append(s.parts, generate(level+1))
		}
		return s
	}
	return Program{body: generate(0), Shares: choose(random, false, true)}
}

func choose[T any](random *rand.Rand, items ...T) T { return items[random.IntN(len(items))] }

func (p Program) String() string {
	if p.Shares {
		return p.body.String() + " with shared variables"
	}
	return p.body.String()
}

func (s statement) String() string {
	text := fmt.Sprint(s.kind, " ", s.number)
	if s.tolerant {
		text += "?"
	}
	if len(s.parts) == 0 {
		return text
	}
	var parts []string
	for _, part := range s.parts {
		parts = append(parts, part.String())
	}
	return text + "(" + strings.Join(parts, ", ") + ")"
}
