package cluster

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// entryTimes records when a log entry was proposed, committed and applied.
type entryTimes struct {
	index                        uint64
	proposed, committed, applied time.Time
}

// traceProposal starts the span of a write, which lasts from its decision to its response. It is a
// no-op unless tracing is enabled.
func (n *Node) traceProposal(ctx context.Context) (context.Context, func(error)) {
	if n.config.Tracer == nil {
		return ctx, func(error) {}
	}
	ctx, span := n.config.Tracer.Start(ctx, "propose")
	return ctx, func(err error) {
		// A rejection, such as NotFound, is a proper result of a write.
		if code := registry.CodeOf(err); retry.Transient(err) || code == registry.CodeInternal {
			span.SetAttributes(semconv.ErrorTypeKey.String(code.String()))
			span.SetStatus(codes.Error, code.String())
		}
		span.End()
	}
}

// traceEntry adds the spans of the log entry that contains the write. Other writes may share the
// entry.
func (n *Node) traceEntry(ctx context.Context, t *entryTimes) {
	if t == nil {
		return
	}
	index := trace.WithAttributes(attribute.Int64("holdfast.log.index", int64(t.index)))
	_, commit := n.config.Tracer.Start(ctx, "commit", trace.WithTimestamp(t.proposed), index)
	commit.End(trace.WithTimestamp(t.committed))
	_, apply := n.config.Tracer.Start(ctx, "apply", trace.WithTimestamp(t.committed), index)
	apply.End(trace.WithTimestamp(t.applied))
}

// timesOf returns the timings of the entry that the proposer has just waited for, or nil if tracing
// is disabled.
func (r *replica) timesOf(index uint64, proposed time.Time) *entryTimes {
	last := r.last.Load()
	if last == nil || last.index != index {
		return nil
	}
	last.proposed = proposed
	return last
}
