package decide

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Questions = (*Registry)(nil)

// ListQuestions implements registry.Questions.
func (r *Registry) ListQuestions(ctx context.Context, filter registry.QuestionFilter, page registry.PageRequest) (none registry.Page[registry.OpenQuestion], err error) {
	err = cmp.Or(rules.ValidateFilter(registry.ProcessListFilter{Kind: filter.Kind, Labels: filter.Labels}), rules.ValidateString("filter.process_id", filter.ProcessID))
	if err != nil {
		return none, err
	}
	caller := registry.OptionsFrom(ctx).Caller
	if caller != nil && caller.Role == registry.RoleSession && filter.ProcessID == "" {
		return none, denied(caller, registry.Fields{Field: "filter.process_id"}, "list the questions of all jobs: name one job")
	}
	return readPage(ctx, r, filter.ProcessID, page, func(v fsm.View) (registry.Page[registry.OpenQuestion], error) {
		return v.ListQuestions(filter, page, caller.MayUse)
	})
}

// decideQuestion checks an append that opens or answers a question, and records who answers. It applies to
// any append, so that it also binds the clients that know nothing of it. Spec 16.1 and 16.2.
func (r *Registry) decideQuestion(ctx context.Context, records Records, body *fsm.AppendEvent) error {
	if body.Replay == nil || body.Refusal != nil {
		return nil
	}
	if batch, ok := records.(*batchRecords); ok {
		records = batch.Records
	}
	machine, ok := records.(*fsm.Machine)
	if !ok {
		return nil
	}
	event := &registry.ProcessEvent{ProcessID: body.ProcessID, EventType: body.EventType, ReplayKey: body.Replay.Key, Payload: body.Payload}
	if prompt := journal.PromptOf(event); prompt.Validated {
		return r.checkAnswerable(ctx, machine, &prompt)
	}
	if _, closes := rules.ClosedNumber(event.ReplayKey); !closes {
		return nil
	}
	closing := journal.Parse(event)
	if closing == nil || closing.Kind != journal.KindClosing || closing.Answer() == nil {
		return nil
	}
	var question registry.OpenQuestion
	machine.Read(func(v fsm.View) {
		if v.Position().Format >= rules.VersionFormat {
			body.By = new(authorOf(ctx))
		}
		// The state machine rejects another caller, who must not learn of the schema.
		if v.MayUse(registry.OptionsFrom(ctx).Caller, body.ProcessID) {
			question = v.Question(body.ProcessID, closing.Question)
		}
	})
	return r.checkAnswer(ctx, &question, closing.Answer())
}

// checkAnswerable rejects a validated question that would get no answer, or whose answer the next leader might
// not validate.
func (r *Registry) checkAnswerable(ctx context.Context, machine *fsm.Machine, prompt *journal.Prompt) error {
	var format uint32
	machine.Read(func(v fsm.View) { format = v.Position().Format })
	if format < rules.VersionFormat {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "a validated question needs storage format %d: upgrade all nodes", rules.VersionFormat)
	}
	_, err := r.schemas.get(prompt.Schema, r.newWork(ctx))
	if err == nil || registry.CodeOf(err) == registry.CodeOverloaded {
		return err
	}
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: journal.FieldSchema}, "answers cannot be validated with the schema of the question: %s", rules.CutText(err.Error(), maxDetailBytes))
}

func (r *Registry) checkAnswer(ctx context.Context, question *registry.OpenQuestion, answer registry.JSON) error {
	if !question.Validated {
		return nil
	}
	err := r.schemas.check(question.Schema, answer, r.newWork(ctx))
	if _, isRegistryError := errors.AsType[*registry.Error](err); err == nil || isRegistryError {
		return err
	}
	// The validator calls what it checks a payload, which is something else in a question.
	detail := err.Error()
	if rest, ok := strings.CutPrefix(detail, "payload"); ok {
		detail = "answer" + rest
	}
	fields := registry.Fields{ProcessID: question.ProcessID, EventType: rules.EventSignal, Detail: rules.CutText(detail, maxDetailBytes)}
	return registry.Errorf(registry.CodePayloadRejected, fields, "the answer does not match the schema of question %q, which stays open: %s", question.Name, fields.Detail)
}
