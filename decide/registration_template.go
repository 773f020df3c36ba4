package decide

import (
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// template is the last registration of a call that was validated in full. What a later one shares with
// it is not validated, compiled or encoded for its hash again. The zero value resembles no registration.
type template struct {
	// given is the caller's registration, and complete has the defaults too.
	given, complete registry.ProcessRegistration
	declared        []registry.ProcessEventType
	// hash is nil until it is needed.
	hash func(id string, input registry.ProcessInput) ([32]byte, error)
}

// prepare builds the command for a valid registration that is similar to t, which may be nil. For any
// other it returns nil, so that all errors come from the full validation.
func (t *template) prepare(ctx context.Context, given *registry.ProcessRegistration) *fsm.RegisterProcess {
	// A missing kind is derived from the input.
	if t == nil || given.Identity.Kind == "" || !rules.Similar(&t.given, given) {
		return nil
	}
	body := &fsm.RegisterProcess{Registration: *given}
	r := &body.Registration
	r.EventTypes = t.complete.EventTypes
	if !rules.ValidVariation(r) || checkSerialKey(ctx, r) != nil {
		return nil
	}
	if t.hash == nil {
		t.hash = t.complete.Hasher()
	}
	hash, err := t.hash(r.ID, r.Input)
	if err != nil {
		return nil
	}
	r.EventTypes, body.Hash = t.declared, hash
	return body
}
