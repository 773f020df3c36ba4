package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// ErrNoAnswer is returned by Ask when the time for an answer is over.
var ErrNoAnswer = errors.New("nobody has answered the question in time")

// ErrQuestionClosed is returned by Answer for a number that no open question has.
var ErrQuestionClosed = errors.New("the question is closed: it was answered, its time is over, or it was never asked")

// Ask puts a question to somebody outside, and waits for the answer as WaitFor
// waits for a signal. It calls send once with the number of the question, for
// example to mail a link that has it, and again only if that failed or its worker
// died. Whoever is asked calls Answer with that number. Signal answers no
// question.
//
// Each call asks a new question, and a number is never used again: somebody who
// answers twice does not answer the next one. After within, counted from the call
// of send, the question is closed. Errors: ErrWaiting, ErrNoAnswer.
func Ask[T any](ctx context.Context, run *Run, name string, within time.Duration, send func(ctx context.Context, number uint64) error) (T, error) {
	var value T
	if err := cmp.Or(present(ctx, "run", run), rules.ValidatePresent("send", send)); err != nil {
		return value, err
	}
	if name == "" {
		return value, Fail(FailureCannotWait, invalid("name", "name is empty: give the question a name"))
	}
	if err := run.mayPark(); err != nil {
		return value, err
	}
	number, err := Step(ctx, run, rules.QuestionStep+name, func(context.Context) (uint64, error) { return newNumber(), nil })
	if err != nil {
		return value, err
	}
	until, err := Step(ctx, run, fmt.Sprint(rules.AskedStep, number), func(ctx context.Context) (int64, error) {
		now, err := clusterClock(ctx, run.registry)
		if err != nil {
			return 0, err
		}
		return now.Add(within).UnixMilli(), send(ctx, number)
	})
	if err != nil {
		return value, err
	}
	answer, err := run.journal.answer(ctx, run, number, until)
	if err != nil {
		return value, err
	}
	if err := json.Unmarshal(answer, &value); err != nil {
		return value, fmt.Errorf("the answer to question %q is no %T: %w", name, value, err)
	}
	return value, nil
}

// maxNumber is the greatest integer that JavaScript reads exactly.
const maxNumber = 1<<53 - 1

// newNumber draws a number. Counting would use one again when a job was pruned and
// another one has its id.
func newNumber() uint64 { return 1 + rand.Uint64N(maxNumber) }

// closing makes the event that closes a question: a signal with a replay key made of its number.
// So there is one for each question, a parked job wakes up from it, and no WaitFor
// gets it.
func closing(number uint64, how closed) registry.ProcessEventAppendRequest {
	how.Once = newNumber()
	value, _ := json.Marshal(how)
	payload, _ := json.Marshal(named{"work.answer", value})
	return registry.ProcessEventAppendRequest{EventType: EventSignal, Payload: payload, Replay: &registry.Replay{Key: fmt.Sprint(rules.AnswerKey, number)}}
}

// closed is the value of the event that closes a question.
type closed struct {
	// Answer is missing if nobody answered in time.
	Answer registry.JSON `json:"answer,omitempty"`
	// Once makes two equal answers differ, so that the second one is refused.
	Once uint64 `json:"once"`
}

// answer returns the answer to a question, parks the job until it comes, or closes
// the question if it is later than until, in epoch milliseconds.
func (j *journal) answer(ctx context.Context, run *Run, number uint64, until int64) (registry.JSON, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if run.parked() {
		return nil, ErrWaiting
	}
	key := fmt.Sprint(rules.AnswerKey, number)
	if j.answers[key] == nil {
		if err := j.update(ctx, run); err != nil {
			return nil, err
		}
	}
	if j.answers[key] == nil {
		now, err := clusterClock(ctx, run.registry)
		if err != nil {
			return nil, err
		}
		if now.UnixMilli() < until {
			return nil, run.park(registry.Parking{EventTypes: []string{EventSignal}, AfterSequence: j.read, Until: registry.Moment{AtMs: uint64(until)}})
		}
		// An answer that comes at this moment is either first, and counts, or refused.
		_, err = run.lease.AppendEvent(ctx, closing(number, closed{}))
		if neverStored(err) {
			return nil, ErrNoAnswer // the log is full, also for answers
		}
		if err != nil && !errors.Is(err, registry.ErrReplayConflict) {
			return nil, err
		}
		if err := j.update(ctx, run); err != nil {
			return nil, err
		}
	}
	var how closed
	if err := json.Unmarshal(j.answers[key], &how); err != nil {
		return nil, err
	}
	if how.Answer == nil {
		return nil, ErrNoAnswer
	}
	return how.Answer, nil
}

// Answer answers a question of a job: see Ask. If it returns nil, the job goes on
// with this answer. After an OutcomeUnknown the answer may count already: a second
// call returns ErrQuestionClosed then. Errors: ErrQuestionClosed, NotFound, Terminal
// (the job has ended).
func Answer(ctx context.Context, r registry.Registry, id string, number uint64, value any) error {
	text, err := encode("value", value)
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return err
	}
	if err := checkRunning(ctx, r, id); err != nil {
		return err
	}
	question, err := lastEvent(ctx, r, id, EventStep, func(event registry.ProcessEvent) bool {
		var step named
		return json.Unmarshal(event.Payload, &step) == nil && strings.HasPrefix(step.Name, rules.QuestionStep) && string(step.Value) == fmt.Sprint(number)
	})
	if err != nil {
		return err
	}
	if question != nil {
		_, err = r.AppendEvent(ctx, id, closing(number, closed{Answer: text}), nil)
	}
	if question == nil || errors.Is(err, registry.ErrReplayConflict) {
		return fmt.Errorf("job `%s`, question %d: %w", id, number, ErrQuestionClosed)
	}
	return err
}
