"""Runs sync functions in threads, and lets them call back into the worker's event loop."""

import asyncio
import contextlib
import contextvars
import queue
import threading
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from ._tasks import Tasks

T = TypeVar("T")

_Inbox = queue.SimpleQueue[Callable[[], None] | None]

# The inbox of a thread that is blocked in the current call. Its steps run in that thread, because
# database connections and transactions are often thread-local.
_inbox: contextvars.ContextVar[_Inbox | None] = contextvars.ContextVar("inbox", default=None)
# The task that waits for the function which this thread is running.
_local = threading.local()


async def in_thread(function: Callable[..., T], *args: object) -> T:
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    # A future cannot carry every exception, such as StopIteration.
    done: asyncio.Future[tuple[Any, BaseException | None]] = loop.create_future()
    inbox, context = _inbox.get(), contextvars.copy_context()
    context.run(_inbox.set, None)

    def work() -> None:
        outer, _local.task = getattr(_local, "task", None), task
        outcome: tuple[Any, BaseException | None]
        try:
            outcome = context.run(function, *args), None
        except BaseException as error:
            outcome = None, error
        _local.task = outer
        with contextlib.suppress(RuntimeError):  # the worker has stopped waiting and exited
            loop.call_soon_threadsafe(done.set_result, outcome)

    if inbox:
        _inbox.set(None)
        inbox.put(work)
    else:
        # Unlike those of an executor, a daemon thread that hangs does not prevent a shutdown.
        threading.Thread(target=work, name="holdfast-handler", daemon=True).start()
    value: T
    value, error = await asyncio.shield(done)
    if error:
        raise error
    return value


async def in_new_thread(function: Callable[..., T], *args: object) -> T:
    """Like `in_thread`, even if a thread is blocked in the current call."""
    _inbox.set(None)
    return await in_thread(function, *args)


def on_loop(loop: asyncio.AbstractEventLoop, tasks: Tasks, call: Callable[[], Awaitable[T]]) -> T:
    """Makes a call on the event loop, and runs its sync steps in this thread until it returns."""
    inbox: _Inbox = queue.SimpleQueue()
    owner = getattr(_local, "task", None)
    outcome: list[Any] = [None, asyncio.CancelledError("the worker has stopped")]

    async def relay() -> None:
        _inbox.set(inbox)
        tasks.branches.note_relay(owner)
        try:
            with tasks.parked(owner, loop.create_future()):
                outcome[:] = await call(), None
        except BaseException as error:
            # A concurrent future would turn CancelledError into a class that is an Exception.
            outcome[1] = error

    asyncio.run_coroutine_threadsafe(relay(), loop).add_done_callback(lambda _: inbox.put(None))
    while work := inbox.get():
        work()
    value: T
    value, error = outcome
    if error:
        raise error
    return value
