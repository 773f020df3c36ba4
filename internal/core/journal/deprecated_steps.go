package journal

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The rules of the deprecated calls, which identify a result by counting. Spec 9.7.

// Usage is what deprecated calls consumed inside a step.
type Usage struct {
	// Steps counts successes by name, and Failed the failed calls after the last of them.
	Steps  map[string]uint64 `json:"steps,omitempty"`
	Failed map[string]uint64 `json:"failed,omitempty"`
	// Signals lists ordinals by name.
	Signals map[string][]uint64 `json:"signals,omitempty"`
}

// add appends a later usage.
func (u *Usage) add(later Usage) {
	if u.Steps == nil && len(later.Steps)+len(later.Failed)+len(later.Signals) > 0 {
		*u = Usage{map[string]uint64{}, map[string]uint64{}, map[string][]uint64{}}
	}
	for name, n := range later.Steps {
		u.Steps[name] += n
		delete(u.Failed, name)
	}
	for name, n := range later.Failed {
		u.Failed[name] += n
	}
	for name, ordinals := range later.Signals {
		u.Signals[name] = append(u.Signals[name], ordinals...)
	}
}

// FailedCall records consecutive calls of a counted step that failed in the same way.
type FailedCall struct {
	Count uint64 `json:"count"`
	// Chain has the error first, then the errors that it wraps.
	Chain []Link `json:"chain,omitempty"`
	Used  *Usage `json:"used,omitempty"`
}

// Link is one error in a chain.
type Link struct {
	Type   string        `json:"type"`
	Text   string        `json:"text"`
	Fields registry.JSON `json:"fields,omitempty"`
}

const (
	// maxFailedCalls bounds the memory of a long retry loop. Further errors lose their chain.
	maxFailedCalls = 10_000
	// maxOpen bounds [Entry.Open]. A longer list is replaced by anyStep.
	maxOpen = 16
	anyStep = "*"
)

// counter is the state of one counted name.
type counter struct {
	counts
	// passed is the highest value that done has had.
	passed uint64
	// everFailed is set once any call has failed.
	everFailed bool
	calls      uint64
	// running counts the calls in progress. overlaps grows when a call starts beside another.
	running  int
	overlaps uint64
}

// counts are the successes of a name, and the failed calls since the last of them.
type counts struct {
	done     uint64
	failed   []FailedCall
	failures uint64
}

func (r *Replay) counter(name string) *counter {
	if r.counters[name] == nil {
		r.counters[name] = new(counter)
	}
	return r.counters[name]
}

// Consumed counts the results, failures and signals of a name that deprecated calls have got.
func (r *Replay) Consumed(name string) uint64 {
	c := r.counter(name)
	return c.done + c.failures + r.oldest[name]
}

// Internal reports whether a counted step is part of a deprecated wait. Their failures and overlaps
// are not recorded: concurrent sleeps are common, and a child's result is found by its ID.
func Internal(name string) bool {
	return name == SleepStep || strings.HasPrefix(name, rules.AwaitStep) ||
		strings.HasPrefix(name, rules.QuestionStep) || strings.HasPrefix(name, rules.AskedStep)
}

// Counted is what a call of a counted step gets. If both Result and StandIn are nil, it has to run.
type Counted struct {
	Result  *Entry
	StandIn *FailedCall
	// Index counts the earlier successes of the name.
	Index uint64
	// Scope is the path for named calls inside. Only the first call of a name has one, because
	// later calls cannot be told apart from it.
	Scope Path
}

// CallCounted looks up the next call of a name, and consumes its recorded result or failure.
func (r *Replay) CallCounted(f *Frame, scope Path, name string) (call Counted, err error) {
	c := r.counter(name)
	if top := Path("").Child(name); r.names[top].isNamedCall() {
		return call, mixedError(top)
	}
	if path := scope.Child(name); c.calls+c.done+c.failures == 0 && r.names[path] == 0 {
		call.Scope = path
		r.setUse(f, path, usedAsCounted)
	}
	c.calls++
	f.onRewind(func() { c.calls-- })
	call.Index = c.done
	e := r.counted[numbered{name, c.done + 1}]
	if e == nil || e.Value == nil {
		return call, nil
	}
	if e.Overlapped {
		return call, nameErrorf("several calls of step %q ran at the same time, so a replay cannot tell their results apart: "+
			"give each call its own name, and restart this job", name)
	}
	if call.Scope != "" {
		r.settled[call.Scope] = true
	}
	if call.StandIn = nthFailure(e.Failed, c.failures); call.StandIn != nil && r.standIns {
		r.stoodIn[name] = true
		if f != nil {
			f.stoodIn = append(f.stoodIn, name)
		}
		r.skip(f, call.StandIn.Used)
		r.countFailures(f, name, FailedCall{Count: 1, Chain: call.StandIn.Chain, Used: call.StandIn.Used})
		return call, nil
	}
	r.skipFailed(f, e)
	r.skip(f, e.Used)
	r.countSuccesses(f, name, 1)
	call.Result, call.StandIn = e, nil
	return call, nil
}

func nthFailure(failed []FailedCall, n uint64) *FailedCall {
	for i := range failed {
		if n < failed[i].Count {
			return &failed[i]
		}
		n -= failed[i].Count
	}
	return nil
}

// skipFailed consumes what the failed calls before a result used, except those that were replayed.
func (r *Replay) skipFailed(f *Frame, result *Entry) {
	if len(result.Failed) == 0 {
		return
	}
	replayed := r.counter(result.Name).failures
	for _, failed := range result.Failed {
		left := failed.Count - min(failed.Count, replayed)
		replayed -= failed.Count - left
		for range min(left, registry.MaxEventsPerProcess) {
			r.skip(f, failed.Used)
		}
	}
}

// skip consumes what the calls inside a recorded step consumed.
func (r *Replay) skip(f *Frame, used *Usage) {
	if used == nil {
		return
	}
	for name, n := range used.Steps {
		r.countSuccesses(f, name, n)
	}
	for name, n := range used.Failed {
		r.countFailures(f, name, FailedCall{Count: n})
	}
	for name, ordinals := range used.Signals {
		for _, ordinal := range ordinals {
			r.Consume(f, name, ordinal)
		}
	}
}

// Consume takes a signal for the deprecated WaitFor, which records nothing.
func (r *Replay) Consume(f *Frame, name string, ordinal uint64) {
	id := numbered{name, ordinal}
	r.consumed[id] = true
	if f != nil {
		f.onRewind(func() { r.release(id) })
		f.used.add(Usage{Signals: map[string][]uint64{name: {ordinal}}})
	}
}

func (r *Replay) countSuccesses(f *Frame, name string, n uint64) {
	if f != nil {
		f.used.add(Usage{Steps: map[string]uint64{name: n}})
	}
	c := r.counter(name)
	r.setCounts(f, name, counts{done: c.done + n})
	c.passed = max(c.passed, c.done)
}

func (r *Replay) countFailures(f *Frame, name string, failed FailedCall) {
	if f != nil {
		f.used.add(Usage{Failed: map[string]uint64{name: failed.Count}})
	}
	c := r.counter(name)
	c.everFailed = true
	if len(c.failed) >= maxFailedCalls {
		failed.Chain = nil
	}
	r.setCounts(f, name, counts{c.done, append(c.failed, failed), c.failures + failed.Count})
}

// setCounts changes a counter in a way that a rewind reverts.
func (r *Replay) setCounts(f *Frame, name string, to counts) {
	c := r.counter(name)
	from := c.counts
	c.counts = to
	if to.failures > 0 {
		r.open[name]++
	}
	if from.failures > 0 {
		r.close(name)
	}
	f.onRewind(func() { r.setCounts(nil, name, from) })
}

// EnterCounted starts a run of the function of a counted step.
func (r *Replay) EnterCounted(parent *Frame, name string, call Counted) *Frame {
	c := r.counter(name)
	f := r.enter(parent, call.Scope, name)
	f.overlaps = c.overlaps
	if c.running > 0 {
		c.overlaps++
	}
	c.running++
	return f
}

// FailCounted ends a frame whose function failed, and remembers the failure for the next success.
func (r *Replay) FailCounted(f *Frame, chain []Link) {
	r.counter(f.name).running--
	if used := r.leave(f); !Internal(f.name) {
		r.countFailures(f.parent, f.name, FailedCall{Count: 1, Chain: chain, Used: used})
	}
}

// FinishCounted ends a frame whose function returned a value. It returns the entry to store, and a
// function to call if that fails.
func (r *Replay) FinishCounted(f *Frame, value registry.JSON) (e *Entry, abort func()) {
	c := r.counter(f.name)
	c.running--
	e = &Entry{Kind: KindCounted, Name: f.name, Path: Path("").Child(f.name), N: c.done + 1, Value: value, Used: r.Leave(f)}
	e.Overlapped = c.overlaps != f.overlaps && !Internal(f.name)
	for _, failed := range c.failed {
		if last := len(e.Failed) - 1; last >= 0 && reflect.DeepEqual(e.Failed[last].Chain, failed.Chain) && reflect.DeepEqual(e.Failed[last].Used, failed.Used) {
			e.Failed[last].Count += failed.Count
		} else {
			e.Failed = append(e.Failed, failed)
		}
	}
	failed := c.failed
	r.countSuccesses(f.parent, f.name, 1)
	if c.everFailed {
		e.Open = []string{anyStep}
		if len(r.open) <= maxOpen {
			e.Open = slices.Sorted(maps.Keys(r.open))
		}
	}
	return e, func() {
		c.done--
		if f.parent != nil {
			f.parent.used.Steps[f.name]--
		}
		for _, call := range append(failed, FailedCall{Count: 1, Used: e.Used}) {
			r.countFailures(f.parent, f.name, call)
		}
	}
}

// Shrink drops the duration, and then the details that keep counted steps aligned, the least important
// first, so that a result which fits without them can be stored. It reports whether there were any.
func (e *Entry) Shrink() bool {
	if e.TookMs != 0 || e.Details != nil {
		e.TookMs, e.Details = 0, nil
		return true
	}
	if slices.ContainsFunc(e.Failed, func(f FailedCall) bool { return f.Chain != nil }) {
		for i := range e.Failed {
			e.Failed[i].Chain = nil
		}
		return true
	}
	had := e.Kind == KindCounted && (e.Used != nil || e.Failed != nil || e.Open != nil || e.After != "" || e.Overlapped)
	if had {
		e.Used, e.Failed, e.Open, e.After, e.Overlapped = nil, nil, nil, "", false
	}
	return had
}

// Diverges returns a counted name whose stand-in has led the handler off the recorded course, or
// "". step is the one that is about to run, or "" for a wait or a successful return.
func (r *Replay) Diverges(step string) string {
	for _, name := range slices.Sorted(maps.Keys(r.stoodIn)) {
		next := r.counted[numbered{name, r.counters[name].done + 1}]
		if next == nil {
			delete(r.stoodIn, name)
		} else if step == "" || !slices.Contains(next.Open, step) && !slices.Contains(next.Open, anyStep) {
			return name
		}
	}
	return ""
}

// GaveUp returns a counted name that got a stand-in inside f and has not reached the result after
// it, or "".
func (r *Replay) GaveUp(f *Frame) string {
	names := slices.Sorted(maps.Keys(r.stoodIn))
	if f != nil {
		names = f.stoodIn
	}
	for _, name := range names {
		if c := r.counters[name]; c.failures > 0 && r.counted[numbered{name, c.done + 1}] != nil {
			return name
		}
	}
	return ""
}
