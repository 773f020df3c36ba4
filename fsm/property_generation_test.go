package fsm_test

import (
	"context"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// continueCall mostly draws a process that has ended.
func (h *harness) continueCall(t *rapid.T, id string) *call {
	if h.position().Format < 2 {
		return h.completeCall(t, id)
	}
	if ended := h.ended(); len(ended) > 0 && !rarely(t, "any process") {
		id = pick(t, ended, "ended process")
	}
	how := registry.Continuation{Restart: sometimes(t, "restart"), IncludeOnce: !rarely(t, "not once"), Reason: "back"}
	return made(model.ContinueProcess{ProcessID: id, How: how, By: registry.Author{Unverified: true}}, func(ctx context.Context, r *decide.Registry) model.Answer {
		return recorded(r.ContinueProcess(ctx, id, how))
	})
}

// outdatedLife tells whether the record or the live lease that the leader saw is gone.
func outdatedLife(state *model.State, body *fsm.ContinueProcesses) bool {
	seen := body.Lives[0]
	p := state.Processes[seen.ProcessID]
	if p == nil {
		return seen.Revision != 0
	}
	return p.Revision != seen.Revision || body.Refusal != nil && body.Refusal.Code == registry.CodeBusy && (!p.Lease.Held || p.Lease.Over)
}
