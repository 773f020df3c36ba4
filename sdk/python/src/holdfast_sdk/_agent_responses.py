"""Keeps the broken response of a Pydantic AI model from being recorded as its answer."""

from collections.abc import AsyncGenerator, Mapping
from contextlib import asynccontextmanager
from typing import Any
from weakref import WeakKeyDictionary

from pydantic_ai.models import StreamedResponse
from pydantic_ai.models.wrapper import WrapperModel

from ._agent_streams import UNMARKED, StreamEnd, incomplete
from ._attempt import attempt_of
from ._frames import Position, position

# The names of the models of each client that have marked the end of a stream.
_marking: WeakKeyDictionary[object, set[str]] = WeakKeyDictionary()


def has_version_or_budget(where: Position) -> bool:
    """A job of 0.3.0 has neither, so what has worked in that release must work in such a job."""
    job = where.frame.attempt.lease.job
    return bool(job.get("handler_version") or job.get("budgeted"))


def check_response(where: Position, response: Mapping[str, Any], streaming: bool) -> None:
    """Takes the JSON of a response."""
    reason = (response.get("provider_details") or {}).get("finish_reason")
    if "error" in (reason, response.get("finish_reason")):
        # Without any parts it is no answer, and Pydantic AI asks again or falls back.
        if response["parts"] or (reason == "error" and has_version_or_budget(where)):
            raise incomplete()
    elif streaming and response.get("state") == "incomplete" and not reason:
        raise incomplete("the model's stream has ended early")


class CheckedModel(WrapperModel):
    """Checks streams of Chat Completions, for which Pydantic AI assumes a finish reason."""

    @asynccontextmanager
    async def request_stream(self, *args: Any, **options: Any) -> AsyncGenerator[StreamedResponse]:
        async with self.wrapped.request_stream(*args, **options) as response:
            stream = getattr(getattr(response, "_response", None), "source", None)
            known = _models_that_mark(stream)
            name = response.model_name  # the chunks may change it
            end = _follow(response, stream)
            yield response
            if not _is_end_in_doubt(response, end):
                known.add(name)
            elif where := position.get():
                _reject_or_warn(where, name, name in known)


def _models_that_mark(stream: object) -> set[str]:
    try:
        return _marking.setdefault(getattr(stream, "_client", None), set())
    except TypeError:  # a mock has no client, or one that cannot be a key
        return set()


def _follow(response: Any, stream: object) -> StreamEnd | None:
    """Returns None for another API, or if a model's wrapper hides the chunks."""
    if not hasattr(response, "validate_chunks"):
        return None
    end, chunks = StreamEnd(stream), response.validate_chunks
    response.validate_chunks = lambda: end.follow(chunks())
    return end


def _is_end_in_doubt(response: StreamedResponse, end: StreamEnd | None) -> bool:
    if response.cancelled:
        return False
    if end:
        return not end.is_marked
    reason = (response.provider_details or {}).get("finish_reason")
    is_assumed = not reason and response.finish_reason == "stop"
    return is_assumed and not response.get().usage.total_tokens


def _reject_or_warn(where: Position, model: str, has_marked_before: bool) -> None:
    """The whole stream of a mock that never marks its end is the same as one that was cut off."""
    if has_marked_before or has_version_or_budget(where):
        raise incomplete(f"{UNMARKED}: if the provider never sends one, do not stream responses")
    message = f"{UNMARKED}, so the answer of {model!r} may be cut off: give the job a version"
    attempt_of(where.frame).warn("incomplete_response", f"{message}, which retries such a request")
