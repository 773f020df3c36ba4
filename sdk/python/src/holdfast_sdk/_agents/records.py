"""Names the steps of an agent, and checks that a replay is the recorded conversation.

The steps are numbered, and a model chooses a new ID for every tool call. A request that misses its
record therefore repeats the tools under new idempotency keys, and one that hits another's record
gets a wrong answer. Jobs in flight depend on the format of the names and hints.
"""

import hashlib
import re
from collections import Counter
from collections.abc import Iterable, Set
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from .. import codes
from .._engine.attempt import attempt_of
from .._engine.frames import Frame, Position
from .._engine.trace import name_of
from .._jobs.journal import child_path
from .._runtime.io import now
from .._values.codec import Message
from .._workflow import workflow

Where = Position | workflow.Position
"""A position in a plain job, or in a workflow."""

REQUEST = "__model.request"
APPROVE = "__approve"
# What remains of the name of a first request or a tool call without its agent and its toolset.
_ROLE = re.compile(r"(__model\.request).* #1$|(\.call_tool.*)")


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


# A replay has new frames or a new workflow, and so counts from 1.
_scopes: WeakKeyDictionary[Frame | workflow.Workflow, dict[str, _Names]] = WeakKeyDictionary()


def names_in(where: Where) -> _Names:
    owner = where.frame if isinstance(where, Position) else where.workflow
    return _scopes.setdefault(owner, {}).setdefault(where.scope, _Names())


def with_tool_call(name: str, call: str | None) -> str:
    """Parallel tool calls may start in any order, but their IDs are in a recorded response."""
    if not call:
        return name
    if not re.fullmatch(r"[!-~]{1,64}", call):  # the model chooses it
        call = hashlib.sha256(call.encode(errors="replace")).hexdigest()[:32]
    return f"{name} {call}"


def path_in(where: Where, name: str) -> str:
    try:
        return child_path(where.scope, name)
    except ValueError as error:
        if not isinstance(where, Position):
            where.workflow.abort(codes.INVALID_STEP, str(error))
        attempt_of(where.frame).abort(where, codes.INVALID_STEP, str(error))


class RequestRecord:
    """Compares a model request with its record, by the hints beside the response."""

    def __init__(self, where: Position, name: str, hints: Message, tools: Set[str]) -> None:
        """`hints` has the digest of the prompt, and `tools` are those that the model is offered."""
        self.name, self.path, self.hints = name, path_in(where, name), hints
        self._where, self._tools = where, tools

    def check_prompt(self) -> None:
        if not may_answer(self._where, self.path, self.hints):
            _diverge(
                self._where,
                f"{self.path!r} has the recorded answer to another prompt: give an added agent"
                " run its own run.scope, keep the old prompt for jobs in flight, and build a"
                " prompt that varies in a step of its own",
            )

    def note_response(self, called: Set[str]) -> None:
        """Notes the tools that the model has invented, which no replay will have either."""
        if unknown := sorted(called - self._tools):
            self.hints["unknown_tools"] = unknown

    def check_tools(self, called: Set[str]) -> None:
        """A model that is told that its tool is gone calls the one that has replaced it."""
        invented = attempt_of(self._where.frame).journal.hints(self.path).get("unknown_tools", [])
        for tool in sorted(called - self._tools):
            if tool not in invented and tool not in self.hints.get("unknown_tools", []):
                _diverge(
                    self._where,
                    f"the recorded response of {self.path!r} calls the tool {tool!r}, which the"
                    " agent does not have: if it was renamed, keep the old name for jobs in"
                    " flight, or it runs again under a new idempotency key",
                )


def digest_of(contents: Iterable[str | bytes]) -> str:
    digest = hashlib.sha256()
    for content in contents:
        data = content if isinstance(content, bytes) else content.encode(errors="replace")
        digest.update(hashlib.sha256(data).digest())
    return digest.hexdigest()[:16]


def may_answer(where: Position, path: str, hints: Message) -> bool:
    recorded = attempt_of(where.frame).journal.hints(path).get("prompt")
    return recorded is None or recorded == hints.get("prompt")


async def check_renamed(where: Position, name: str, hints: Message) -> None:
    """Precedes a step, which may be recorded under the former name of its agent or toolset."""
    attempt, path, role = attempt_of(where.frame), path_in(where, name), _role_of(name)
    if not role or not attempt.replay.is_new(where.frame, path) or attempt.replay.holder(where):
        return

    def namesakes() -> list[str]:
        return [
            other
            for other in attempt.journal.unreached()
            if other.rpartition("/")[0] == where.scope
            and _role_of(name_of(other)) == role
            and may_answer(where, other, hints)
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
        attempt.abort(where, codes.REPLAY_DIVERGED, message)
    attempt.warn(codes.AGENT_CHANGED, message)
