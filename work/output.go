package work

import (
	"cmp"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The codes of failures that the worker writes. Those of package registry, such
// as registry.FailureLeaseExpired, come from the cluster.
const (
	// FailureHandler: the handler returned an error without a code.
	FailureHandler = rules.FailureHandler
	// FailurePanic: the handler panicked or ended its goroutine.
	FailurePanic = rules.FailurePanic
	// FailureOutput: the value of the handler, of a step or of Run.Progress cannot
	// be stored.
	FailureOutput = rules.FailureOutput
	// FailureCannotWait: the registry refused to let the job wait without a worker,
	// or the job is started once at most.
	FailureCannotWait = rules.FailureCannotWait
	// FailureStepChanged: the handler does not fit the job's journal. A recorded value no longer
	// decodes, a name belongs to another kind of call, or a recorded version is too new.
	FailureStepChanged = rules.FailureStepChanged
	// FailureInvalidStep: the handler uses steps in a way that a replay could not follow, such as one
	// name twice in a scope.
	FailureInvalidStep = rules.FailureInvalidStep
	// FailureStepTimeout: a step took longer than its [StepTimeout]. It may have taken effect.
	FailureStepTimeout = "step_timeout"
	// FailureInterrupted: the caller's context ended a step or wait. The step may have taken effect.
	FailureInterrupted = rules.FailureInterrupted
	// FailureNoAnswer: a [Question] has expired.
	FailureNoAnswer = "no_answer"
)

// Fail returns an error that fails the job, or the step of [Do] whose function returns it, without
// another attempt. The code is for programs: see [Failure] and [StepError]. err may be nil.
func Fail(code string, err error) error { return &codedError{code: code, cause: err, final: true} }

// Code gives an error a code for programs: see Failure. The job is tried again as
// after any other error, also inside Retry. The error may be nil.
func Code(code string, err error) error { return &codedError{code: code, cause: err} }

// errFinal matches each error of Fail with errors.Is.
var errFinal = errors.New("no further attempt")

// codedError is an error with a code for programs.
type codedError struct {
	code  string
	cause error
	// final: the job is not tried again.
	final bool
}

func (e *codedError) Error() string {
	if e.cause == nil {
		return e.code
	}
	return fmt.Sprintf("%s: %v", e.code, e.cause)
}

func (e *codedError) Unwrap() error { return e.cause }

func (e *codedError) Is(target error) bool { return e.final && target == errFinal }

// Retry is an error with which a handler says when its job is tried again: after
// this time, rather than when the job's policy says. The attempt has failed with
// err, which may be nil.
func Retry(after time.Duration, err error) error { return &retryError{after: after, cause: err} }

// Snooze is an error with which a handler puts its job off: it begins again from
// the top after this time, and the attempt has not failed. It is for a service that
// says when it has time again:
//
//	return Receipt{}, work.Snooze(time.Minute)
func Snooze(d time.Duration) error { return &retryError{after: d, snoozed: true} }

type retryError struct {
	after time.Duration
	cause error
	// snoozed: the attempt has not failed.
	snoozed bool
}

func (e *retryError) Error() string {
	if e.cause == nil {
		return fmt.Sprintf("to be tried again after %v", e.after)
	}
	return e.cause.Error()
}

func snoozed(err error) bool {
	var chosen *retryError
	return errors.As(err, &chosen) && chosen.snoozed
}

func (e *retryError) Unwrap() error { return e.cause }

// failureOf describes an error of a handler. final tells that the handler wants
// no further attempt.
func failureOf(err error) (failure registry.RunFailure, final bool) {
	var coded *codedError
	if !errors.As(err, &coded) {
		failure = registry.RunFailure{Code: FailureHandler, Message: truncate(err.Error())}
		if step, ok := errors.AsType[*StepError](err); ok {
			failure.Code = truncate(cmp.Or(step.Code, FailureHandler))
		}
		return failure, false
	}
	failure.Code = truncate(cmp.Or(coded.code, FailureHandler))
	if coded.cause != nil {
		failure.Message = truncate(coded.cause.Error())
	}
	return failure, errors.Is(err, errFinal)
}

func panicError(panicked any) error {
	return &codedError{code: FailurePanic, cause: fmt.Errorf("%v\n\n%s", panicked, debug.Stack())}
}

// retryOf says when a job is tried again after an error of its handler.
func retryOf(err error, failure *registry.RunFailure) *registry.Retry {
	retry := &registry.Retry{Failure: failure}
	var chosen *retryError
	if errors.As(err, &chosen) {
		// Without a time the policy's backoff would count.
		retry.NotBefore = delay(max(time.Millisecond, chosen.after))
	}
	return retry
}

// longestDelay is the longest duration that the registry counts.
const longestDelay = registry.MaxDelayMs * time.Millisecond

// milliseconds rounds up, and cuts to the longest delay of the registry.
func milliseconds(d time.Duration) uint64 {
	d = min(max(0, d), longestDelay)
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}

// delay returns the moment after this time. A delay that is too long for the registry becomes
// a time on the cluster's clock, which the clock of this machine is close enough to.
func delay(d time.Duration) registry.Moment {
	if d > longestDelay {
		return registry.Moment{AtMs: uint64(time.Now().Add(d).UnixMilli())}
	}
	return registry.Moment{AfterMs: milliseconds(d)}
}

// noTimeLeft is the limit, in milliseconds, for a job whose deadline has passed already.
const noTimeLeft = 1

// limit converts a time limit to milliseconds. 0 is no limit. A limit that is too long for the
// registry becomes 0 too.
func limit(d time.Duration) uint64 {
	switch {
	case d < 0:
		return noTimeLeft
	case d > longestDelay:
		return 0
	}
	return milliseconds(d)
}

// neverStored tells that the registry refused a value which it will never take.
func neverStored(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeInvalidArgument, registry.CodeTooLarge, registry.CodePayloadRejected:
		return true
	}
	return false
}

// success is the output for the value of a handler.
func success(value any) registry.ProcessAwaitOutput {
	text, ok := value.(registry.JSON)
	if !ok || text == nil {
		var err error
		if text, err = journal.Marshal(value); err != nil {
			return failed(FailureOutput, fmt.Sprintf("the handler's value has no JSON form: %v", err))
		}
	}
	return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: text}
}

func failed(code, message string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: code, Message: truncate(message)}
}

func cancelled(reason string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: truncate(reason)}
}

func abandoned(writer registry.AbandonWriter, owner *registry.LeaseOwnerIdentity) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{
		Writer: writer, Owner: owner, EpochMs: nowMs(),
	}}
}

// ownerOf returns who started the process, or nil.
func ownerOf(record registry.ProcessRecord) *registry.LeaseOwnerIdentity {
	if record.FirstStarted == nil {
		return nil
	}
	owner := record.FirstStarted.Owner
	return &owner
}

// nowMs is the wall clock, for evidence, which the cluster stores as sent. Spec 7.2.
func nowMs() uint64 { return uint64(time.Now().UnixMilli()) }

// truncate returns valid UTF-8 that is short enough for the registry.
func truncate(text string) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= registry.MaxStringBytes {
		return text
	}
	const mark = " …"
	return rules.CutText(text, registry.MaxStringBytes-len(mark)) + mark
}
