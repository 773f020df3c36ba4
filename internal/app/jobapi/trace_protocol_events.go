package jobapi

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file converts the events of a trace, and adds them to the writes of a request. Spec 9.11.

// eventTypes is indexed by [pb.JobTraceEventType].
var eventTypes = [...]journal.EventType{
	pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_CALLED:   journal.Called,
	pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_RECEIVED: journal.Received,
	pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_GAVE_UP:  journal.GaveUp,
	pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_WAIVED:   journal.Waived,
	pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_CANCELED: journal.Canceled,
	pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_RETRIED:  journal.Retried,
}

func checkTrace(trace []*pb.JobTraceEvent) error {
	if len(trace) > rules.MaxTraceEvents {
		return invalid("trace", "an attempt can send %d events at a time", rules.MaxTraceEvents)
	}
	for i, m := range trace {
		pathless := m.Type == pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_CANCELED || m.Type == pb.JobTraceEventType_JOB_TRACE_EVENT_TYPE_RETRIED
		switch {
		case m.Type <= 0 || int(m.Type) >= len(eventTypes):
			return errorAt("trace", i, invalid("type", "the event has no known type"))
		case pathless != (m.Path == ""):
			return errorAt("trace", i, invalid("path", "canceled and retried have no path, and all other events have one"))
		case max(len(m.Path), len(m.Step)) > maxTracedPathBytes:
			return errorAt("trace", i, invalid("path", "a path has at most %d bytes", journal.MaxPathBytes))
		}
	}
	return nil
}

// withTrace returns the writes with the request's trace, unless that is stored or has to wait for
// another entry.
func (d *advance) withTrace(writes []journal.Write) (_ []journal.Write, attached bool) {
	var carrier *journal.Entry
	if len(writes) > 0 && writes[0].Entry.Carries() {
		carrier = writes[0].Entry
	}
	if d.traceStored || len(d.in.Trace) == 0 || len(writes) == 0 && !d.in.StoreTrace {
		return writes, false
	}
	events := make([]journal.Event, len(d.in.Trace))
	for i, m := range d.in.Trace {
		events[i] = journal.Event{
			Type: eventTypes[m.Type], Step: journal.Path(m.Step), Path: journal.Path(m.Path), AtMs: min(m.AtMs, registry.MaxDelayMs),
			Overlapped: m.Overlapped, Foreign: m.Foreign, Deadline: m.Deadline,
		}
	}
	return append(journal.Attach(events, carrier, d.lease.FencingToken), writes...), true
}

// traceOf returns an entry's part of the trace.
func traceOf(job *registry.ProcessRecord, e *journal.Entry, whole func() (*journal.Journal, error)) (trace []*pb.JobTraceEvent, err error) {
	if e == nil {
		return nil, nil
	}
	events := e.Events(journal.LastContinue(job), func() (j *journal.Journal) {
		j, err = whole()
		return j
	})
	for _, event := range events {
		if event.Type == journal.Left { // only a Go call outlasts its cancellation
			continue
		}
		trace = append(trace, &pb.JobTraceEvent{
			Type: pb.JobTraceEventType(slices.Index(eventTypes[:], event.Type)), Step: string(event.Step), Path: string(event.Path), AtMs: event.AtMs,
			Overlapped: event.Overlapped, Foreign: event.Foreign, Deadline: event.Deadline,
		})
	}
	return trace, err
}
