"""Detects a Chat Completions stream that was cut off.

The OpenAI Agents SDK does that only for OpenAI's own endpoint, and its events do not have the
finish reason. So this reads the provider's chunks on their way to it.
"""

import copy
from collections.abc import AsyncIterator
from typing import Any

from agents import Model, OpenAIChatCompletionsModel
from openai.types.chat import ChatCompletionChunk

from ._errors import RetryableError


def with_checked_stream(model: Model) -> Model:
    """Returns a model for `stream_response`. Other APIs end with an event of their own."""
    if not isinstance(model, OpenAIChatCompletionsModel):
        return model

    async def fetch(*args: Any, **options: Any) -> Any:
        response, stream = await model._fetch_response(*args, **options)
        return response, _CheckedStream(stream)

    checked = copy.copy(model)
    checked._fetch_response = fetch  # type: ignore[method-assign]
    return checked


class _CheckedStream:
    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    async def __aiter__(self) -> AsyncIterator[ChatCompletionChunk]:
        reason, ends_with_usage = None, False
        async for chunk in self._stream:
            choices = chunk.choices or ()
            reason = next((each.finish_reason for each in choices if each.finish_reason), reason)
            # Some providers send no finish reason, and others send usage with every delta.
            ends_with_usage = bool(chunk.usage) and not any(map(_has_output, choices))
            yield chunk
        if reason == "error":
            raise RetryableError("incomplete_response", "the model's stream has ended in an error")
        if not reason and not ends_with_usage:
            raise RetryableError(
                "incomplete_response",
                "the model's stream has ended without a finish reason or usage:"
                " if the provider never sends them, leave out the option stream",
            )


def _has_output(choice: Any) -> bool:
    return bool(choice.delta) and any(value for _, value in choice.delta)
