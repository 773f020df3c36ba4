"""Runs the step of an agent on the agent's event loop, and lets its threads finish."""

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from typing import Any

from .._engine.attempt import attempt_of
from .._engine.branches import ANYIO_THREAD_CALL, calls_of
from .._engine.frames import Position, position
from .._engine.tasks import anyio_shield
from .records import Where

# A task waits for a `def` tool in this call, or through it in ANYIO_THREAD_CALL. If a release
# renames one, a cancellation no longer waits for the tool.
_EXECUTOR_CALL = "pydantic_ai._utils.run_in_executor"
# AnyIO waits in these, instead of awaiting the thread directly.
_WAIT_CALLS = ["asyncio.tasks.wait", "asyncio.tasks._wait"]
# The calls in which the OpenAI Agents SDK waits for a `def` tool.
_OPENAI_CALLS = ["agents.tool._on_invoke_tool_impl", "asyncio.threads.to_thread"]

_run_task: ContextVar[weakref.ref[asyncio.Task[Any]] | None] = ContextVar(
    "holdfast_run_task", default=None
)


def note_run_task() -> None:
    """Precedes the run of an agent, in the task that a timeout around it would cancel."""
    task = asyncio.current_task()
    _run_task.set(weakref.ref(task) if task else None)


def loop_of(where: Where) -> asyncio.AbstractEventLoop:
    """Returns the event loop on which durable calls are made."""
    return where.frame.attempt.loop if isinstance(where, Position) else asyncio.get_running_loop()


async def run_on[T](
    loop: asyncio.AbstractEventLoop, function: Callable[[], Coroutine[Any, Any, T]]
) -> T:
    """Awaits a function on an event loop. If it is canceled, it waits until that has unwound.

    `run_sync` has a loop of its own, to which the model's connections belong.
    """
    here = asyncio.get_running_loop()
    if loop is here:
        return await function()
    task: asyncio.Task[T]
    done: asyncio.Future[None] = here.create_future()

    def start() -> None:
        nonlocal task
        task = loop.create_task(function())
        task.add_done_callback(finish)

    def finish(_: object) -> None:
        if not here.is_closed():  # the worker may have exited
            here.call_soon_threadsafe(done.set_result, None)

    def cancel() -> None:
        task.cancel()

    loop.call_soon_threadsafe(start)
    canceled = None
    while not done.done():
        try:
            with anyio_shield(canceled is not None):
                await asyncio.wait([done])
        except asyncio.CancelledError as error:
            if not canceled:
                loop.call_soon_threadsafe(cancel)
            canceled = error
    value = task.result()
    if canceled:
        raise canceled
    return value


async def sparing_threads[T](body: Callable[[], Awaitable[T]]) -> T:
    """Runs the body of a step. Its cancellation waits while a `def` tool is running.

    Canceling the task leaves the thread behind, with an effect that is never recorded. A timeout
    still does so: with the tool's result, the agent would carry on past its deadline. But if
    the step has a permit, that lasts as long as the thread, whose result is then dropped.
    """
    inside = position.get()
    if inside is None:  # a workflow needs none of this
        return await body()
    frame = inside.frame
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    attempt, over = attempt_of(frame), False
    latest_failure, run_task = attempt.journal.latest_failure, _run_task.get()

    def follows_failure() -> bool:
        """Tells the framework's reaction to an error, as in a parallel tool, from a timeout."""
        if not (frame.joined and frame.joined.cancelled()):  # it is the step's own timeout
            return False
        if attempt.journal.latest_failure != latest_failure:
            return True
        # An error outside of steps, like that of a hook, leaves no record.
        if run_task and (running := run_task()):
            return not running.cancelling() and not running.done()
        return False

    def cancel(after_failure: bool) -> None:
        if over:
            return
        stopping = after_failure or attempt.interrupter(Position(attempt.root))
        has_permit = frame.meter is not None and frame.meter.granted
        if (stopping or has_permit) and (thread := _awaited_thread(task)):
            frame.told |= not stopping
            # The callback runs after the task's next turn.
            thread.add_done_callback(lambda _: cancel(after_failure))
        else:
            frame.told = True
            task.cancel()
            _abandon_thread(task)

    def cancel_from_worker() -> None:
        if loop is attempt.loop:
            cancel(follows_failure())
        elif not over:
            loop.call_soon_threadsafe(cancel, follows_failure())

    frame.canceler = cancel_from_worker
    try:
        if frame.interrupted:
            raise asyncio.CancelledError
        return await body()
    finally:
        over = True


def _awaited_thread(task: asyncio.Task[Any]) -> asyncio.Future[Any] | None:
    calls = [name for name, _ in calls_of(task)]
    if calls[-3:] == [ANYIO_THREAD_CALL, *_WAIT_CALLS]:
        del calls[-2:]
    in_pydantic_ai = _EXECUTOR_CALL in calls and calls[-1] in (_EXECUTOR_CALL, ANYIO_THREAD_CALL)
    if in_pydantic_ai or calls[-2:] == _OPENAI_CALLS:
        return getattr(task, "_fut_waiter", None)
    return None


def _abandon_thread(task: asyncio.Task[Any]) -> None:
    """Lets a canceled task leave its `def` tool. AnyIO would wait for the tool."""
    frames = dict(calls_of(task))
    if _EXECUTOR_CALL in frames and ANYIO_THREAD_CALL in frames:
        future = frames[ANYIO_THREAD_CALL].f_locals.get("future")
        if asyncio.isfuture(future):
            future.cancel()
