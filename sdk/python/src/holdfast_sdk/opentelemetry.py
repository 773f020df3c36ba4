"""Traces jobs from their submitter through attempts and steps to their children.

It needs the extra `opentelemetry`.
"""

import functools
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace import SpanKind
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ._jobs.middleware import Operation
from ._worker.spans import current_workflow, next_id, original_time
from ._workflow.loop import outside
from ._workflow.workflow import position

__all__ = ["Tracing"]

_MAX_LABELS = 16
_MAX_LABEL_BYTES = 128

# Not the global propagator: every language reads this format, and baggage does not fit a label.
_propagator = TraceContextTextMapPropagator()


class Tracing:
    """The middleware for `Holdfast(middleware=[Tracing()])`.

    Spans have error codes but no error messages, which can quote inputs and results.
    """

    def __init__(self, tracer_provider: trace.TracerProvider | None = None) -> None:
        """The default is the global provider, which may be set later."""
        self._tracer = trace.get_tracer("holdfast_sdk", tracer_provider=tracer_provider)
        _adapt_spans()

    @contextmanager
    def __call__(self, operation: Operation) -> Iterator[None]:
        with trace.use_span(self._start(operation), end_on_exit=True) as span:
            if operation.type == "submit":
                _inject(operation.labels)
            yield
            if operation.job_id:  # only now, as a submission may be merged into another job
                span.set_attribute("messaging.message.id", operation.job_id)
            if operation.type != "submit":
                span.set_attribute("holdfast.outcome", operation.outcome)
            if code := "lease_lost" if operation.outcome == "lost" else operation.error_code:
                span.set_attribute("error.type", code)
                span.set_status(trace.StatusCode.ERROR, code)

    def _start(self, operation: Operation) -> trace.Span:
        attributes: dict[str, str | int] = {}
        if operation.attempt:
            attributes["holdfast.attempt"] = operation.attempt
        if operation.type == "step":
            attributes["holdfast.step"] = operation.step
            return self._tracer.start_span(f"step {operation.step}", attributes=attributes)
        is_run = operation.type == "run"
        attributes |= {
            "messaging.system": "holdfast",
            "messaging.destination.name": operation.kind,
            "messaging.operation.name": operation.type,
            "messaging.operation.type": "process" if is_run else "send",
        }
        # A job never joins the trace of its worker's startup. A submitter without a span may be
        # passing on a header that it has received.
        parent = None
        if is_run or not trace.get_current_span().get_span_context().is_valid:
            parent = _propagator.extract(operation.labels, Context())
        name, kind = (
            f"{operation.type} {operation.kind}",
            SpanKind.CONSUMER if is_run else SpanKind.PRODUCER,
        )
        return self._tracer.start_span(name, parent, kind, attributes)


@functools.cache
def _adapt_spans() -> None:
    """Gives a span of workflow code the same ID in each replay, and ends it only in a new turn.

    It patches the class, because a span processor can neither choose an ID nor stop an export.
    """
    try:
        from opentelemetry.sdk.trace import Span, Tracer
    except ImportError:  # the API alone records nothing
        return
    start, end, start_span = Span.start, Span.end, Tracer.start_span

    def start_in_attempt(
        tracer: Any, name: str, context: Context | None = None, *args: Any, **options: Any
    ) -> trace.Span:
        return start_span(tracer, name, _in_attempt(context), *args, **options)

    def start_stable(span: Any, start_time: int | None = None, *args: Any, **options: Any) -> None:
        if workflow := current_workflow():
            span_id = int(next_id(workflow, span.name)[:16], 16)
            drawn = span.get_span_context()
            span._context = trace.SpanContext(
                drawn.trace_id, span_id, False, drawn.trace_flags, drawn.trace_state
            )
            span._holdfast_workflow = workflow  # the garbage collector may end it outside a turn
            if workflow.replaying and start_time is None:
                start_time = int(original_time(workflow) * 1e9)
        with outside():
            start(span, start_time, *args, **options)

    def end_once(span: Any, *args: Any, **options: Any) -> None:
        workflow = getattr(span, "_holdfast_workflow", None)
        if workflow is None or not workflow.replaying:
            with outside():
                end(span, *args, **options)

    Span.start, Span.end = start_stable, end_once  # type: ignore[method-assign, assignment]
    Tracer.start_span = start_in_attempt  # type: ignore[method-assign, assignment]


def _in_attempt(context: Context | None) -> Context | None:
    """A workflow that was kept in memory still has the span of the attempt that started it."""
    where = position.get()
    if where is None or where.workflow.resumed_context is None:
        return context
    # Steps in several threads cannot enter the same context.
    first = where.workflow.first_context.copy().run(trace.get_current_span)
    if trace.get_current_span(context) is not first:
        return context
    current = where.workflow.resumed_context.copy().run(trace.get_current_span)
    return trace.set_span_in_context(current, context)


def _inject(labels: dict[str, str]) -> None:
    """Adds the current span to a job's labels, as far as they have room."""
    fields: dict[str, str] = {}
    _propagator.inject(fields)
    if fields and "tracestate" in labels:
        labels["tracestate"] = ""  # a child cannot drop an inherited label
    for key, value in fields.items():
        if (key in labels or len(labels) < _MAX_LABELS) and len(value) <= _MAX_LABEL_BYTES:
            labels[key] = value
