"""Names the steps of a Pydantic AI agent, and finds the records of its tool calls."""

import math
import re
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from typing import Any
from urllib.parse import unquote

from pydantic_ai import RunContext
from pydantic_ai.messages import UserPromptPart
from pydantic_ai.models import ModelRequestParameters

from .._engine.attempt import attempt_of
from .._engine.frames import Position
from .._values.codec import Message
from .records import (
    APPROVE,
    REQUEST,
    RequestRecord,
    Where,
    digest_of,
    may_answer,
    names_in,
    path_in,
    with_tool_call,
)

_STREAMED_REQUEST = "__model.request_stream"

agent_position: ContextVar[Position | None] = ContextVar("agent_position", default=None)
"""Where the agent's run began. Pydantic AI restores what `wrap_run` sets when the run ends."""


def step_name(where: Where, name: str, context: RunContext[Any] | None) -> str:
    """Returns a name that is the same in every replay."""
    return names_in(where).take(with_tool_call(name, context.tool_call_id if context else None))


def unstreamed(name: str) -> str:
    """Returns the name of a request without the mark of streaming, which a deploy may change."""
    return name.replace(_STREAMED_REQUEST, REQUEST)


def count_tool_calls(where: Position, agent: str, result: Any) -> None:
    """Numbers the calls in a model's response, because some models reuse their IDs."""
    for part in response_in(result)["parts"]:
        if part["part_kind"] == "tool-call":
            names_in(where).take(_approval_name(agent, part["tool_call_id"]))


def _approval_name(agent: str, call_id: str | None) -> str:
    return with_tool_call(agent + APPROVE, call_id)


def has_approvals(where: Position) -> bool:
    """Reports whether the job may have asked for the approval of a tool call."""
    paths = list(attempt_of(where.frame).journal.calls)  # a sync handler has another thread
    return any(APPROVE in path for path in paths)


class ToolCall:
    """Finds the records of the latest tool call with an ID, whether or not it needs approval."""

    def __init__(self, where: Position, agent: str, call_id: str | None) -> None:
        self.where, self._agent, self._id = where, agent, call_id
        self._names, self._journal = names_in(where), attempt_of(where.frame).journal
        self._name = _approval_name(agent, call_id)
        if not self._number:  # it comes from a message history
            self.count()

    def where_asked(self) -> ToolCall:
        """Returns the call in its question's scope, from which a wrapper may have moved it."""
        outer = agent_position.get()
        if outer is None or self.question is not None:
            return self
        return ToolCall(outer, self._agent, self._id)

    def count(self) -> None:
        self._names.take(self._name)

    @property
    def _number(self) -> int:
        return self._names.uses[self._name]

    @property
    def hints(self) -> Message:
        """They tell its steps from those of other calls with the same ID."""
        return {"call": self._number} if self._number > 1 else {}

    @property
    def question_name(self) -> str:
        return f"{self._name} #{self._number}"

    @property
    def question(self) -> Message | None:
        """The record of the question for its approval."""
        if not self._journal.has(self.where.scope, self.question_name):
            return None
        return self._journal.calls[path_in(self.where, self.question_name)]

    @property
    def asked(self) -> bool:
        """Whether this replay has come to that question."""
        return path_in(self.where, self.question_name) in self.where.frame.names

    def asks_in(self, step: str) -> bool:
        """Reports whether its next step of this name is recorded as raising ApprovalRequired."""
        name = self._names.peek(with_tool_call(step, self._id))
        return self._outcome(path_in(self.where, name)) == "approval_required"

    def has_run(self) -> bool:
        """Reports whether the tool has a result that this replay has yet to reach."""
        call = re.escape(with_tool_call("", self._id))
        step = re.compile(rf"{re.escape(self._agent)}__.*\.call_tool\S*{call} #\d+")
        return any(
            path.rpartition("/")[0] == self.where.scope
            and path not in self.where.frame.names
            and step.fullmatch(unquote(path.rpartition("/")[2]))
            and self._outcome(path) not in (None, "approval_required")
            for path in self._journal.calls
        )

    def _outcome(self, path: str) -> str | None:
        """Returns the kind of a step's result, if it has one and belongs to this call."""
        journal = self._journal
        if not journal.done(path) or journal.failed(path):
            return None
        if journal.hints(path).get("call", 1) != self._number:
            return None
        value = journal.calls[path].get("value")
        return str(value.get("kind")) if isinstance(value, dict) else "tool_return"


def _request_name(where: Position, own: str, hints: Message, always_streams: bool) -> str:
    """Pydantic AI names a request after whether it is streamed, so it has two possible records.

    The journal of a job that is not strict counts each name apart, so such a job keeps the names
    with which it has begun.
    """
    names, attempt = names_in(where), attempt_of(where.frame)
    plain = unstreamed(own)
    spellings = (plain, plain.replace(REQUEST, _STREAMED_REQUEST))
    paths = {name: path_in(where, names.peek(name)) for name in spellings}
    recorded = [name for name in paths if not attempt.replay.is_new(where.frame, paths[name])]
    if not recorded:
        return names.take(plain if attempt.strict else names.inherited.get(own, own))

    def misfit(name: str) -> tuple[bool, bool, float]:
        """A handler with `run` and `run_stream` has both. `stream=` hides which one it called."""
        sequence = attempt.journal.calls.get(paths[name], {}).get("sequence", math.inf)
        other_mode = name != own and not always_streams
        return not may_answer(where, paths[name], hints), other_mode, sequence

    chosen = min(recorded, key=misfit)
    if chosen != own:
        names.inherited[own] = chosen
    return names.take(chosen)


class Request(RequestRecord):
    def __init__(
        self,
        where: Position,
        name: str,
        context: RunContext[Any],
        offer: ModelRequestParameters,
        always_streams: bool,
    ) -> None:
        hints: Message = {"prompt": digest_of(_contents_of(_prompt_of(context)))}
        own = with_tool_call(name, context.tool_call_id)
        name = _request_name(where, own, hints, always_streams)
        super().__init__(where, name, hints, offer.tool_defs.keys())


def tools_called_in(result: Any) -> set[str]:
    parts = response_in(result)["parts"]
    return {part["tool_name"] for part in parts if part["part_kind"] == "tool-call"}


def response_in(result: Any) -> Any:
    """Returns the JSON of a model's response, which a streamed request may have wrapped."""
    return result.get("response", result)


def _prompt_of(context: RunContext[Any]) -> Sequence[object]:
    prompt = context.prompt
    if prompt is None:  # the run continues a history
        parts = (part for message in context.messages for part in message.parts)
        asked = [part.content for part in parts if isinstance(part, UserPromptPart)]
        prompt = asked[-1] if asked else []
    return [prompt] if isinstance(prompt, str) else prompt


def _contents_of(prompt: Sequence[object]) -> Iterator[str | bytes]:
    """Yields only the content, because the other fields change with Pydantic AI's version."""
    for item in prompt:
        fields = (getattr(item, name, None) for name in ("content", "data", "url", "file_id"))
        content = item if isinstance(item, str) else next(filter(None, fields), None)
        if content is not None:
            yield content
