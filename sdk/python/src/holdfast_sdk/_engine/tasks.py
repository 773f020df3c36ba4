"""Tracks the asyncio tasks of a handler, to tell when it can do nothing but wait.

Unless that is proven, a job is suspended only provisionally: a task may be on its way to a step
that sends the request whose reply the job waits for.
"""

import asyncio
import inspect
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from types import FrameType
from typing import Any

from .._runtime.blocks import contextmanager
from .._runtime.lazy import Lazy
from .as_completed import start_in_order
from .branches import (
    ANYIO,
    ANYIO_THREAD_CALL,
    Branches,
    calls_of,
    innermost_frame,
    timeouts_of,
    waiting_frame,
)
from .exits import Guarded
from .frames import Frame, position
from .unread import task_class

# An outcome takes about two iterations of the event loop to pass each gather or task group.
_SETTLE_ITERATIONS = 10

# The coroutines in which a task waits for other tasks. If a release of Python or AnyIO renames
# one, its callers count as busy, which only makes their suspension provisional.
_JOINS = {
    "asyncio.tasks": ("_wait", "wait_for"),
    "asyncio.taskgroups": ("__aexit__", "_aexit"),
    ANYIO: ("__aexit__",),
}
_SHIELD_CALLBACK = "shield.<locals>._outer_done_callback"


class Tasks:
    """The tasks of one attempt."""

    branches = Lazy(lambda _: Branches())

    def __init__(self) -> None:
        self._frames: dict[asyncio.Task[Any], Frame] = {}
        self._parked: dict[asyncio.Task[Any] | None, asyncio.Future[Any]] = {}
        self.joins: set[asyncio.Future[None]] = set()
        """The futures with which tasks wait for the functions of their steps."""
        self._known_threads: set[threading.Thread] | None = None

    def add(self, task: asyncio.Task[Any], frame: Frame) -> None:
        if task in self._frames:  # another factory is between two of the SDK's
            return
        creator = asyncio.current_task(task.get_loop())
        self._frames[task] = frame
        if creator and self._frames.get(creator) is frame:
            self.branches.add(task, creator)
        task.add_done_callback(self._frames.pop)

    def of(self, frame: Frame) -> Iterator[asyncio.Task[Any]]:
        return (task for task, owner in self._frames.items() if owner is frame)

    def watch_threads(self) -> None:
        """Makes the threads that start from now on count as branches of the handler."""
        self._known_threads = set(threading.enumerate())

    @property
    def concurrent(self) -> bool:
        return len(self._frames) > 1

    @contextmanager
    def parked(self, task: asyncio.Task[Any] | None, until: asyncio.Future[Any]) -> Iterator[None]:
        """Marks a task as idle until the future is done."""
        self._parked[task] = until
        try:
            yield
        finally:
            self._parked.pop(task, None)

    def seem_idle(self) -> bool:
        return self._all_idle(proof=False)

    def seems_idle(self, task: asyncio.Task[Any]) -> bool:
        return self._idle(task, proof=False)

    def proven_idle(self) -> bool:
        """Unlike `seem_idle`, it allows for timeouts, and for what the handler has not started."""
        if not self._all_idle(proof=True) or self._has_new_threads():
            return False
        tasks = (task for task, frame in self._frames.items() if not frame.finished)
        return not any(any(timeouts_of(task)) for task in tasks)

    def all_blocked(self) -> bool:
        """Reports whether each task is idle, or waits for an event, lock or queue with no timeout.

        Pydantic AI's tasks wait for each other like that. It proves nothing, because a callback or
        another job may release such a task.
        """
        tasks = (task for task, frame in self._frames.items() if not frame.finished)
        blocked = all(self._idle(task, proof=True) or self._blocked(task) for task in tasks)
        return blocked and not self._has_new_threads()

    def _blocked(self, task: asyncio.Task[Any]) -> bool:
        awaited, frame = getattr(task, "_fut_waiter", None), waiting_frame(task)
        if awaited is None or awaited.done() or frame is None:
            return False
        if any(self.branches.timeouts_around(task)):
            return False
        module = frame.f_globals.get("__name__")
        if module in ("asyncio.locks", "asyncio.queues") or self._follows_tasks(awaited):
            return True
        if not self._is_join(frame, proof=False) or frame.f_locals.get("timeout") is not None:
            return False
        return all(map(self._follows_tasks, frame.f_locals.get("fs", ())))

    def _follows_tasks(self, future: asyncio.Future[Any]) -> bool:
        """Looks through `gather` and `shield`, which the OpenAI Agents SDK puts around tasks."""
        inner = getattr(future, "_children", None) or _shielded_by(future)
        return all(map(self._follows_tasks, inner)) if inner else self._tracks([future])

    def busy_step(self) -> str | None:
        """Returns a step whose function is doing something besides waiting, if there is one."""
        steps = ((task, f) for task, f in self._frames.items() if f.caller and not f.finished)
        return next((f.path for task, f in steps if not self._idle(task, proof=False)), None)

    def _has_new_threads(self) -> bool:
        if self._known_threads is None:
            return False
        new = set(threading.enumerate()) - self._known_threads
        return any(not thread.name.startswith("holdfast-") for thread in new)

    def _all_idle(self, proof: bool) -> bool:
        # A task that outlives its step, such as that of a connection pool, is not replayed either.
        return all(f.finished or self._idle(task, proof) for task, f in self._frames.items())

    def _idle(self, task: asyncio.Task[Any], proof: bool) -> bool:
        if task in self._parked:
            return not self._parked[task].done()
        awaited = getattr(task, "_fut_waiter", None)
        if awaited is None or awaited.done():
            return False
        if awaited in self._frames or awaited in self.joins:
            return True
        if gathered := getattr(awaited, "_children", None):
            return self._tracks(gathered)
        if not proof and (shielded := _shielded_by(awaited)):
            return self._tracks(shielded)
        if not self._is_join(innermost_frame(task), proof):
            return False
        # AnyIO waits for a thread as if for a task.
        return ANYIO_THREAD_CALL not in dict(calls_of(task))

    def _is_join(self, join: FrameType | None, proof: bool) -> bool:
        if not join or join.f_code.co_name not in _JOINS.get(
            join.f_globals.get("__name__", ""), ()
        ):
            return False
        variables = join.f_locals
        return not proof or (
            variables.get("timeout") is None and self._tracks(variables.get("fs", ()))
        )

    def _tracks(self, futures: Iterable[asyncio.Future[Any]]) -> bool:
        return all(each.done() or each in self._frames for each in futures)

    async def settle(self) -> None:
        """Lets the tasks that are ready run."""
        for _ in range(_SETTLE_ITERATIONS if self.concurrent else 1):
            await asyncio.sleep(0)

    async def settle_leftovers(self) -> None:
        """Lets the tasks that the handler has left behind get to their next calls."""
        for _ in range(_SETTLE_ITERATIONS):
            if self._frames:
                await asyncio.sleep(0)


def _shielded_by(future: asyncio.Future[Any]) -> list[asyncio.Future[Any]]:
    """Only the closure of a shield's callback has its task. Without that, its caller is busy."""
    callbacks = (callback for callback, _ in getattr(future, "_callbacks", None) or ())
    shields = (each for each in callbacks if getattr(each, "__qualname__", "") == _SHIELD_CALLBACK)
    variables = (inspect.getclosurevars(each).nonlocals for each in shields)
    return [each["inner"] for each in variables if "inner" in each]


class _TaskFactory:
    def __init__(self, previous: Any) -> None:
        self._previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> Any:
        context = options.get("context")
        where = position.get() if context is None else context.get(position)
        if where is None and self._previous:
            return self._previous(loop, coro, **options)
        if where is None or not asyncio.iscoroutine(coro):
            return asyncio.Task(coro, loop=loop, **options)
        frame = where.frame
        return start_in_order(coro, frame, lambda each: self._create(loop, each, frame, options))

    def _create(
        self, loop: asyncio.AbstractEventLoop, coro: Any, frame: Frame, options: dict[str, Any]
    ) -> Any:
        # A task that starts eagerly would get its first outcome before its siblings exist.
        options.pop("eager_start", None)
        if self._previous:
            guarded = Guarded(coro, frame)
            guarded.held = True  # any factory may start it eagerly all the same
            task = self._previous(loop, guarded, **options)
            guarded.held = False
        else:
            # The task of a function handles exits itself.
            if frame.runner is not None or frame.finished:
                coro = Guarded(coro, frame)
            task = task_class(coro)(coro, loop=loop, **options)
        frame.attempt.add_task(task, frame)
        return task


def track_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Wraps the loop's task factory for good, because other workers may share the loop.

    The application may replace the factory at any time, so this precedes each attempt.
    """
    previous = loop.get_task_factory()
    if previous in (asyncio.eager_task_factory, _eager_factory):
        loop.set_task_factory(_eager_factory)
    elif not isinstance(previous, _TaskFactory):
        loop.set_task_factory(_TaskFactory(previous))


# AnyIO breaks on an eager factory that it does not recognize, such as a wrapped one.
_eager_factory: Any = asyncio.create_eager_task_factory(
    lambda coro, *, loop, **options: _TaskFactory(None)(loop, coro, **options)
)


def anyio_shield(condition: bool = True) -> AbstractContextManager[object]:
    """Surrounds an await with which a task that has been canceled finishes its work.

    asyncio cancels a task once, but AnyIO does so again at every await in a canceled scope. A loop
    that retries the await would spin. The cancellations of asyncio still pass.
    """
    if not condition or ANYIO not in sys.modules:
        return nullcontext()
    scope: AbstractContextManager[object] = sys.modules["anyio"].CancelScope(shield=True)
    return scope


def start_untracked(coroutine: Any) -> asyncio.Task[Any]:
    """Starts a task of the SDK from a handler's context, without a factory that may be eager."""
    token = position.set(None)
    try:
        return asyncio.Task(coroutine)
    finally:
        position.reset(token)
