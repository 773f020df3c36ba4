package cluster

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
)

// entryTimes records when a log entry was proposed, committed and applied.
type entryTimes struct {
	index                        uint64
	proposed, committed, applied time.Time
}

// traceProposal starts the span of a write, which lasts from its decision to its response. It is a
// no-op unless tracing is enabled.
func (n *Node) traceProposal(ctx context.Context) (context.Context, func()) {
	if n.config.Tracer == nil {
		return ctx, func() {}
	}
	ctx, span := n.config.Tracer.Start(ctx, "propose")
	return ctx, func() { span.End() }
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
func (n *Node) timesOf(index uint64, proposed time.Time) *entryTimes {
	last := n.replica.last.Load()
	if last == nil || last.index != index {
		return nil
	}
	last.proposed = proposed
	return last
}
