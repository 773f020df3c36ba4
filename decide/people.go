package decide

import (
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.People = (*Registry)(nil)

// RevokePerson implements registry.People.
func (r *Registry) RevokePerson(ctx context.Context, person string, block bool) error {
	return r.write(ctx, rules.ValidatePerson(person), &fsm.RevokePerson{Person: person, Block: block})
}

// UnblockPerson implements registry.People.
func (r *Registry) UnblockPerson(ctx context.Context, person string) error {
	return r.write(ctx, rules.ValidatePerson(person), &fsm.UnblockPerson{Person: person})
}

// ListRevocations implements registry.People.
func (r *Registry) ListRevocations(ctx context.Context) (list []registry.Revocation, err error) {
	err = r.log.Read(ctx, func(v fsm.View) { list = v.Revocations() })
	return list, err
}

// rejectPerson rejects a call by a person. What it creates would either end with the person's stored
// token, within minutes, or survive the person's revocation.
func rejectPerson(ctx context.Context, action, advice string) error {
	caller := registry.OptionsFrom(ctx).Caller
	if !rules.IsPerson(caller) {
		return nil
	}
	return denied(caller, registry.Fields{}, "%s while signed in with an ID token: %s", action, advice)
}

// namingLog is a [Log] for development or tests that lets every caller answer under some full names.
type namingLog interface{ AnswerAs() []string }

func (r *Registry) answerAs() []string {
	if r.naming == nil {
		return nil
	}
	return r.naming.AnswerAs()
}
