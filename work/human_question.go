package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// ErrNoAnswer matches the error of a [Question] whose deadline has passed.
var ErrNoAnswer = jobs.ErrNoAnswer

// ErrQuestionClosed is returned by [Answer] when no open question has the number: it was already
// answered, has expired, or was never asked.
var ErrQuestionClosed = jobs.ErrQuestionClosed

// Question asks a person or another system for an answer, within a time. It calls send with the number
// of the question, for example to mail a link that contains it. The recipient calls [Answer] with that
// number. A number is never used again, so a second click cannot answer the next question.
//
// send runs as a step inside the question's name, and is retried by the job's policy. After within,
// counted from that call, the question expires: [Future.Await] returns a [*StepError] that matches
// [ErrNoAnswer]. If an answer does not decode into T, send is called again with a new number, and the
// deadline stays.
//
// Null does not decode into a bool or a number, and nor does an answer that omits a field, unless that is a
// pointer or has omitempty or omitzero.
//
// The question is also listed by [Questions] and in the console. [QuestionWith] gives it a title and a payload.
//
// The call does not wait for send, which runs when the caller next waits. The question is closed when ctx is done.
func Question[T any](ctx context.Context, run *Run, name string, within time.Duration, send func(ctx context.Context, number uint64) error) *Future[T] {
	return question[T](ctx, run, name, within, Prompt{Send: send}, answerCheck{typ: reflect.TypeFor[T]()})
}

// QuestionWith is [Question] with what a person needs to decide in the console's inbox:
//
//	approved, err := work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, work.Prompt{
//		Title:   "Refund order " + refund.Order + "?",
//		Payload: map[string]any{"cents": refund.Cents},
//	}).Await(ctx)
//
// In any job, it asks again after an answer that omits a field which its schema requires.
func QuestionWith[T any](ctx context.Context, run *Run, name string, within time.Duration, prompt Prompt) *Future[T] {
	if prompt.Send == nil {
		prompt.Send = func(context.Context, uint64) error { return nil }
	}
	return question[T](ctx, run, name, within, prompt, answerCheck{typ: reflect.TypeFor[T](), schema: prompt.Schema})
}

func question[T any](ctx context.Context, run *Run, name string, within time.Duration, prompt Prompt, answers answerCheck) *Future[T] {
	return newFuture[T](ctx, run, func(h *workflowHost) future { return h.question(ctx, name, within, prompt, answers) })
}

// Answer replies to the [Question] with the given number. If it returns nil, this value is the
// question's answer. After an OutcomeUnknown error the answer may have been stored, in which case a second
// call returns [ErrQuestionClosed].
//
// Errors: [ErrQuestionClosed], [registry.ErrNotFound], [registry.ErrTerminal] if the job has finished,
// [registry.ErrPayloadRejected] if the value does not match the schema of a validated [Prompt], and
// [registry.ErrPermissionDenied] if the caller is not one of its approvers. For a finished job,
// [registry.RoleApprover] gets [ErrQuestionClosed].
func Answer(ctx context.Context, r registry.Registry, id string, number uint64, value any) error {
	text, err := encodeWhole("value", value)
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return err
	}
	open := true
	switch err = checkRunning(ctx, r, id); {
	case err == nil:
		open, err = mayBeOpen(ctx, r, id, number)
	case errors.Is(err, registry.ErrPermissionDenied): // an approver cannot read the job, so the leader checks for it
		err = nil
	}
	if err != nil {
		return err
	}
	if open {
		err = appendEntry(ctx, r, id, journal.Closing(number, text, jobs.NewQuestionNumber()))
	}
	if !open || errors.Is(err, registry.ErrReplayConflict) {
		return fmt.Errorf("job `%s`, question %d: %w", id, number, ErrQuestionClosed)
	}
	return err
}

// Questions yields the open questions that match a filter, oldest first. Pass the ProcessID and Number of one
// to [Answer].
func Questions(ctx context.Context, r registry.Questions, filter registry.QuestionFilter) iter.Seq2[registry.OpenQuestion, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.OpenQuestion], error) {
		if err := present(ctx, "registry", r); err != nil {
			return registry.Page[registry.OpenQuestion]{}, err
		}
		return r.ListQuestions(ctx, filter, page)
	})
}

// Prompt describes a question of [QuestionWith]. All fields are optional.
type Prompt struct {
	// Title is one line of at most 1 KiB.
	Title string
	// Payload is what the question is about. It is stored as JSON of at most 256 KiB. Compute it from the job's
	// input and the results of steps: a replay that passes another one fails the attempt with
	// [FailureStepChanged], because the answer is not about that.
	Payload any
	// Schema is the JSON Schema of the answer, from which the console draws a form. By default it is derived
	// from the answer's type.
	Schema registry.JSON
	// Validate makes the cluster reject an answer that does not match the schema.
	Validate bool
	// Send is as for [Question].
	Send func(ctx context.Context, number uint64) error
	// Approvers, unless nil, has the full names of the 1 to 32 people, groups or credentials that may
	// answer, such as "oidc/corp/ann", "group/corp/finance" or "token/finance". It needs TLS,
	// `holdfast dev --answer-as` or worktest.AnswerAs.
	Approvers []string
}

// mayBeOpen reports whether a job has asked a question, and has not given it up since.
func mayBeOpen(ctx context.Context, r registry.Registry, id string, number uint64) (open bool, err error) {
	var asked rules.Round
	_, err = lastEvent(ctx, r, id, EventStep, func(event registry.ProcessEvent) bool {
		entry := journal.Parse(&event)
		if entry == nil || !entry.Asks(number) {
			open = open && !asked.EndedBy(&event)
			return false
		}
		asked, _ = rules.RoundOf(&event)
		open = true
		return true
	})
	return open, err
}
