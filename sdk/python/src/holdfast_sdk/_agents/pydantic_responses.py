"""Keeps the broken response of a Pydantic AI model from being recorded as its answer."""

from collections.abc import AsyncGenerator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from pydantic_ai.exceptions import ModelAPIError
from pydantic_ai.models import Model, StreamedResponse
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel

from .records import Where
from .steps import host_of, locate
from .streams import BROKEN_OFF, UNMARKED, StreamEnd, check_finish_reason, incomplete

_FOLLOWS_OUTPUT = "_holdfast_follows_output"
_UNMARKED = f"{UNMARKED}: if the provider never sends one, do not stream responses"


def has_version_or_budget(where: Where) -> bool:
    """Only such a job has opted in to the checks that can fail it."""
    job = host_of(where).lease.job
    return bool(job.get("handler_version") or job.get("budgeted"))


def check_response(where: Where, response: Mapping[str, Any]) -> None:
    """Takes the JSON of a response, which a model may have streamed without being asked to."""
    reason = (response.get("provider_details") or {}).get("finish_reason")
    if reason in BROKEN_OFF or response.get("finish_reason") == "error":
        # Without any parts it is no answer, and Pydantic AI asks again or falls back.
        if response["parts"] or (reason in BROKEN_OFF and has_version_or_budget(where)):
            raise incomplete()
    elif not reason and response.get("state") == "incomplete":
        raise incomplete("the model's stream has ended early")
    elif not reason and response.get("provider_name") == "anthropic":  # a gateway may have cut it
        raise incomplete(_UNMARKED)
    elif not response.get("finish_reason") and response.get("state") != "suspended":
        check_finish_reason(reason)  # Pydantic AI does not know it


class CheckedModel(WrapperModel):
    """Checks streams of Chat Completions, for which Pydantic AI assumes a finish reason."""

    async def request(self, messages: Any, model_settings: Any, *args: Any, **options: Any) -> Any:
        _warn_of_retries(self.wrapped, model_settings)
        return await self.wrapped.request(messages, model_settings, *args, **options)

    @asynccontextmanager
    async def request_stream(
        self, messages: Any, model_settings: Any, *args: Any, **options: Any
    ) -> AsyncGenerator[StreamedResponse]:
        _warn_of_retries(self.wrapped, model_settings)
        opening = self.wrapped.request_stream(messages, model_settings, *args, **options)
        async with opening as response:
            stream = getattr(getattr(response, "_response", None), "source", None)
            end = _follow(response, stream)
            try:
                yield response
            except ModelAPIError as error:
                contents = (getattr(part, "content", True) for part in response.get().parts)
                setattr(error, _FOLLOWS_OUTPUT, any(contents))
                raise
            if _is_end_in_doubt(response, end) and locate():
                raise incomplete(_UNMARKED)


def follows_output(error: Exception) -> bool:
    """Reports whether an error has ended a stream that the provider may bill."""
    return getattr(error, _FOLLOWS_OUTPUT, False)


def _warn_of_retries(model: Model, settings: Mapping[str, Any] | None) -> None:
    """Only warns, because a step with few attempts may rely on its client's retries."""
    if isinstance(model, WrapperModel):
        _warn_of_retries(model.wrapped, settings)
    elif isinstance(model, FallbackModel):
        for member in model.models:
            _warn_of_retries(member, settings)
    elif where := locate():
        of_client = getattr(getattr(model, "client", None), "max_retries", 0)
        retries = {**(model.settings or {}), **(settings or {})}.get("max_retries", of_client)
        if isinstance(retries, int) and retries > 0:
            host_of(where).kind.warn_of_client_retries(model.model_name)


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
