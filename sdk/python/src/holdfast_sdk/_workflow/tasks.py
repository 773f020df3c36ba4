"""The tasks of a workflow, and the blocks that protect them from cancellations."""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._errors import is_cancellation


class TimedOut(str):
    """The message of a CancelledError, through which a TimeoutError names its timer."""

    path: str


def _is_end_of_child(error: BaseException) -> bool:
    """The children of a canceled job are canceled too, which is no failure of its cleanup."""
    return isinstance(error, Exception) and is_cancellation(error)


class Cleanup:
    """A block that holds back the cancellations from outside it."""

    def __init__(self, task: Task, on_failure: Callable[[BaseException], None]) -> None:
        self.held: asyncio.CancelledError | None = None
        self.handles = sys.exception()
        """The error of the `except` or `finally` clause around it, if any."""
        self._task = task
        self._on_failure = on_failure
        self._outer = cleanups.get()

    @property
    def open(self) -> bool:
        return self in self._task.cleanups

    def __enter__(self) -> None:
        cleanups.set((*self._outer, self))
        self._task.cleanups.append(self)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._task.cleanups.remove(self)
        cleanups.set(self._outer)
        # A cancellation may replace the error, here or in a `gather` around the task.
        if error is not None and error is not self.handles and not _is_end_of_child(error):
            self._on_failure(error)
        if self.held:
            raise self.held


cleanups: ContextVar[tuple[Cleanup, ...]] = ContextVar("holdfast_cleanups", default=())


class Task(asyncio.Task[Any]):
    """Hashes by its number, or the sets in `wait` and `TaskGroup` would be ordered by address."""

    def __init__(self, coroutine: Any, loop: Any, **options: Any) -> None:
        self._number: int = next(loop.task_numbers)
        self._workflow_loop = loop
        self._cancels: defaultdict[tuple[Cleanup, ...], int] = defaultdict(int)
        """Counts the requests by the task's blocks in which they were made."""
        self.cleanups: list[Cleanup] = []
        """The blocks that the task itself has open, outermost first."""
        self.awaited = False
        """Some code has awaited it, also in a race or a task group."""
        self.gathered = False
        """A `gather` reads its error, but awaits it only once its own future is awaited."""
        self._ending = False
        self._creator = asyncio.current_task(loop)
        self.timeouts: tuple[asyncio.Timeout, ...] = getattr(self._creator, "timeouts", ())
        """The `asyncio.timeout` blocks that it is in, or was created in."""
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number

    def has_parent(self, root: Task) -> bool:
        """Reports whether a task that has started it, directly or not, is still running."""
        creator = self._creator
        while isinstance(creator, Task) and creator.done():
            creator = creator._creator
        return creator is not None and creator is not root

    def add_done_callback(self, callback: Any, /, **options: Any) -> None:
        caller = sys._getframe(1)
        is_wait = caller.f_globals.get("__name__", "").startswith(("asyncio", "anyio"))
        if is_wait and caller.f_code.co_name == "gather":
            self.gathered = True
        else:
            self.awaited |= is_wait
        if is_wait:
            self._workflow_loop.losers.discard(self)
        super().add_done_callback(callback, **options)

    def remove_done_callback(self, callback: Any, /) -> int:
        """This is how `asyncio.wait` stops waiting for a task."""
        if not self.done():
            self._workflow_loop.losers.add(self)
        return super().remove_done_callback(callback)

    def follows(self, loser: Task) -> bool:
        """Reports whether it has started the loser, or that task now awaits it instead."""
        is_awaited = (self.awaited or self.gathered) and self not in self._workflow_loop.losers
        return self is loser._creator or (is_awaited and self._creator is loser._creator)

    def is_excused(self, root: Task) -> bool:
        """Reports whether it, or a task that has started it, may leave calls unfinished.

        Such a task has failed, was canceled, has lost a race, or is allowed to finish a cleanup.
        """
        task: object = self
        while isinstance(task, Task) and task is not root:
            has_lost = task.awaited and not task.done() and not task.has_parent(root)
            if (
                has_lost
                or task._exception
                or task.cancelled()
                or task._cancels[()]
                or task.cleanups
            ):
                return True
            task = task._creator
        return False

    def end(self) -> None:
        """Cancels the task, but not while it cleans up after an earlier cancellation."""
        self._ending = self._cancels[()] > 0
        if not self._ending:
            self.cancel()

    def cancel(self, msg: Any = None) -> bool:
        loop = self._workflow_loop
        if self.done() or loop.closed:
            return super().cancel(msg)
        loop.has_canceled = True
        if loop.firing:
            msg = TimedOut(msg or "")
            msg.path = loop.firing
        shared = tuple(block for block in self.cleanups if block in cleanups.get())
        self._cancels[shared] += 1
        if self is asyncio.current_task(loop):
            # A TaskGroup that fails does this, and the next await may be in a cleanup block.
            loop.call_soon(self._interrupt, shared, msg)
        else:
            self._interrupt(shared, msg)
        return True

    def _interrupt(self, shared: tuple[Cleanup, ...], msg: Any) -> None:
        if not self._cancels[shared]:  # it has been revoked
            return
        if inner := [block for block in self.cleanups if block not in shared]:
            inner[0].held = asyncio.CancelledError(msg)
        else:
            super().cancel(msg)

    def cancelling(self) -> int:
        """Omits those from outside a block, which its timeouts and task groups would raise."""
        return self._cancels[tuple(self.cleanups)]

    def uncancel(self) -> int:
        self._cancels[tuple(self.cleanups)] = max(0, self.cancelling() - 1)
        remaining = self.cancelling()
        if self._ending and not self.cleanups:  # the earlier one may have been its own timeout
            self.end()
        return remaining


class Origin(NamedTuple):
    """The task that has started some work, and the timeouts around it at that time."""

    task: Task | None
    timeouts: tuple[asyncio.Timeout, ...]

    @classmethod
    def of(cls, task: Any) -> Origin:
        return cls(task, task.timeouts if task else ())

    @property
    def has_timed_out(self) -> bool:
        return any(timeout.expired() for timeout in self.timeouts)

    def is_excused(self, root: Task) -> bool:
        return self.has_timed_out or (self.task is not None and self.task.is_excused(root))


def enter_timeout(timeout: asyncio.Timeout) -> None:
    if isinstance(task := asyncio.current_task(), Task):
        task.timeouts += (timeout,)


def exit_timeout(timeout: asyncio.Timeout, *_: object) -> None:
    if isinstance(task := asyncio.current_task(), Task):
        task.timeouts = tuple(each for each in task.timeouts if each is not timeout)
