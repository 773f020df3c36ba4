"""What the step of a Pydantic AI tool records: its result, and what it adds to the run's usage."""

import copy
import dataclasses
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any

from pydantic_ai import RunContext, RunUsage, ToolReturn
from pydantic_ai.durable_exec import JSON_CODEC
from pydantic_ai.messages import is_multi_modal_content, tool_return_ta

_USAGE_FIELD = "holdfast_usage"
_RETURN_KINDS = ("tool_return", "tool_content_result", "tool_return_with_raw_content")

# The usage of the agent's run, and the copy that replaces it in the current step.
_usages: ContextVar[tuple[RunUsage, RunUsage] | None] = ContextVar("holdfast_usages", default=None)


class ToolUsage:
    """Gives a tool a copy of the run's usage, which it may pass on to another agent.

    Parallel tools would otherwise share one object, so no step could tell its own part. The run
    gets that part from the record, and so the same in a replay, however often the tool has run.
    """

    def __init__(self, shared: RunUsage) -> None:
        self._shared, self._before = shared, copy.copy(shared)

    async def measure(self, body: Callable[[], Awaitable[Any]]) -> Any:
        own = copy.copy(self._before)
        _usages.set((self._shared, own))  # the step has a task of its own
        result = await body()
        if own == self._before:
            return result
        return {**result, _USAGE_FIELD: JSON_CODEC.dump(RunUsage, own - self._before)}

    def add_recorded(self, result: Any) -> None:
        if added := result.get(_USAGE_FIELD):
            self._shared.incr(JSON_CODEC.load(RunUsage, added))


def with_own_usage(context: RunContext[Any]) -> RunContext[Any]:
    usages = _usages.get()
    if usages is None or context.usage is not usages[0]:
        return context
    return dataclasses.replace(context, usage=usages[1])


class ResultCodec:
    """Stores a tool's result as the model gets it, with aliases, and with bytes in base64."""

    def dump(self, tp: Any, value: Any) -> Any:
        if getattr(value, "kind", None) in _RETURN_KINDS:
            result = value.result
            if isinstance(result, ToolReturn) or value.kind == "tool_return_with_raw_content":
                result = dataclasses.replace(result, return_value=_as_sent(result.return_value))
            else:
                result = _as_sent(result)
            value = dataclasses.replace(value, result=result)
        return JSON_CODEC.dump(tp, value)

    def load(self, tp: Any, payload: Any) -> Any:
        return JSON_CODEC.load(tp, payload)


def _as_sent(value: object) -> object:
    if isinstance(value, str | int | float | None) or is_multi_modal_content(value):
        return value
    if isinstance(value, Mapping):
        return {key: _as_sent(item) for key, item in value.items()}
    if isinstance(value, Sequence) and not isinstance(value, bytes | bytearray):
        return [_as_sent(item) for item in value]
    return tool_return_ta.dump_python(value, mode="json", by_alias=True)
