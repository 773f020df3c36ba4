package work

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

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
	// Validate makes the cluster reject an answer that does not match the schema. It needs storage format 4.
	Validate bool
	// Send is as for [Question].
	Send func(ctx context.Context, number uint64) error
}

func (p *Prompt) encode() (stored *journal.Prompt, err error) {
	stored = &journal.Prompt{Title: p.Title, Schema: p.Schema, Validated: p.Validate}
	if p.Payload != nil {
		stored.Payload, err = encode("payload", p.Payload)
	}
	return stored, err
}

// firstRound replays or records the entry that opens a question.
func (c *call) firstRound(ctx context.Context, path journal.Path, stored *journal.Prompt, answer reflect.Type) (*journal.Entry, error) {
	if start := c.replay.Round(path, 1); start != nil {
		return start, c.checkPayload(start, stored.Payload)
	}
	if stored.Schema == nil {
		stored.Schema = schemaOf(answer)
	}
	if err := stored.Check(); err != nil {
		return nil, c.end(Fail(FailureInvalidStep, fmt.Errorf("question %q: %w", path, err)))
	}
	if stored.Validated {
		if err := c.checkValidates(ctx); err != nil {
			return nil, err
		}
	}
	start := jobs.NewRound(path, 1)
	start.Prompt = stored
	return start, c.recordStart(ctx, start)
}

func (c *call) checkPayload(start *journal.Entry, payload registry.JSON) error {
	if payload == nil || start.Prompt == nil || start.Prompt.Payload == nil || registry.EqualJSON(start.Prompt.Payload, payload) {
		return nil
	}
	return c.end(Code(FailureStepChanged, fmt.Errorf("question %q was asked with another payload, so its answer does not apply: "+
		"compute the payload from the job's input and the results of steps, or give the question another name", start.Path)))
}

// checkValidates fails if the leader is too old to validate answers. It would accept the question all the same.
func (c *call) checkValidates(ctx context.Context) error {
	err := error(registry.ErrUnsupported)
	if questions, ok := c.run.registry.(registry.Questions); ok {
		c.run.journal.unlocked(func() {
			err = retryWhileTrusted(c.run.whileLeased(ctx), c.run.lease, func(ctx context.Context) error {
				_, err := questions.ListQuestions(ctx, registry.QuestionFilter{ProcessID: c.run.ID()}, registry.PageRequest{Size: 1})
				return err
			})
		})
	}
	if errors.Is(err, registry.ErrUnsupported) {
		return c.end(Code(FailureUnsupported, errors.New("a validated question needs storage format 4: upgrade all nodes")))
	}
	return c.workerError(err)
}
