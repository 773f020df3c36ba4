"""Where in a handler a call is made: inside which steps, scopes and cleanup blocks."""

from __future__ import annotations

import asyncio
import codecs
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from ._values import Message

if TYPE_CHECKING:
    from ._attempt import Attempt


@dataclass(eq=False)
class Frame:
    """One run of the handler, or of a step's function."""

    attempt: Attempt
    path: str = ""
    caller: Position | None = None
    task: asyncio.Task[Any] | None = None
    """Set while canceling it would interrupt the function, which is never so in a thread."""
    names: dict[str, bool] = field(default_factory=dict)
    """The paths that the function has used, and whether each is that of a scope."""
    calls: int = 0
    """How many of its calls have not returned."""
    given_up: dict[str, Message] = field(default_factory=dict)
    """The interruptions to record if the function carries on."""
    started: set[str] = field(default_factory=set)
    """The paths of the steps whose functions it has started."""
    sources: dict[str, str] = field(default_factory=dict)
    """The source of the latest text that was sent for it, by stream."""
    decoders: dict[str, codecs.IncrementalDecoder] = field(default_factory=dict)
    """These hold the first half of a surrogate pair that it has written, by stream."""
    interrupted: bool = False
    told: bool = False
    """The function got a CancelledError from the SDK, so what it returns does not count."""
    returned: bool = False
    quiet: asyncio.Event | None = None
    """Set when the last call of a function that has returned is over."""
    finished: bool = False
    value: Any = None
    error: BaseException | None = None

    def chain(self) -> Iterator[Frame]:
        """Yields this frame, and then those around it."""
        frame: Frame | None = self
        while frame:
            yield frame
            frame = frame.caller.frame if frame.caller else None

    def interrupt(self) -> None:
        if not self.interrupted:
            self.interrupted = True
            self.cancel_task()

    def cancel_task(self) -> None:
        if self.task:
            self.told = True
            self.task.cancel()


class Position(NamedTuple):
    frame: Frame
    scope: str = ""
    cleanup: Frame | None = None
    """The frame in which the innermost cleanup block was opened."""


position: ContextVar[Position | None] = ContextVar("holdfast_position", default=None)


@contextmanager
def at(where: Position) -> Iterator[None]:
    token = position.set(where)
    try:
        yield
    finally:
        position.reset(token)
