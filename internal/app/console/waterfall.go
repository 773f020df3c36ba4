package console

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// rowChange is what one journal entry does to the waterfall. It depends on no other entry, so the
// page can apply the changes as they arrive. Change in ui/history.js is its counterpart.
type rowChange struct {
	// Scopes and Key identify the row. An entry without a key belongs to the row that has opened its
	// question, or else gets a row of its own.
	Scopes   []string `json:"scopes,omitempty"`
	Key      string   `json:"key,omitempty"`
	Question uint64   `json:"question,omitempty,string"`
	// Name and Type apply if the row has none yet.
	Name string `json:"name"`
	Type string `json:"type"`
	// State replaces the row's state, and ends its open bar. Without one the row stays as it is.
	State string `json:"state,omitempty"`
	Bars  []bar  `json:"bars,omitempty"`
	Child string `json:"child,omitempty"`
}

// bar is a span of time on the cluster's clock.
type bar struct {
	// Kind is "run" or "failed" for a run of a step's function, "backoff" or "wait".
	Kind   string `json:"kind"`
	FromMs uint64 `json:"from"`
	// ToMs is 0 for an open bar, which lasts until the row's next state, and at most until DueMs.
	ToMs  uint64 `json:"to,omitempty"`
	DueMs uint64 `json:"due,omitempty"`
}

// The states of a row.
const (
	stateWaiting     = "waiting"
	stateRetrying    = "retrying"
	stateCompleted   = "completed"
	stateFailed      = "failed"
	stateInterrupted = "interrupted"
)

// unnamedInputs has the names and types of the rows for the inputs of turns that belong to no call.
var unnamedInputs = map[journal.Path]struct{ name, typ string }{
	journal.ScopeSleep:    {"sleep", "timer"},
	journal.ScopeTimeout:  {"timeout", "timer"},
	journal.ScopeCancel:   {"cancellation", "cancellation"},
	journal.ScopeContinue: {"continue", "continue"},
}

// changeOf returns the change for an entry and its description, or nil if it belongs to the job's own row.
func changeOf(e *journal.Entry, line *journal.Line) *rowChange {
	if line.Kind == journal.KindTraceback {
		return nil
	}
	if input, ok := unnamedInputs[e.Path.Parent()]; ok {
		// A timeout of TypeScript has a name where the others have a turn and a position.
		if name := journal.Path(e.Path.Name()).String(); strings.Trim(name, "0123456789.") != "" {
			input.name = name
		}
		// Without a scope, the row appears among the calls that it has affected.
		return &rowChange{Key: string(e.Path), Name: input.name, Type: input.typ, State: stateCompleted}
	}
	c := placeOf(e, line)
	// Without took_ms a run has no length: the previous entry says nothing about when it started.
	run := func(kind string) bar {
		return bar{Kind: kind, FromMs: e.AtMs - min(line.TookMs, e.AtMs), ToMs: e.AtMs}
	}
	wait := []bar{{Kind: "wait", FromMs: e.AtMs, DueMs: line.DueMs}}
	c.Type, c.State = "step", stateCompleted
	switch line.Kind {
	case journal.KindResult:
		c.Bars = []bar{run("run")}
		if line.Traceback != "" { // the result reports an error, as that of an agent's tool does to its model
			c.Bars = []bar{run("failed")}
		}
	case journal.KindRetry:
		c.State, c.Bars = stateRetrying, []bar{run("failed"), {Kind: "backoff", FromMs: e.AtMs, DueMs: line.DueMs}}
		if line.Error == nil { // a snooze
			c.State, c.Bars = stateWaiting, append([]bar{run("run")}, wait...)
		}
	case journal.KindFailure:
		c.State = stateFailed
		if c.Child == "" {
			c.Bars = []bar{run("failed")}
		}
	case journal.KindInterrupted:
		c.State = stateInterrupted
		if line.TookMs > 0 {
			c.Bars = []bar{run("failed")}
		}
	case journal.KindReleased: // it only adds its usage to the row of its step
		c.State = ""
	case journal.KindTimer:
		c.Type, c.State, c.Bars = "timer", stateWaiting, wait
		if e.Kind == journal.KindCounted { // nothing will record that it has fired
			c.Type, c.Name = "sleep", "sleep"
		}
	case journal.KindListen:
		c.Type, c.State, c.Bars = "signal wait", stateWaiting, wait
	case journal.KindQuestion:
		c.Type, c.State, c.Bars = "question", stateWaiting, wait
	case journal.KindSpawn:
		c.Type, c.State, c.Bars = "child", stateWaiting, wait
	case journal.KindFired, journal.KindReceived, journal.KindAnswered, journal.KindJoined, journal.KindSelected:
		if e.Path.IsGroup() {
			c.Type = "group"
		}
	case journal.KindExpired, "closed":
		c.Type, c.State = "question", stateFailed
	case "answer":
		c.Type = "question"
	case "sent":
		c.Type, c.State = "question", ""
	case "child":
		c.Type, c.Child = "child", line.Name
		if line.Error != nil {
			c.State = stateFailed
		}
	case journal.KindSkipped, journal.KindWarning:
		c.Type, c.Name, c.State, c.Question = "note", string(line.Kind), stateFailed, 0
	default: // a signal, a version marker, or the kind of a newer version
		c.Type = string(line.Kind)
	}
	return c
}

// placeOf returns a change that has only the identity and name of the entry's row.
func placeOf(e *journal.Entry, line *journal.Line) *rowChange {
	c := &rowChange{Name: cmp.Or(line.Name, fmt.Sprint("question ", line.Question)), Question: line.Question, Child: line.Child}
	counted := e.Kind == journal.KindCounted
	path := e.Path
	if e.Kind == journal.KindReleased {
		path = e.Step
	}
	switch {
	case counted && line.Kind == journal.KindResult && e.N > 1:
		c.Name = fmt.Sprintf("%s #%d", c.Name, e.N)
	case path == "" || counted && line.Kind != journal.KindResult:
	default:
		// Repeated waits for a child belong to its row.
		for name := range strings.SplitSeq(string(path.Awaited()), "/") {
			c.Scopes = append(c.Scopes, journal.Path(name).String())
		}
		last := len(c.Scopes) - 1
		c.Scopes, c.Key, c.Name = c.Scopes[:last], c.Scopes[last], c.Scopes[last]
		if e.Path.IsGroup() { // the hash means nothing to a reader
			c.Name, _, _ = strings.Cut(c.Name, " ")
		}
	}
	return c
}
