package fsm_test

import (
	"context"
	"slices"
	"strings"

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
	// The model lacks the leader's checks of a journal, and of a child that its parent has replaced.
	if slices.Contains(readerIDs, id) || strings.HasPrefix(id, chatPrefix) || strings.HasPrefix(id, "grandchild") {
		return h.completeCall(t, id)
	}
	return continueCall(id, registry.Continuation{Restart: sometimes(t, "restart"), IncludeOnce: !rarely(t, "not once"), Reason: "back"})
}

func continueCall(id string, how registry.Continuation) *call {
	return made(model.ContinueProcess{ProcessID: id, How: how, By: registry.Author{Unverified: true}}, func(ctx context.Context, r *decide.Registry) model.Answer {
		return recorded(unserialized(r).ContinueProcess(ctx, id, how))
	})
}

// unserialized returns another registry on the same log. One registry would not decide a continue while
// another waits for the same entry, and the state machine's own checks would go untested.
func unserialized(r *decide.Registry) (other *decide.Registry) {
	decide.Through(r, func(log decide.Log) decide.Log {
		other = decide.NewRegistry(log, registry.TierDurable, new(countingEntropy))
		return log
	})
	return other
}

// outdatedLife reports whether the record has changed since the leader saw it, or whether it has
// become or stopped being busy, a duplicate or a stale failure job.
func outdatedLife(state *model.State, body *fsm.ContinueProcesses) bool {
	seen := body.Lives[0]
	p := state.Processes[seen.ProcessID]
	if p == nil {
		return seen.Revision != 0
	}
	busy := state.IsBusy(p) || state.AwaitsHandler(p)
	if body.Refusal == nil {
		return p.Revision != seen.Revision || busy || state.IsDuplicate(p) || state.IsStaleHandler(p)
	}
	return p.Revision != seen.Revision || body.Refusal.Code == registry.CodeBusy && !busy ||
		body.Refusal.Code == registry.CodeAlreadyExists && !state.IsDuplicate(p)
}
