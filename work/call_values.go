package work

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// This file decides what the findings of package valuecheck mean for a job: a warning or a failure.

// encodeResult returns an error if a result must not be stored, and warns if it loses something.
func (c *baseCall) encodeResult(s *stepFunction, value any, declared reflect.Type) (text registry.JSON, err error) {
	var altered *valuecheck.Alteration
	c.attempt.Journal.Unlocked(func() {
		if text, err = journal.Marshal(value); err == nil {
			altered = valuecheck.AlterationOf("result", value, declared, text)
		}
	})
	if altered == nil {
		return text, err
	}
	if !s.transactional {
		altered.Wrong = false // the step's effect has happened, and only a transaction can be rolled back
	}
	if err := c.handler.tolerate(fmt.Sprintf("the result of step %q", s.path), altered); err != nil {
		return nil, err
	}
	return text, nil
}

// tolerate warns of an alteration, if there is one, or returns an error if that is not enough.
func (h *handlerRun) tolerate(subject string, altered *valuecheck.Alteration) error {
	switch {
	case altered == nil:
		return nil
	case altered.Wrong || rules.Strict(&h.attempt.Process) && !altered.Doubtful:
		return errors.New(altered.What)
	}
	h.attempt.Warn(rules.WarningValueChanged, fmt.Sprintf("%s changes when it is stored: %s", subject, altered.What))
	return nil
}

// decodeInput keeps the numbers in interface values exact if the handler has a version. Other handlers
// get the float64 of [encoding/json].
func decodeInput[In any](a *attempt, text registry.JSON) (in In, err error) {
	t := reflect.TypeFor[In]()
	generated := valuecheck.GeneratedIn(t, text) // first, because an UnmarshalJSON may change text
	var rounded string
	if valuecheck.TraitsOf(t).HoldsInterface && a.engine.declaresVersion() {
		err = valuecheck.DecodeExactly(text, &in)
	} else {
		rounded = valuecheck.RoundingIn(t, text)
		err = json.Unmarshal(text, &in)
	}
	if err != nil {
		return in, fmt.Errorf("cannot decode input into %T: %w", in, err)
	}
	a.Journal.Lock()
	defer a.Journal.Unlock()
	a.suspectRenaming("the input", t, text)
	if rounded != "" || generated != nil { // a warning is an entry of the journal
		if err := a.ReadJournal(a.Lease.Context(), 1); err != nil {
			return in, err
		}
	}
	if rounded != "" {
		a.Warn(rules.WarningValueChanged, "the input "+rounded+", or give the handler a version")
	}
	return in, a.tolerateGenerated("the input", generated)
}

// checkGenerated ends the attempt of a strict job if a replay would decode text to another value.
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
	if generated.Certain && rules.Strict(&a.Process) {
		return Fail(FailureOutput, errors.New(message))
	}
	a.Warn(rules.WarningValueChanged, message)
	return nil
}

// checkedSuccess returns the output for a handler's result, which is a failure if a strict job would
// lose data.
func (h *handlerRun) checkedSuccess(value any) (registry.ProcessAwaitOutput, error) {
	output := success(value)
	if output.Kind != registry.OutputSuccess {
		return output, nil
	}
	altered := valuecheck.AlterationOfText("result", value, output.Value)
	if altered == nil {
		altered = valuecheck.LossOf("result", value)
	}
	if altered == nil {
		return output, nil
	}
	h.attempt.Journal.Lock()
	defer h.attempt.Journal.Unlock()
	if err := h.attempt.ReadJournal(h.attempt.Lease.Context(), 1); err != nil { // a warning is an entry of the journal
		return registry.ProcessAwaitOutput{}, err
	}
	if err := h.tolerate("the handler's result", altered); err != nil {
		return journal.Failed(FailureOutput, "the handler's result cannot be stored: "+err.Error()), nil
	}
	return output, nil
}

// checkRenaming handles a renaming in a step's result. The step's own type has written that, so the type
// must have changed.
func (c *baseCall) checkRenaming(step string, renamed *valuecheck.Renaming) error {
	if renamed == nil {
		return nil
	}
	message := renamed.Describe(fmt.Sprintf("the recorded result of step %q", step)) +
		": keep the old JSON name, or declare both fields until these jobs have finished"
	if rules.Strict(&c.attempt.Process) {
		return c.end(Code(FailureStepChanged, errors.New(message)))
	}
	c.attempt.reportRenaming(message)
	c.attempt.Warn(rules.WarningValueChanged, message)
	return nil
}

// suspectRenaming looks for a renaming in a value that other code has written. That code may always have
// sent other fields, so only a deploy check and a replay test report it. It expects the journal's lock.
func (a *attempt) suspectRenaming(subject string, t reflect.Type, text registry.JSON) {
	if !a.OnlyReplays {
		return
	}
	if renamed := valuecheck.RenamingIn(t, text, valuecheck.Field.IsRequired); renamed != nil {
		a.reportRenaming(renamed.Describe(subject) + ": if it was renamed, keep the old JSON name; if it is optional, tag it omitzero")
	}
}

func (a *attempt) reportRenaming(message string) {
	if check := a.worker.checking; check != nil {
		check.observed.Renamed = message
	} else if a.worker.dryRun != nil && rules.Strict(&a.Process) { // a lenient job would only get a warning
		a.worker.dryRun.Renamed(message)
	}
}
