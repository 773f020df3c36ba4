package jobapi

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file has what polls and heartbeats do only for workflows. Spec 17.1.

// declaredBy returns all kinds of a worker, and its workflows. An older format has only the plain
// kinds. If there are none, the caller must not pass that on, because the registry takes it for all kinds.
func declaredBy(worker *pb.JobWorker, format uint32) (kinds []string, workflows []registry.WorkflowHandler) {
	kinds = slices.Clip(worker.GetKinds())
	if format < rules.WorkflowFormat {
		return kinds, nil
	}
	for _, w := range worker.GetWorkflows() {
		alsoPlain := slices.Contains(worker.Kinds, w.GetKind())
		if !alsoPlain {
			kinds = append(kinds, w.GetKind())
		}
		workflows = append(workflows, registry.WorkflowHandler{Kind: w.GetKind(), Language: w.GetLanguage(), Version: w.GetVersion(), AlsoPlain: alsoPlain})
	}
	return kinds, workflows
}

// formatFor returns the storage format. It rules out that a node ignores the worker's workflows only
// because it is lagging.
func (s *Service) formatFor(ctx context.Context, worker *pb.JobWorker) (uint32, error) {
	format, err := s.format(ctx)
	if err == nil && format < rules.WorkflowFormat && len(worker.Workflows) > 0 {
		return s.format(registry.WithReadLevel(ctx, registry.Linearizable))
	}
	return format, err
}

// waitIdle keeps a worker that can get no jobs from polling in a busy loop.
func waitIdle(ctx context.Context, waitMs uint64) {
	select {
	case <-time.After(time.Duration(waitMs) * time.Millisecond):
	case <-ctx.Done():
	}
}

// awaitsContinued reports whether a continue began the job's generation, and none of its count events
// has recorded that yet.
func awaitsContinued(job *registry.ProcessRecord, count uint64, event func(sequence uint64) *registry.ProcessEvent) bool {
	if len(job.PastLives) == 0 {
		return false
	}
	previous := job.PastLives[len(job.PastLives)-1]
	if previous.AsNew {
		return false
	}
	// A restart begins an epoch. So does a continue from a call, which is a restart unless it keeps an entry.
	continued := previous.Epoch != job.Life
	for sequence := uint64(1); !continued && sequence <= min(count, previous.KeptEvents); sequence++ {
		continued = event(sequence).EventType == rules.EventStep
	}
	for sequence := previous.KeptEvents + 1; continued && sequence <= count; sequence++ {
		if entry := journal.Parse(event(sequence)); entry != nil && entry.Kind == journal.KindContinued {
			return false
		}
	}
	return continued
}
