"""Detects a Chat Completions response that was cut off, or has ended in an error.

The OpenAI Agents SDK does not report the finish reason, and requires one only of OpenAI itself.
"""

import copy
from collections.abc import AsyncIterator
from typing import Any

from agents import Model, OpenAIChatCompletionsModel
from openai.types.chat import ChatCompletionChunk

from .streams import UNMARKED, StreamEnd, check_finish_reason, incomplete


def with_checked_responses(model: Model) -> Model:
    """Other APIs have a status, which the framework checks."""
    if not isinstance(model, OpenAIChatCompletionsModel):
        return model

    async def fetch(*args: Any, **options: Any) -> Any:
        fetched = await model._fetch_response(*args, **options)
        if isinstance(fetched, tuple):
            response, stream = fetched
            return response, _CheckedStream(stream)
        for choice in fetched.choices or ():
            check_finish_reason(choice.finish_reason)
        return fetched

    checked = copy.copy(model)
    checked._fetch_response = fetch  # type: ignore[method-assign]
    return checked


class _CheckedStream:
    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    async def __aiter__(self) -> AsyncIterator[ChatCompletionChunk]:
        end = StreamEnd(self._stream)
        async for chunk in end.follow(self._stream):
            yield chunk
        check_finish_reason(end.reason)
        if not end.is_marked:
            raise incomplete(f"{UNMARKED}: if the provider never sends one, leave out `stream`")
