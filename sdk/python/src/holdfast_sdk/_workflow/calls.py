"""The calls of a workflow, and how a request describes them."""

import asyncio
import contextvars
import hashlib
import itertools
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import unquote

from .._jobs.meter import Needs
from .._jobs.options import StepOptions
from .._sql.backend import Backend
from .._values.codec import Message
from .items import Item

_MAX_DESCRIBED = 100
_MAX_DESCRIBED_BYTES = 16 << 10
_MAX_SHOWN = 5
_MAX_ITEM_DIGESTS = 3  # a record has 64 bytes for all digests


class Body(NamedTuple):
    """What a step runs. That of a question sends it."""

    function: Callable[..., object]
    args: tuple[object, ...]
    options: StepOptions
    needs: Needs = Needs()
    backend: Backend | None = None
    """Only a SQL step has one."""
    hints: Message | None = None
    """These are stored beside the result, and the function may add to them."""
    has_digest: bool = True
    undoes_nothing: bool = False
    """Even in a cleanup, it does not wait for a hung function."""

    def without_args(self) -> Body:
        return Body(self.function, (), *self[2:])


@dataclass(eq=False, slots=True)
class Waiter:
    """A branch that awaits one call, or several."""

    future: asyncio.Future[Call]
    """Gets the call that ends the wait."""
    remaining: int = 1
    settle: bool = False
    """A failure counts like any other outcome."""
    group: int = 0
    """Its number among the retained waits, if it awaits several calls."""


@dataclass(eq=False, slots=True)
class Call:
    type: str
    path: str
    returns: Any
    made_at: float
    context: contextvars.Context
    item: Item | None
    digest: str = ""
    accepts_digest: bool = False
    """The recorded digest differs, but stands for the same arguments."""
    attached: bool = False
    """It is a child that is canceled when the job finishes."""
    body: Body | None = None
    due_at: float | None = None
    """A timer fires no earlier than this."""
    within_ms: int = 0
    """How long the recipient of a question has to answer."""
    schema: Message | None = None
    """The JobPrompt for the later rounds of a question."""
    handles: BaseException | None = None
    """The error of the `except` or `finally` clause in which it was made."""
    in_cleanup: bool = False
    waiters: dict[Waiter, None] = field(default_factory=dict)
    recorded: bool = False
    """It was open at a write, so the function of a step may have started."""
    outcome: Message | None = None
    """The JobCall that has been delivered."""
    turn: int | None = None
    """When it got its outcome, or was given up."""

    @property
    def given_up(self) -> bool:
        return self.turn is not None and self.outcome is None

    @property
    def failed(self) -> bool:
        return self.outcome is not None and "error" in self.outcome

    @property
    def runs_once(self) -> bool:
        return self.body is not None and self.body.needs.once

    @property
    def held(self) -> bool:
        """It waits until its item of a map has a slot again."""
        return self.item is not None and self.item.held

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def shell_name(self) -> str:
        return shlex.quote(unquote(self.path))

    @property
    def items(self) -> list[Item]:
        """The items of the maps around it, innermost first."""
        return list(self.item.with_outer()) if self.item else []

    def digests(self, version: int | None) -> str:
        """The items precede the colon, where a worker of 0.7.0 cannot take them for arguments."""
        items = "".join(f"/{item.digest}" for item in self.items[:_MAX_ITEM_DIGESTS])
        return f"{version}{items}:{self.digest}"

    def patterns(self) -> Iterator[str]:
        """Yields its path for each map around it, without the index of its item in that map."""
        for scope in (item.slots.scope for item in self.items):
            yield scope + "/" + self.path[len(scope) + 1 :].lstrip("0123456789")


def split_digests(entry: Message) -> tuple[str, list[str], str]:
    """Returns the version that stored an entry, and the digests of its items and its arguments."""
    prefix, _, arguments = entry.get("digest", "").partition(":")
    version, *items = prefix.split("/")
    return version, items, arguments


class OpenWaits:
    """The open timers, signal waits and children. See "Retained waits" in docs/spec/job-api.md."""

    def __init__(self) -> None:
        self.all: dict[tuple[Call, Waiter], Message] = {}
        self.token: str | None = None
        """Names the set that the node has retained. It is None unless the node can retain one."""
        self._added: dict[tuple[Call, Waiter], Message] = {}
        self._removed: list[int] = []
        self._ids = itertools.count(1)

    def add(self, call: Call, waiter: Waiter) -> None:
        wait: Message = {"id": next(self._ids), "path": call.path}
        if waiter.remaining > 1:
            waiter.group = waiter.group or wait["id"]
            wait |= {"group": waiter.group, "settle": waiter.settle}
        self.all[call, waiter] = self._added[call, waiter] = wait

    def remove(self, call: Call, waiter: Waiter) -> None:
        wait = self.all.pop((call, waiter), None)
        if wait and not self._added.pop((call, waiter), None):
            self._removed.append(wait["id"])

    @property
    def changed(self) -> bool:
        return bool(self._added or self._removed)

    def take_changes(self) -> Message:
        """Returns the `wait_changes` of a request, which uses up the token."""
        added = self._added if self.token else self.all
        changes = {"token": self.token, "added": list(added.values()), "removed": self._removed}
        self.token = ""
        self._added = {}
        self._removed = []
        return changes


def describe(calls: list[str]) -> list[str]:
    """Returns the `calls` of a write. They are a set, as a library may add an await at any time."""
    calls = sorted(calls)
    room = _MAX_DESCRIBED_BYTES
    for count, call in enumerate(calls):
        room -= len(call.encode())
        if room < 0 or count == _MAX_DESCRIBED:
            digest = hashlib.sha256("\n".join(calls[count:]).encode()).hexdigest()
            return [*calls[:count], f"{len(calls) - count} more with the hash {digest[:16]}"]
    return calls


def only_in(calls: list[str], others: list[str]) -> str:
    names = [call for call in calls if call not in others]
    return ", ".join(names[:_MAX_SHOWN]) or "no further call"
