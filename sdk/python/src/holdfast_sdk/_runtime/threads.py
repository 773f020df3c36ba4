"""Runs sync functions in threads."""

import asyncio
import contextlib
import contextvars
import inspect
import queue
import sys
import threading
from collections.abc import Callable
from types import FunctionType
from typing import Any

from . import io, thread_pool

Inbox = queue.SimpleQueue[thread_pool.Work | None]

# The inbox of a thread that is blocked in the current call. Its steps run in that thread, because
# database connections and transactions are often thread-local.
current_inbox: contextvars.ContextVar[Inbox | None] = contextvars.ContextVar("inbox", default=None)
# By thread, the task that waits for the function which it is running.
waiting_tasks: dict[int, asyncio.Task[Any] | None] = {}


def new_inbox() -> Inbox:
    """Returns the inbox of a thread that is about to block until a job's call returns."""
    io.check_can_block()
    return Inbox()


def is_async(function: Callable[..., object]) -> bool:
    if type(function) is FunctionType and function.__code__.co_flags & inspect.CO_COROUTINE:
        return True
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__
    )


def adopt_asgiref_locals() -> None:
    """Django keeps its time zone and language in these, which hide from any thread but their own.

    asgiref has no public way to hand them over, except by running the function itself.
    """
    if restore := getattr(sys.modules.get("asgiref.sync"), "_restore_context", None):
        restore(contextvars.copy_context())


class _Work:
    """One call of a function, for the current task."""

    def __init__(self, function: Callable[..., object], args: tuple[object, ...]) -> None:
        self._function, self._args = function, args
        self._task = asyncio.current_task()
        self._context = contextvars.copy_context()
        self._context.run(current_inbox.set, None)
        self.done: asyncio.Future[None] = asyncio.Future()
        # A future cannot carry every exception, such as StopIteration.
        self.value: Any = None
        self.error: BaseException | None = None

    def run(self) -> bool:
        thread = threading.get_ident()
        outer, waiting_tasks[thread] = waiting_tasks.get(thread), self._task
        try:
            self._context.run(adopt_asgiref_locals)
            self.value = self._context.run(self._function, *self._args)
        except BaseException as error:
            self.error = error
        if outer:
            waiting_tasks[thread] = outer
        else:
            del waiting_tasks[thread]
        return self.error is None

    def report(self) -> None:
        with contextlib.suppress(RuntimeError):  # the worker has stopped waiting and exited
            self.done.get_loop().call_soon_threadsafe(self.done.set_result, None)


async def in_thread[T](function: Callable[..., T], *args: object, reuse: bool) -> T:
    work = _Work(function, args)
    if inbox := current_inbox.get():
        current_inbox.set(None)
        inbox.put(work)
    else:
        thread_pool.start(work, reuse)
    await asyncio.shield(work.done)
    if work.error is not None:
        raise work.error
    value: T = work.value
    return value


def thread_of(task: asyncio.Task[Any]) -> int | None:
    """Returns the thread whose function a task is waiting for. It is thread-safe."""
    return next((thread for thread, each in waiting_tasks.copy().items() if each is task), None)


async def in_new_thread[T](function: Callable[..., T], *args: object, reuse: bool) -> T:
    """Like `in_thread`, even if a thread is blocked in the current call."""
    current_inbox.set(None)
    return await in_thread(function, *args, reuse=reuse)
