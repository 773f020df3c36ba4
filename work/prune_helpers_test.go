package work_test

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// pruneEvenIfNeeded prunes as a cluster did below storage format 8. Its jobs may still lack their children.
func pruneEvenIfNeeded(t *testing.T, r *memory.Registry, filter registry.ProcessListFilter) {
	t.Helper()
	old := decide.Through(r.Registry, func(log decide.Log) decide.Log { return unsparingLog{log} })
	_, err := old.PruneProcesses(t.Context(), 1<<62, filter)
	check(t, err)
}

type unsparingLog struct{ decide.Log }

func (l unsparingLog) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	return l.Log.Propose(ctx, func(records decide.Records) (fsm.Command, error) {
		command, err := decision(records)
		if prune, ok := command.Body.(*fsm.PruneProcesses); ok {
			prune.Spares = false
		}
		return command, err
	})
}
