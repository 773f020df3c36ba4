"""An event loop without a selector or a clock, which runs only during a turn."""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import itertools
import math
import sys
from collections.abc import AsyncGenerator, Callable, Iterator
from contextvars import Context
from typing import Any, NoReturn

from .._runtime.io import log
from .tasks import Task

MAX_ROUNDS = 10_000
SLEEP = "work.sleep"
TIMEOUT = "work.timeout"
AWAITS_OUTSIDE = (
    "code in outside_workflow() cannot await, make a call or wake the workflow",
    "move that out of the block, or into a step",
)


class _Future(asyncio.Future[Any]):
    __slots__ = ("number",)
    number: int

    def __hash__(self) -> int:
        return self.number


class Timer(asyncio.TimerHandle):
    """Is identified by its turn and position, so that a random delay replays."""

    path: str
    context: Context
    delay: float


class Loop(asyncio.AbstractEventLoop):
    def __init__(self, now: float, reject: Callable[..., None]) -> None:
        """`reject` gets a violation, and what to do instead."""
        self.now = now
        self.reject = reject
        self.turn = 0
        self.firing = ""
        """The path of the timeout that is the input of this turn, if any."""
        self.rounds = 0
        self.in_turn = False
        self.closed = False
        self.has_canceled = False
        """Some task has been canceled, also by a timeout."""
        self.is_outside = False
        """The current callback is in an `outside` block."""
        self.outer = asyncio.get_running_loop()
        self.task_numbers = itertools.count()
        self.tasks: dict[Task, None] = {}
        self.losers: set[Task] = set()
        """The running tasks that have lost a race, and have not been awaited since."""
        self.failed_tasks: list[Task] = []
        self.timers: dict[str, Timer] = {}
        self.generators: list[AsyncGenerator[Any, Any]] = []
        """These are retained, so that the garbage collector does not choose when they close."""
        self._numbers = itertools.count()
        self._ready: list[asyncio.Handle] = []
        self._deadlines: list[tuple[float, int, str]] = []
        self._positions: dict[str, int] = {}

    def take_turn(self, action: Callable[[], object]) -> None:
        """Calls `action`, and then runs callbacks until none is ready."""
        hooks = sys.get_asyncgen_hooks()
        origin_depth = sys.get_coroutine_origin_tracking_depth()
        outer_task = asyncio.current_task(self.outer)
        assert outer_task
        asyncio._leave_task(self.outer, outer_task)
        asyncio._set_running_loop(self)
        sys.set_asyncgen_hooks(self.generators.append, lambda generator: None)
        sys.set_coroutine_origin_tracking_depth(origin_depth or 1)
        self.in_turn = True
        self._positions = {}
        try:
            action()
            self._run_until_idle()
        finally:
            self.in_turn = False
            self.firing = ""
            sys.set_asyncgen_hooks(*hooks)
            sys.set_coroutine_origin_tracking_depth(origin_depth)
            asyncio._set_running_loop(self.outer)
            asyncio._enter_task(self.outer, outer_task)

    def _run_until_idle(self) -> None:
        """The limit is the same in every replay. What is still ready runs after the next input."""
        self.rounds = 0
        while self._ready and self.rounds < MAX_ROUNDS:
            self.rounds += 1
            batch, self._ready = self._ready, []
            for handle in batch:
                if not handle.cancelled():
                    handle._run()
                if self.is_outside:
                    self._recover_from_await()
            if self._ready and all(map(_only_polls, itertools.chain(self._ready, batch))):
                return

    def _recover_from_await(self) -> None:
        """A task has yielded in an `outside` block, which would now extend to the other tasks."""
        self.is_outside = False
        asyncio._set_running_loop(self)
        if task := asyncio.current_task(self):  # it could not leave by itself
            asyncio._leave_task(self, task)
        self.reject(*AWAITS_OUTSIDE)

    def next_timer(self) -> tuple[int, str]:
        """Returns the deadline in milliseconds and the path of the earliest timer, or zeros."""
        while self._deadlines:
            when, _, path = self._deadlines[0]
            if path in self.timers:
                return max(1, math.ceil(min(when, 2**40) * 1000)), path
            heapq.heappop(self._deadlines)
        return 0, ""

    def fire(self, path: str) -> None:
        self._ready.append(self.timers.pop(path))
        if path.startswith(TIMEOUT):
            self.firing = path

    def pause_timers(self) -> None:
        self._deadlines.clear()

    def start_timer(self, timer: Timer) -> None:
        """After a continue, a timeout starts over, and a sleep keeps its deadline."""
        when = timer.when() if timer.path.startswith(SLEEP) else self.now + timer.delay
        if when < math.inf:
            heapq.heappush(self._deadlines, (when, next(self._numbers), timer.path))

    def reject_outsider(self) -> NoReturn:
        """Also raises the message, because the caller may be a step of another job."""
        violation = "a client that was created in workflow code is used outside it"
        advice = "create an async client, such as an aiohttp session, inside the step that uses it"
        self.reject(violation, advice)
        raise RuntimeError(f"{violation}: {advice}")

    # The interface of asyncio.

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]
        handle = asyncio.Handle(callback, args, self, context)
        if asyncio._get_running_loop() is self:
            self._ready.append(handle)
        elif self.is_outside:
            self.reject(*AWAITS_OUTSIDE)
            self._ready.append(handle)  # or its task could not be unwound
        else:  # it must not raise, because the caller may be another job
            self.reject(
                "a step, thread or other job has woken the workflow",
                "share no lock, event, queue or future with them, and use a signal or a result",
            )
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Timer:  # type: ignore[override]
        if running() is not self:
            self.reject_outsider()
        timer = Timer(self.now + delay, callback, args, self, context)
        # Sleeps are counted apart, so that a deploy can put a timeout around one.
        sleeps = getattr(callback, "__name__", "") == "_set_result_unless_cancelled"
        scope = SLEEP if sleeps else TIMEOUT
        self._positions[scope] = self._positions.get(scope, 0) + 1
        timer.path = f"{scope}/{self.turn}.{self._positions[scope]}"
        timer.context = timer._context  # type: ignore[attr-defined]
        timer.delay = delay
        self.timers[timer.path] = timer
        self.start_timer(timer)
        return timer

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Timer:  # type: ignore[override]
        return self.call_later(when - self.now, callback, *args, context=context)

    def _timer_handle_cancelled(self, timer: Timer) -> None:
        self.timers.pop(timer.path, None)

    def create_future(self) -> asyncio.Future[Any]:
        future = _Future(loop=self)
        future.number = next(self._numbers)
        return future

    def create_task(self, coro: Any, **options: Any) -> Task:
        task = Task(coro, self, **options)
        self.tasks[task] = None
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: Task) -> None:
        del self.tasks[task]
        self.losers.discard(task)
        if task._log_traceback:
            self.failed_tasks.append(task)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.closed:
            log.error("in a workflow: %s", context["message"], exc_info=context.get("exception"))

    def get_debug(self) -> bool:
        return False

    def get_task_factory(self) -> None:
        return None

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False


def _only_polls(handle: Any) -> bool:
    """A canceled scope of AnyIO reschedules itself until its tasks end, which is no progress."""
    return getattr(handle._callback, "__name__", "") == "_deliver_cancellation"


def running() -> Loop | None:
    """Returns the loop if the caller is workflow code."""
    loop = asyncio._get_running_loop()
    return loop if isinstance(loop, Loop) else None


@contextlib.contextmanager
def outside() -> Iterator[None]:
    """Exempts code that cannot influence the workflow, such as a log handler, from its rules."""
    loop = running()
    if loop:
        loop.is_outside = True
        asyncio._set_running_loop(loop.outer)
    try:
        yield
    finally:
        if loop and loop.is_outside:
            loop.is_outside = False
            asyncio._set_running_loop(loop)


def outside_workflow() -> contextlib.AbstractContextManager[None]:
    """Lets a block of workflow code use I/O and threads, for logs and metrics only.

    The block runs in every replay, so put any other effect in a step. It cannot await, and the
    workflow must not depend on its results or errors. A task that it creates runs on the worker's
    event loop. Outside of workflow code, this has no effect.
    """
    return outside()
