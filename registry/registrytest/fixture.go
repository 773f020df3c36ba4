package registrytest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// scene is the fixture of one running check: the registry, assertions, and unique IDs.
type scene struct {
	TB
	Harness
	ctx    context.Context
	prefix string
	codes  *codeLog
}

// id returns an ID that is unique to this check.
func (s *scene) id(name string) string { return s.prefix + name }

// session returns the scope of a session without a frame.
func (s *scene) session(name string) registry.SessionScope {
	return registry.SessionScope{SessionID: s.id(name)}
}

// frame returns the scope of a frame in a session.
func (s *scene) frame(session, frame string) registry.SessionScope {
	return registry.SessionScope{SessionID: s.id(session), AgentFrameID: frame}
}

// failure discards the result of a call and returns its error.
func failure[T any](_ T, err error) error { return err }

// refused asserts that a call failed with a definite error of the given code.
func (s *scene) refused(code registry.Code, err error) *registry.Error {
	s.Helper()
	var refusal *registry.Error
	if !errors.As(err, &refusal) {
		s.Fatalf("the answer is %v, want the error %v", err, code)
	}
	if refusal.Code != code {
		s.Fatalf("the error is %v (%v), want %v", refusal.Code, err, code)
	}
	if !refusal.Definite() {
		s.Errorf("the error %v says that the outcome is not definite", err)
	}
	s.codes.add(code)
	return refusal
}

// refusedFor is like refused, and also asserts that the error names the process.
func (s *scene) refusedFor(processID string, code registry.Code, err error) *registry.Error {
	s.Helper()
	refusal := s.refused(code, err)
	equal(s, "process_id", refusal.Fields.ProcessID, processID)
	return refusal
}

// done asserts that calls succeeded.
func (s *scene) done(errs ...error) {
	s.Helper()
	if err := cmp.Or(errs...); err != nil {
		s.Fatalf("the call failed with %v: %v", registry.CodeOf(err), err)
	}
}

// form returns the JSON encoding of a value.
func (s *scene) form(value any) string {
	s.Helper()
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		s.Fatalf("%+v has no JSON form: %v", value, err)
	}
	return string(bytes.TrimSpace(text.Bytes()))
}

// same asserts that two values have the same JSON encoding.
func (s *scene) same(what string, got, want any) {
	s.Helper()
	if got, want := s.form(got), s.form(want); got != want {
		s.Errorf("%s:\n got %s\nwant %s", what, got, want)
	}
}

// equal asserts that two values are equal.
func equal[T comparable](s *scene, what string, got, want T) {
	s.Helper()
	if got != want {
		s.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// holds asserts a condition.
func (s *scene) holds(condition bool, format string, args ...any) {
	s.Helper()
	if !condition {
		s.Errorf(format, args...)
	}
}

// patience is the timeout for asynchronous effects.
const patience = 30 * time.Second

// eventually polls until the condition holds.
func (s *scene) eventually(what string, holds func() bool) {
	s.Helper()
	for end := time.Now().Add(patience); !holds(); {
		if time.Now().After(end) {
			s.Fatalf("gave up waiting until %s", what)
		}
	}
}

// pass advances a frozen clock. A real one advances by itself.
func (s *scene) pass(ms uint64) {
	if s.Advance != nil {
		s.Advance(ms)
	}
}

// later lets the registry's clock advance past than, so that later writes have a distinct
// timestamp.
func (s *scene) later(than uint64) {
	s.Helper()
	if s.Advance != nil {
		s.Advance(5)
		return
	}
	probe := s.id("clock")
	if _, err := s.GetProcess(s.ctx, probe); err != nil {
		s.register(plain(probe))
	}
	s.eventually("the clock moves", func() bool { return s.note(probe, "null").OccurredAtMs > than })
}

// atOnce makes n concurrent calls and waits for all of them.
func atOnce(n int, call func(i int)) {
	var calls sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		calls.Go(func() {
			<-start
			call(i)
		})
	}
	close(start)
	calls.Wait()
}

// together makes n concurrent calls that must all succeed, and returns their results.
func together[T any](s *scene, n int, call func(i int) (T, error)) []T {
	s.Helper()
	results, errs := make([]T, n), make([]error, n)
	atOnce(n, func(i int) { results[i], errs[i] = call(i) })
	s.done(errs...)
	return results
}

// race makes n concurrent calls, of which one must succeed and the others fail with the code. It
// returns the index of the winner.
func (s *scene) race(n int, code registry.Code, call func(i int) error) int {
	s.Helper()
	errs := make([]error, n)
	atOnce(n, func(i int) { errs[i] = call(i) })
	winner := slices.Index(errs, nil)
	if winner < 0 {
		s.Fatalf("no call succeeded: %v", errs)
	}
	for _, err := range slices.Delete(errs, winner, winner+1) {
		s.refused(code, err)
	}
	return winner
}

// unchanged asserts that during leaves a record byte for byte the same, although the clock
// advanced.
func (s *scene) unchanged(processID string, during func()) {
	s.Helper()
	before := s.get(processID)
	s.later(before.UpdatedAtMs)
	during()
	after := s.get(processID)
	after.Runs = before.Runs // they change as leases do
	s.same("the record", after, before)
}

// moved asserts that during advances the record's updated_at.
func (s *scene) moved(processID string, during func()) registry.ProcessRecord {
	s.Helper()
	before := s.get(processID)
	s.later(before.UpdatedAtMs)
	during()
	after := s.get(processID)
	s.holds(after.UpdatedAtMs > before.UpdatedAtMs, "updated_at_ms is %d, was %d, and must have moved on", after.UpdatedAtMs, before.UpdatedAtMs)
	equal(s, "created_at_ms", after.CreatedAtMs, before.CreatedAtMs)
	return after
}

// bytewiseIDs creates, in shuffled order, IDs that only a bytewise sort orders correctly, and
// returns them sorted.
func (s *scene) bytewiseIDs(make func(id string)) []string {
	s.Helper()
	sorted := []string{" ", "-", "0", "10", "9", "A", "Z", "_", "a", "aa", "b", "~", "\u00e9", "\uff5e", "\U0001f600"}
	for i := range sorted {
		sorted[i] = s.id(sorted[i])
	}
	// 7 and 15 are coprime, so every index occurs once.
	for i := range sorted {
		make(sorted[(7*i+3)%len(sorted)])
	}
	return sorted
}
