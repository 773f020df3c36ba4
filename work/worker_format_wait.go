package work

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file is what a worker does while the cluster rejects its language: on a leader of 0.7.0, and
// until the storage format is raised. Such a cluster could pass a journal with turns to an old worker.

// formatPoll is how often the worker offers its language again.
const formatPoll = time.Second

// claimSupported makes a claim, or as much of it as the cluster supports.
func (w *Worker) claimSupported(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	rejectedAt := w.languageRejectedAt.Load()
	if rejectedAt == nil || time.Since(*rejectedAt) >= formatPoll {
		offer := request
		if rejectedAt != nil {
			offer.WaitMs = 0 // a long poll would delay the good news
		}
		claims, err := w.registry.ClaimNext(ctx, offer)
		if request.Language == "" || registry.CodeOf(err) != registry.CodeUnsupported {
			if rejectedAt != nil && err == nil && w.languageRejectedAt.Swap(nil) != nil {
				w.logger.Info("the cluster is upgraded; claiming plain jobs")
				w.reportSoon()
			}
			return claims, err
		}
		if !jobs.MakesNoCalls(ctx) && w.languageRejectedAt.Swap(new(time.Now())) == nil {
			w.logger.Error("cannot claim plain jobs until the cluster is upgraded: upgrade the nodes, then raise the storage format, "+
				"and only then replace the old workers. This worker will start by itself", "error", err)
			w.reportSoon()
		}
	}
	request.Language = ""
	if jobs.MakesNoCalls(ctx) {
		return w.registry.ClaimNext(ctx, request)
	}
	return w.claimWorkflows(ctx, request)
}

// claimWorkflows makes a short claim for the kinds that have only a workflow. A claim that hid a kind's
// plain handler would get the at-most-once jobs of that handler, and fail them for good.
func (w *Worker) claimWorkflows(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	request.Kinds = slices.DeleteFunc(slices.Clone(request.Kinds), func(kind string) bool { return w.handlers[kind] != nil })
	if len(request.Kinds) == 0 {
		retry.Sleep(ctx, formatPoll)
		return nil, nil
	}
	request.Workflows = slices.DeleteFunc(slices.Clone(request.Workflows), func(h registry.WorkflowHandler) bool { return h.AlsoPlain })
	request.HandlerVersions, request.WaitMs = nil, min(request.WaitMs, uint64(formatPoll.Milliseconds()))
	return w.registry.ClaimNext(ctx, request)
}
