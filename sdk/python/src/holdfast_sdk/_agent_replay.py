"""Names the steps of a Pydantic AI agent, and checks that a replay is the recorded conversation.

The steps are numbered, and a model chooses a new ID for every tool call. A request that misses its
record therefore repeats the tools under new idempotency keys, and one that hits another's record
gets a wrong answer. Jobs in flight depend on the format of the names and hints.
"""

import hashlib
import math
import re
from collections import Counter
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote
from weakref import WeakKeyDictionary

from pydantic_ai import RunContext
from pydantic_ai.messages import UserPromptPart
from pydantic_ai.models import ModelRequestParameters

from ._attempt import attempt_of
from ._frames import Frame, Position
from ._io import now
from ._journal import child_path
from ._trace import name_of
from ._values import Message

_REQUEST, _STREAMED_REQUEST = "__model.request", "__model.request_stream"
_APPROVE = "__approve"
# What remains of the name of a first request or a tool call without its agent and its toolset.
_ROLE = re.compile(r"(__model\.request).* #1$|(\.call_tool.*)")

agent_position: ContextVar[Position | None] = ContextVar("agent_position", default=None)
"""Where the agent's run began. Pydantic AI restores what `wrap_run` sets when the run ends."""


@dataclass
class _Names:
    uses: Counter[str] = field(default_factory=Counter)
    inherited: dict[str, str] = field(default_factory=dict)
    """The other name under which a request's predecessors were recorded."""

    def peek(self, name: str) -> str:
        return f"{name} #{self.uses[name] + 1}"

    def take(self, name: str) -> str:
        self.uses[name] += 1
        return f"{name} #{self.uses[name]}"


# A replay has new frames, and so counts from 1.
_scopes: WeakKeyDictionary[Frame, dict[str, _Names]] = WeakKeyDictionary()


def _names_in(where: Position) -> _Names:
    return _scopes.setdefault(where.frame, {}).setdefault(where.scope, _Names())


def step_name(where: Position, name: str, context: RunContext[Any] | None) -> str:
    """Returns a name that is the same in every replay."""
    return _names_in(where).take(_with_tool_call(name, context.tool_call_id if context else None))


def count_tool_calls(where: Position, agent: str, result: Any) -> None:
    """Numbers the calls in a model's response, because some models reuse their IDs."""
    for part in response_in(result)["parts"]:
        if part["part_kind"] == "tool-call":
            _names_in(where).take(_approval_name(agent, part["tool_call_id"]))


def _approval_name(agent: str, call_id: str | None) -> str:
    return _with_tool_call(agent + _APPROVE, call_id)


def has_approvals(where: Position) -> bool:
    """Reports whether the job may have asked for the approval of a tool call."""
    paths = list(attempt_of(where.frame).journal.calls)  # a sync handler has another thread
    return any(_APPROVE in path for path in paths)


class ToolCall:
    """Finds the records of the latest tool call with an ID, whether or not it needs approval."""

    def __init__(self, where: Position, agent: str, call_id: str | None) -> None:
        self.where, self._agent, self._id = where, agent, call_id
        self._names, self._journal = _names_in(where), attempt_of(where.frame).journal
        self._name = _approval_name(agent, call_id)
        if not self._number:  # it comes from a message history
            self.count()

    def where_asked(self) -> "ToolCall":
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
        return self._journal.calls[_path(self.where, self.question_name)]

    @property
    def asked(self) -> bool:
        """Whether this replay has come to that question."""
        return _path(self.where, self.question_name) in self.where.frame.names

    def asks_in(self, step: str) -> bool:
        """Reports whether its next step of this name is recorded as raising ApprovalRequired."""
        name = self._names.peek(_with_tool_call(step, self._id))
        return self._outcome(_path(self.where, name)) == "approval_required"

    def has_run(self) -> bool:
        """Reports whether the tool has a result that this replay has yet to reach."""
        call = re.escape(_with_tool_call("", self._id))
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


def _with_tool_call(name: str, call: str | None) -> str:
    """Parallel tool calls may start in any order, but their IDs are in a recorded response."""
    if not call:
        return name
    if not re.fullmatch(r"[!-~]{1,64}", call):  # the model chooses it
        call = hashlib.sha256(call.encode(errors="replace")).hexdigest()[:32]
    return f"{name} {call}"


def _request_name(where: Position, own: str, hints: Message, always_streams: bool) -> str:
    """Pydantic AI names a request after whether it is streamed, so it has two possible records.

    A worker of 0.3.0 counts each name apart, and may resume any job that is not strict. Such a job
    therefore keeps the names with which it has begun.
    """
    names, attempt = _names_in(where), attempt_of(where.frame)
    plain = own.replace(_STREAMED_REQUEST, _REQUEST)
    spellings = (plain, plain.replace(_REQUEST, _STREAMED_REQUEST))
    paths = {name: _path(where, names.peek(name)) for name in spellings}
    recorded = [name for name in paths if not attempt.replay.is_new(where.frame, paths[name])]
    if not recorded:
        return names.take(plain if attempt.strict else names.inherited.get(own, own))

    def misfit(name: str) -> tuple[bool, bool, float]:
        """A handler with `run` and `run_stream` has both. `stream=` hides which one it called."""
        sequence = attempt.journal.calls.get(paths[name], {}).get("sequence", math.inf)
        other_mode = name != own and not always_streams
        return not _may_answer(where, paths[name], hints), other_mode, sequence

    chosen = min(recorded, key=misfit)
    if chosen != own:
        names.inherited[own] = chosen
    return names.take(chosen)


def _path(where: Position, name: str) -> str:
    try:
        return child_path(where.scope, name)
    except ValueError as error:
        attempt_of(where.frame).abort(where, "invalid_step", str(error))


class Request:
    """Compares a model request with its record, by the hints beside the response."""

    def __init__(
        self,
        where: Position,
        name: str,
        context: RunContext[Any],
        offer: ModelRequestParameters,
        always_streams: bool,
    ) -> None:
        self.hints: Message = {"prompt": _digest(_prompt_of(context))}
        own = _with_tool_call(name, context.tool_call_id)
        self.name = _request_name(where, own, self.hints, always_streams)
        self._where, self.path, self._tools = where, _path(where, self.name), offer.tool_defs

    def check_prompt(self) -> None:
        if not _may_answer(self._where, self.path, self.hints):
            _diverge(
                self._where,
                f"{self.path!r} has the recorded answer to another prompt: give an added agent"
                " run its own run.scope, keep the old prompt for jobs in flight, and build a"
                " prompt that varies in a step of its own",
            )

    def note_response(self, result: Any) -> None:
        """Notes the tools that the model has invented, which no replay will have either."""
        if unknown := self._unknown_tools(result):
            self.hints["unknown_tools"] = unknown

    def check_tools(self, result: Any) -> None:
        """A model that is told that its tool is gone calls the one that has replaced it."""
        invented = attempt_of(self._where.frame).journal.hints(self.path).get("unknown_tools", [])
        for tool in self._unknown_tools(result):
            if tool not in invented and tool not in self.hints.get("unknown_tools", []):
                _diverge(
                    self._where,
                    f"the recorded response of {self.path!r} calls the tool {tool!r}, which the"
                    " agent does not have: if it was renamed, keep the old name for jobs in"
                    " flight, or it runs again under a new idempotency key",
                )

    def _unknown_tools(self, result: Any) -> list[str]:
        calls = (part for part in response_in(result)["parts"] if part["part_kind"] == "tool-call")
        return sorted({call["tool_name"] for call in calls} - self._tools.keys())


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


def _digest(prompt: Sequence[object]) -> str:
    """Hashes only the content, because the other fields change with Pydantic AI's version."""
    digest = hashlib.sha256()
    for item in prompt:
        fields = (getattr(item, name, None) for name in ("content", "data", "url", "file_id"))
        content = item if isinstance(item, str) else next(filter(None, fields), None)
        if content is not None:
            data = content if isinstance(content, bytes) else content.encode(errors="replace")
            digest.update(hashlib.sha256(data).digest())
    return digest.hexdigest()[:16]


def _may_answer(where: Position, path: str, hints: Message) -> bool:
    recorded = attempt_of(where.frame).journal.hints(path).get("prompt")
    return recorded is None or recorded == hints.get("prompt")


async def check_renamed(where: Position, name: str, hints: Message) -> None:
    """Precedes a step, which may be recorded under the former name of its agent or toolset."""
    attempt, path, role = attempt_of(where.frame), _path(where, name), _role_of(name)
    if not role or not attempt.replay.is_new(where.frame, path) or attempt.replay.holder(where):
        return

    def namesakes() -> list[str]:
        return [
            other
            for other in attempt.journal.unreached()
            if other.rpartition("/")[0] == where.scope
            and _role_of(name_of(other)) == role
            and _may_answer(where, other, hints)
        ]

    # Another agent may be running concurrently, and on its way to that record.
    deadline = now() + attempt.replay_timeout

    def awaited_until() -> float | None:
        awaited = namesakes() and now() < deadline and not attempt.obstacle(where)
        return deadline if awaited else None

    if awaited_until():
        await attempt.ordering.wait(attempt.ordering.gate(awaited_until))
    if (missed := namesakes()) and not attempt.obstacle(where):
        _diverge(
            where,
            f"the replay called {path!r} instead of the recorded {missed[0]!r}: if an agent, model"
            " or toolset was renamed, keep the old name for jobs in flight, or their tools run"
            " again under new idempotency keys",
        )


def _role_of(name: str) -> tuple[str, ...] | None:
    match = _ROLE.search(name)
    return match.groups() if match else None


def _diverge(where: Position, message: str) -> None:
    attempt = attempt_of(where.frame)
    # The retry of a step need not repeat its failed run, and a cleanup is never blocked.
    steps = (frame.path for frame in where.frame.chain() if frame.caller)
    retried = any(path in attempt.replay.trace.last_retried for path in steps)
    if attempt.strict and not retried and not attempt.cancel_requested:
        attempt.abort(where, "replay_diverged", message)
    attempt.warn("agent_changed", message)
