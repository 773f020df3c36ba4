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

// ErrNoAnswer matches the error of a [Question] or [Ask] whose deadline has passed.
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
// In a strict job, null does not decode into a bool or a number, and nor does an answer that omits a field,
// unless that is a pointer or has omitempty or omitzero. Any other job gets the zero value, and a warning.
//
// The question is also listed by [Questions] and in the console. [QuestionWith] gives it a title and a payload.
func Question[T any](ctx context.Context, run *Run, name string, within time.Duration, send func(ctx context.Context, number uint64) error) *Future[T] {
	return question[T](ctx, run, name, within, Prompt{Send: send}, answerCheck{typ: reflect.TypeFor[T](), lenient: true})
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
	ctx = unwatched(ctx)
	f := new(Future[T])
	stored, invalid := prompt.encode()
	// current is the latest round that has been opened.
	var current round
	open := func(ctx context.Context, c *call, previous round) (next round, err error) {
		next = round{path: f.path, n: previous.n + 1}
		start, err := c.openRound(ctx, next, stored, answers)
		if err != nil {
			return next, err
		}
		next.number = start.Number()
		next.untilMs, err = namedStep(ctx, c, f.path, f.path.Child(rules.SendStep(next.n)), func(ctx context.Context) (int64, error) {
			run.journal.mu.Lock()
			now := timeOf(run.journal.nowMs())
			run.journal.mu.Unlock()
			return next.send(ctx, run, previous, now, within, prompt.Send)
		}, nil)
		if err == nil {
			current = next
		}
		return next, err
	}
	f.check = func(c *call) progress { return current.check(c) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		outcome, _, err := awaitAnswer[T](ctx, c, current, answers, open)
		return outcome, err
	}
	f.result = takenValue[T]
	f.verify = func(c *call, _ *journal.Entry) error { return c.checkPayload(f.path, stored.Payload) }
	return f.create(ctx, run, name, journal.KindQuestion, func(c *call) (err error) {
		if err := cmp.Or(rules.ValidatePresent("send", prompt.Send), invalid); err != nil {
			return c.end(Fail(FailureInvalidStep, fmt.Errorf("question %q: %w", name, err)))
		}
		if err := run.checkSuspendable(); err != nil {
			return c.end(err)
		}
		c.replay.Settle(f.path) // a group that ends without the answer does not replay the later rounds
		_, err = open(ctx, c, round{})
		return err
	})
}

// round is one sending of a question. There is another after each answer that does not decode.
type round struct {
	path      journal.Path
	n, number uint64
	untilMs   int64
}

func (r round) check(c *call) progress {
	return progressOf(jobs.CheckQuestion(c.replay.Journal, r.path, r.number, uint64(max(0, r.untilMs)), c.run.journal.nowMs()))
}

// send sends the round unless its time is over, and returns its deadline.
func (r round) send(ctx context.Context, run *Run, previous round, now time.Time, within time.Duration, send func(context.Context, uint64) error) (int64, error) {
	if !journal.KeepsDeadline(&run.process, r.n, previous.untilMs) {
		return now.Add(within).UnixMilli(), send(ctx, r.number)
	}
	if now.UnixMilli() >= previous.untilMs {
		return previous.untilMs, nil
	}
	return previous.untilMs, send(ctx, r.number)
}

// awaitAnswer returns the first answer that decodes, or the expiry. open starts the next round.
func awaitAnswer[T any](ctx context.Context, c *call, r round, answers answerCheck, open func(context.Context, *call, round) (round, error)) (*journal.Entry, T, error) {
	for {
		var answer, none T
		p, err := c.awaitClosing(ctx, r)
		if err != nil {
			return nil, none, err
		}
		if p.Offer == nil {
			p.Outcome.EndedMs = p.ReadyMs // a Select goes by the deadline, however late this is recorded
			return p.Outcome, none, nil
		}
		if _, skipped := c.replay.Closing(r.number); !skipped {
			err = c.decode(p.Offer.Answer(), &answer)
			if err == nil {
				err = answers.check(c, r.path, p.Offer)
			}
			if err == nil {
				return p.Outcome, answer, nil
			}
			err = c.skip(ctx, p.Offer, fmt.Errorf("cannot decode the answer to question %q into %T: %w", r.path, none, err))
		}
		if err == nil {
			r, err = open(ctx, c, r)
		}
		if err == nil && c.probing {
			err = errPending
		}
		if err != nil {
			return nil, none, err
		}
	}
}

// awaitClosing blocks until a round is answered, and closes it at its deadline.
func (c *call) awaitClosing(ctx context.Context, r round) (progress, error) {
	p, err := c.awaitReady(ctx, r.check)
	if err != nil || p.Closing == nil {
		return p, err
	}
	switch err = c.run.record(ctx, p.Closing); {
	case errors.Is(err, registry.ErrReplayConflict): // an answer came first
		err = c.read(ctx, c.run.journal.reads+1)
		return r.check(c), err
	case journal.NeverStored(err):
		return p, nil // the log is full, for answers too
	}
	return p, c.workerError(err)
}

// Answer replies to the [Question] with the given number. If it returns nil, this value is the
// question's answer. After an OutcomeUnknown error the answer may have been stored, in which case a second
// call returns [ErrQuestionClosed].
//
// Errors: [ErrQuestionClosed], [registry.ErrNotFound], [registry.ErrTerminal] if the job has finished, and
// [registry.ErrPayloadRejected] if the value does not match the schema of a validated [Prompt].
func Answer(ctx context.Context, r registry.Registry, id string, number uint64, value any) error {
	text, err := encode("value", value)
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return err
	}
	if err := checkRunning(ctx, r, id); err != nil {
		return err
	}
	open, err := mayBeOpen(ctx, r, id, number)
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
