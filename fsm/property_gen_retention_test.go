package fsm_test

import (
	"context"
	"maps"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// retentionRules have short times: not much passes in a run.
var retentionRules = []registry.RetentionRule{
	{CompletedMs: 1000, FailedMs: 1000}, {CompletedMs: 1}, {Kind: "mail", CompletedMs: 1, FailedMs: 5000}, {Kind: "mail"}, {FailedMs: 1},
}

// pruneChosenCall draws a prune of what a filter selects. Without any it writes nothing.
func (h *harness) pruneChosenCall(t *rapid.T, id string) *call {
	filter := pick(t, []registry.ProcessListFilter{{}, {IDPrefix: id}, {Status: registry.StatusCompleted}}, "pruned")
	if h.position().Format < 2 {
		return h.pruneCall(t, id)
	}
	return made(model.PruneProcesses{}, func(ctx context.Context, r *decide.Registry) model.Answer {
		report, err := r.PruneProcesses(ctx, 1<<63, filter)
		return answerOf(err, func(a *model.Answer) { a.Pruned = &report })
	})
}

// retentionCall changes the rules, or deletes by them. It names all that has ended, since
// apply has to find out by itself what may go.
func (h *harness) retentionCall(t *rapid.T, id string) *call {
	switch {
	case h.position().Format < 2:
		return h.pruneCall(t, id)
	case sometimes(t, "set"):
		rule := pick(t, retentionRules, "rule")
		if h.position().Format >= 6 {
			rule.WhenFullAfterMs = pick(t, []*uint64{new(uint64(1)), new(uint64(500)), new(uint64(0)), nil}, "when full")
		}
		return made(model.SetRetention{Rule: rule}, func(ctx context.Context, r *decide.Registry) model.Answer {
			return h.proposed(ctx, &fsm.SetRetention{Rule: rule})
		})
	case rarely(t, "remove"):
		return made(model.RemoveRetention{}, func(ctx context.Context, r *decide.Registry) model.Answer {
			return h.proposed(ctx, &fsm.RemoveRetention{})
		})
	}
	// A deletion that makes room waits for the archive, so the model must know of that.
	full := h.position().Format >= 6 && rapid.Bool().Draw(t, "full") && !h.hidesArchive
	body := &fsm.PruneProcesses{Outlived: true, WhenFull: full}
	for _, id := range h.ended() {
		body.Processes = append(body.Processes, fsm.Prunable{ProcessID: id, Revision: h.model.Processes[id].Revision})
	}
	return made(model.PruneProcesses{}, func(ctx context.Context, _ *decide.Registry) model.Answer { return h.proposed(ctx, body) })
}

// proposed is the answer to a command that no call makes with these arguments.
func (h *harness) proposed(ctx context.Context, body fsm.Body) model.Answer {
	return pruned(h.log.Propose(ctx, func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: body}, nil }))
}

// commandCall is a call of the leader's own, for which the registry has no method.
func (h *harness) commandCall(op model.Op, body fsm.Body) *call {
	return made(op, func(ctx context.Context, _ *decide.Registry) model.Answer { return h.proposed(ctx, body) })
}

// pruned is the answer to a command that reports at most what it has deleted.
func pruned(result fsm.Result, err error) model.Answer {
	if result.Refusal != nil {
		err = result.Refusal
	}
	return answerOf(err, func(a *model.Answer) {
		if result.Pruned != nil {
			a.Pruned = &registry.ProcessPruneReport{PrunedProcesses: result.Pruned.Processes, PrunedEvents: result.Pruned.Events, SparedJobs: result.Pruned.Spared}
		}
	})
}

// checkRetention holds what the leader would delete against the model.
func (h *harness) checkRetention(t *rapid.T) {
	found := map[string]bool{}
	h.log.machine.Read(func(v fsm.View) {
		for pass := (fsm.RetentionPass{NowMs: v.Position().ClockMs}); !pass.Done; {
			for _, p := range pass.Next(v) {
				found[p.ProcessID] = true
			}
		}
	})
	// A pass also finds the processes that only the ones it has found retain.
	rest := h.model.Fork()
	for range h.ids {
		maps.DeleteFunc(rest.Processes, func(_ string, p *model.Process) bool { return rest.Outlived(p) })
	}
	for _, id := range h.ended() {
		if outlived := rest.Processes[id] == nil; outlived != found[id] {
			t.Fatalf("%s can be deleted: %v, the model says %v", id, found[id], outlived)
		}
		delete(found, id)
	}
	if len(found) > 0 {
		t.Fatalf("%v can be deleted and have not ended", found)
	}
}
