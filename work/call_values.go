package work

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// This file decides what the findings of package valuecheck mean for a job: a warning or a failure.

// encodeResult returns an error if a result must not be stored, and warns if it may change.
func (c *baseCall) encodeResult(s *stepFunction, value any, declared reflect.Type) (text registry.JSON, err error) {
	var altered *valuecheck.Alteration
	c.attempt.Journal.Unlocked(func() {
		if text, err = journal.Marshal(value); err == nil {
			altered = valuecheck.AlterationOf("result", value, declared, text)
		}
	})
	if err != nil {
		return nil, err
	}
	return text, c.handler.tolerate(fmt.Sprintf("the result of step %q", s.path), altered)
}

// tolerate warns of an alteration, if there is one, or returns an error if data is lost.
func (h *handlerRun) tolerate(subject string, altered *valuecheck.Alteration) error {
	switch {
	case altered == nil:
		return nil
	case !altered.Doubtful:
		return errors.New(altered.What)
	}
	h.attempt.Warn(rules.WarningValueChanged, fmt.Sprintf("%s changes when it is stored: %s", subject, altered.What))
	return nil
}

// decodeInput keeps the numbers in interface values exact if the handler has a version. Other handlers
// get the float64 of [encoding/json].
func decodeInput[In any](a *attempt, text registry.JSON) (in In, err error) {
	t := reflect.TypeFor[In]()
	// The checks come first, because an UnmarshalJSON may change text.
	generated := valuecheck.GeneratedIn(t, text)
	if renamed := valuecheck.RenamingIn(t, text, valuecheck.Field.IsRequired); renamed != nil {
		return in, errors.New(renamed.Describe("the input") + renamingAdvice)
	}
	if valuecheck.TraitsOf(t).HoldsInterface && a.engine.declaresVersion() {
		err = valuecheck.DecodeExactly(text, &in)
	} else {
		rounded := valuecheck.RoundingIn(t, text)
		if problem := "the input " + rounded + ", or give the handler a version"; rounded != "" && !a.accepts(problem) {
			return in, errors.New(problem)
		}
		err = json.Unmarshal(text, &in)
	}
	if err != nil {
		return in, fmt.Errorf("cannot decode input into %T: %w", in, err)
	}
	if generated == nil {
		return in, nil
	}
	a.Journal.Lock()
	defer a.Journal.Unlock()
	if err := a.ReadJournal(a.Lease.Context(), 1); err != nil { // a warning is an entry of the journal
		return in, err
	}
	return in, a.tolerateGenerated("the input", generated)
}

// accepts reports whether a replay may proceed despite a problem: an operator has said so, or the job has
// proceeded before, with that warning.
func (a *attempt) accepts(problem string) bool {
	return a.Process.Runs.Lenient || slices.Contains(a.Process.Runs.Warnings, problem)
}

// checkGenerated ends the attempt if a replay would decode text to another value.
func (c *baseCall) checkGenerated(t reflect.Type, subject string, text registry.JSON) error {
	if !valuecheck.TraitsOf(t).EncodesItself {
		return nil
	}
	var generated *valuecheck.Change
	c.attempt.Journal.Unlocked(func() { generated = valuecheck.GeneratedIn(t, text) })
	if err := c.attempt.tolerateGenerated(subject, generated); err != nil {
		return c.end(err)
	}
	return nil
}

// tolerateGenerated warns of a generated part, if there is one, or returns an error if that is not
// enough. It expects the journal's lock.
func (a *attempt) tolerateGenerated(subject string, generated *valuecheck.Change) error {
	if generated == nil {
		return nil
	}
	if generated.At != "" {
		subject += " at " + generated.At
	}
	message := subject + " " + valuecheck.GeneratedProblem
	if generated.Certain && !a.accepts(message) {
		return Fail(FailureOutput, errors.New(message))
	}
	a.Warn(rules.WarningValueChanged, message)
	return nil
}

// checkRenaming handles a renaming in a step's result. The step's own type has written that, so the type
// must have changed.
func (c *baseCall) checkRenaming(step string, renamed *valuecheck.Renaming) error {
	if renamed == nil {
		return nil
	}
	message := renamed.Describe(fmt.Sprintf("the recorded result of step %q", step)) +
		": keep the old JSON name, or declare both fields until these jobs have finished"
	if !c.attempt.accepts(message) {
		return c.end(Code(FailureStepChanged, errors.New(message)))
	}
	c.attempt.reportRenaming(message)
	c.attempt.Warn(rules.WarningValueChanged, message)
	return nil
}

const renamingAdvice = ": if it was renamed, keep the old JSON name; if it is optional, tag it omitzero"

// suspectRenaming looks for a renaming in a value that the job has received. The sender may always have
// sent other fields, so only a deploy check and a replay test report it. It expects the journal's lock.
func (a *attempt) suspectRenaming(subject string, t reflect.Type, text registry.JSON) {
	if !a.OnlyReplays {
		return
	}
	if renamed := valuecheck.RenamingIn(t, text, valuecheck.Field.IsRequired); renamed != nil {
		a.reportRenaming(renamed.Describe(subject) + renamingAdvice)
	}
}

func (a *attempt) reportRenaming(message string) {
	if check := a.worker.checking; check != nil {
		check.observed.Renamed = message
	} else if a.worker.dryRun != nil && rules.Strict(&a.Process) { // a lenient job would only get a warning
		a.worker.dryRun.Renamed(message)
	}
}
