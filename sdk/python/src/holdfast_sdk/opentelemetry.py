"""Traces jobs from their submitter through attempts and steps to their children.

It needs the extra `opentelemetry`.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace import SpanKind
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ._middleware import Operation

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

    @contextmanager
    def __call__(self, operation: Operation) -> Iterator[None]:
        if operation.type == "spawn":
            _inject(operation.labels)
            yield
            return
        with trace.use_span(self._start(operation), end_on_exit=True) as span:
            if operation.type == "submit":
                _inject(operation.labels)
            yield
            # A submission may have been merged into another job.
            span.set_attribute("messaging.message.id", operation.job_id)
            span.set_attribute("holdfast.outcome", operation.outcome)
            if operation.outcome == "failed":
                span.set_attribute("error.type", operation.error_code)
                span.set_status(trace.StatusCode.ERROR)

    def _start(self, operation: Operation) -> trace.Span:
        attributes: dict[str, str | int] = {
            "messaging.system": "holdfast",
            "messaging.destination.name": operation.kind,
            "messaging.message.id": operation.job_id,
        }
        if operation.attempt:
            attributes["holdfast.attempt"] = operation.attempt
        if operation.type == "step":
            attributes["holdfast.step"] = operation.step
            return self._tracer.start_span(f"step {operation.step}", attributes=attributes)
        parent, kind, action = None, SpanKind.PRODUCER, "send"
        if operation.type == "run":
            # A job without a trace starts its own, and does not join that of the worker's startup.
            parent = _propagator.extract(operation.labels, Context())
            kind, action = SpanKind.CONSUMER, "process"
        attributes["messaging.operation.name"] = operation.type
        attributes["messaging.operation.type"] = action
        name = f"{operation.type} {operation.kind}"
        return self._tracer.start_span(name, parent, kind, attributes)


def _inject(labels: dict[str, str]) -> None:
    """Adds the current span to a job's labels, as far as they have room."""
    fields: dict[str, str] = {}
    _propagator.inject(fields)
    if fields and "tracestate" in labels:
        labels["tracestate"] = ""  # a child cannot drop an inherited label
    for key, value in fields.items():
        if (key in labels or len(labels) < _MAX_LABELS) and len(value) <= _MAX_LABEL_BYTES:
            labels[key] = value
