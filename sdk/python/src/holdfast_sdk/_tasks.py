"""Tracks the asyncio tasks of a handler, to tell when it can do nothing but wait.

Suspending a job whose task is still on its way to a step could make it wait for ever, for the reply
to a request that it has not sent.
"""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ._frames import Frame, position

# An outcome takes about two iterations of the event loop to pass each gather or task group.
_SETTLE_ITERATIONS = 10

# The coroutines in which a task waits for other tasks. If a release of Python or AnyIO renames
# one, its callers count as busy, which only delays their suspension.
_JOINS = {
    "asyncio.tasks": ("_wait", "wait_for"),
    "asyncio.taskgroups": ("__aexit__", "_aexit"),
    "anyio._backends._asyncio": ("__aexit__",),
}


class Tasks:
    """The tasks of one attempt."""

    def __init__(self) -> None:
        self._frames: dict[asyncio.Task[Any], Frame] = {}
        self._parked: dict[asyncio.Task[Any] | None, asyncio.Future[Any]] = {}
        self.activity = 0
        """Changes whenever a task starts, exits, or enters or leaves a call."""

    def add(self, task: "asyncio.Task[Any]", frame: Frame) -> None:
        self._frames[task] = frame
        self.activity += 1
        task.add_done_callback(self._remove)

    def _remove(self, task: "asyncio.Task[Any]") -> None:
        del self._frames[task]
        self.activity += 1

    @property
    def concurrent(self) -> bool:
        return len(self._frames) > 1

    @contextmanager
    def parked(
        self, task: "asyncio.Task[Any] | None", until: "asyncio.Future[Any]"
    ) -> Iterator[None]:
        """Marks a task as idle until the future is done."""
        self._parked[task] = until
        try:
            yield
        finally:
            self._parked.pop(task, None)

    def idle(self) -> bool:
        # A task that outlives its step, such as that of a connection pool, is not replayed either.
        return all(frame.finished or self._idle(task) for task, frame in self._frames.items())

    def _idle(self, task: "asyncio.Task[Any]") -> bool:
        if task in self._parked:
            return not self._parked[task].done()
        awaited = getattr(task, "_fut_waiter", None)
        if awaited is None or awaited.done():
            return False
        if awaited in self._frames:
            return True
        if gathered := getattr(awaited, "_children", None):
            return all(each.done() or each in self._frames for each in gathered)
        coroutine: Any = task.get_coro()
        while hasattr(getattr(coroutine, "cr_await", None), "cr_frame"):
            coroutine = coroutine.cr_await
        if (code := getattr(coroutine, "cr_frame", None)) is None:
            return False
        return code.f_code.co_name in _JOINS.get(code.f_globals.get("__name__"), ())

    async def settle(self) -> bool:
        """Lets the tasks that are ready run. Returns whether nothing happened meanwhile."""
        before = self.activity
        for _ in range(_SETTLE_ITERATIONS if self.concurrent else 1):
            await asyncio.sleep(0)
        return before == self.activity


class _TaskFactory:
    def __init__(self, previous: Any) -> None:
        self._previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> Any:
        context = options.get("context")
        where = position.get() if context is None else context.get(position)
        if where:
            # A task that starts eagerly would get its first outcome before its siblings exist.
            options.pop("eager_start", None)
        if self._previous:
            task = self._previous(loop, coro, **options)
        else:
            task = asyncio.Task(coro, loop=loop, **options)
        if where:
            where.frame.attempt.tasks.add(task, where.frame)
        return task


def track_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Wraps the loop's task factory for good, because other workers may share the loop."""
    previous = loop.get_task_factory()
    if sys.version_info >= (3, 12) and previous in (asyncio.eager_task_factory, _eager_factory):
        loop.set_task_factory(_eager_factory)
    elif not isinstance(previous, _TaskFactory):
        loop.set_task_factory(_TaskFactory(previous))


if sys.version_info >= (3, 12):
    # AnyIO breaks on an eager factory that it does not recognize, such as a wrapped one.
    _eager_factory: Any = asyncio.create_eager_task_factory(
        lambda coro, *, loop, **options: _TaskFactory(None)(loop, coro, **options)
    )


def start_untracked(coroutine: Any) -> "asyncio.Task[Any]":
    """Starts a task of the SDK from a handler's context."""
    token = position.set(None)
    try:
        return asyncio.create_task(coroutine)
    finally:
        position.reset(token)
