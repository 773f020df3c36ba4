package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

func (r *plainRun) question(ctx context.Context, name string, within time.Duration, prompt Prompt, answers answerCheck) future {
	ctx = unwatched(ctx)
	f := new(plainFuture)
	stored, invalid := prompt.encode()
	var loss error
	if invalid == nil {
		loss = checkLoss("payload", prompt.Payload)
	}
	// current is the latest round that has been opened.
	var current round
	open := func(ctx context.Context, c *call, previous round) (next round, err error) {
		next = round{path: f.path, n: previous.n + 1}
		start, err := c.openRound(ctx, next, stored, answers)
		if err != nil {
			return next, err
		}
		next.number = start.Number()
		send := newStepCall(rules.SendStep(next.n), func(ctx context.Context) (int64, error) {
			r.Journal.Lock()
			now := timeOf(r.Journal.NowMs())
			r.Journal.Unlock()
			return next.send(ctx, r.attempt, previous, now, within, prompt.Send)
		}, nil)
		next.untilMs, err = typed[int64](c.namedStep(ctx, f.path, f.path.Child(send.name), send))
		if err == nil {
			current = next
		}
		return next, err
	}
	f.check = func(c *call) progress { return current.check(c) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		outcome, _, err := c.awaitAnswer(ctx, current, answers, open)
		return outcome, err
	}
	f.result = func(_ context.Context, c *call, outcome *journal.Entry) (any, error) {
		return c.takenValue(answers.typ, outcome)
	}
	f.verify = func(c *call, _ *journal.Entry) error { return c.checkPayload(f.path, stored.Payload) }
	return f.create(ctx, r, name, journal.KindQuestion, func(c *call) (err error) {
		if c.replay.Round(f.path, 1) == nil {
			invalid = cmp.Or(invalid, loss)
		}
		if err := cmp.Or(rules.ValidatePresent("send", prompt.Send), invalid); err != nil {
			return c.end(Fail(FailureInvalidStep, fmt.Errorf("question %q: %w", name, err)))
		}
		if err := r.checkSuspendable(); err != nil {
			return c.end(err)
		}
		c.replay.Settle(f.path) // a group that ends without the answer does not replay the later rounds
		_, err = open(ctx, c, round{})
		return err
	})
}

func (r round) check(c *call) progress {
	return progressOf(jobs.CheckQuestion(c.replay.Journal, r.path, r.number, uint64(max(0, r.untilMs)), c.run.Journal.NowMs()))
}

// awaitAnswer returns the first answer that decodes, or the expiry. open starts the next round.
func (c *call) awaitAnswer(ctx context.Context, r round, answers answerCheck, open func(context.Context, *call, round) (round, error)) (*journal.Entry, any, error) {
	for {
		var answer any
		p, err := c.awaitClosing(ctx, r)
		if err != nil {
			return nil, nil, err
		}
		if p.Offer == nil {
			p.Outcome.EndedMs = p.ReadyMs // a Select goes by the deadline, however late this is recorded
			return p.Outcome, nil, nil
		}
		if _, skipped := c.replay.Closing(r.number); !skipped {
			answer, err = c.decode(answers.typ, p.Offer.Answer())
			if err == nil {
				err = answers.check(&c.baseCall, r.path, p.Offer)
			}
			if err == nil {
				if !c.named && !c.replay.MovedPast(p.Offer) { // named calls check what they have recorded
					err = c.checkGenerated(answers.typ, fmt.Sprintf("the answer to question %q", r.path), p.Offer.Answer())
				}
				return p.Outcome, answer, err
			}
			err = c.skip(ctx, p.Offer, fmt.Errorf("cannot decode the answer to question %q into %T: %w", r.path, reflect.Zero(answers.typ).Interface(), err))
		}
		if err == nil {
			r, err = open(ctx, c, r)
		}
		if err == nil && c.probing {
			err = errPending
		}
		if err != nil {
			return nil, nil, err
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
		err = c.read(ctx, c.run.Journal.Reads+1)
		return r.check(c), err
	case journal.NeverStored(err):
		return p, nil // the log is full, for answers too
	}
	return p, c.workerError(err)
}

// openRound replays or records the entry that opens a round of a question.
func (c *call) openRound(ctx context.Context, r round, stored *journal.Prompt, answers answerCheck) (*journal.Entry, error) {
	if start := c.replay.Round(r.path, r.n); start != nil {
		return start, nil
	}
	if stored.Schema == nil {
		stored.Schema = valuecheck.SchemaOf(answers.typ)
	}
	if err := cmp.Or(stored.Check(), answers.checkType()); err != nil {
		return nil, c.end(Fail(FailureInvalidStep, fmt.Errorf("question %q: %w", r.path, err)))
	}
	if err := c.checkEnforced(stored); err != nil {
		return nil, err
	}
	start := jobs.NewRound(r.path, r.n, stored)
	return start, c.recordStart(ctx, start)
}
