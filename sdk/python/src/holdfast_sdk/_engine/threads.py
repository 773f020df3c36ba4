"""Runs sync functions in threads, and lets them call back into the worker's event loop."""

import asyncio
import contextlib
import contextvars
import queue
import sys
import threading
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, TypeVar
from weakref import WeakKeyDictionary, WeakValueDictionary

from . import thread_pool
from .tasks import Tasks

T = TypeVar("T")

_Inbox = queue.SimpleQueue[thread_pool.Work | None]

# The inbox of a thread that is blocked in the current call. Its steps run in that thread, because
# database connections and transactions are often thread-local.
_inbox: contextvars.ContextVar[_Inbox | None] = contextvars.ContextVar("inbox", default=None)
# By thread, the task that waits for the function which it is running.
_waiting: dict[int, "asyncio.Task[Any] | None"] = {}


class _Relay(NamedTuple):
    """The thread for which a task makes a call."""

    thread: int
    owner: int | None
    """The `id` of the task that waits for the thread, unless the handler has started it."""


_relays: "WeakKeyDictionary[asyncio.Task[Any], _Relay]" = WeakKeyDictionary()
# By thread, the task of its latest call.
_latest_relays: "WeakValueDictionary[int, asyncio.Task[Any]]" = WeakValueDictionary()


def _adopt_asgiref_locals() -> None:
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
        self._context.run(_inbox.set, None)
        self.done: asyncio.Future[None] = asyncio.Future()
        # A future cannot carry every exception, such as StopIteration.
        self.value: Any = None
        self.error: BaseException | None = None

    def run(self) -> bool:
        thread = threading.get_ident()
        outer, _waiting[thread] = _waiting.get(thread), self._task
        try:
            self._context.run(_adopt_asgiref_locals)
            self.value = self._context.run(self._function, *self._args)
        except BaseException as error:
            self.error = error
        if outer:
            _waiting[thread] = outer
        else:
            del _waiting[thread]
        return self.error is None

    def report(self) -> None:
        with contextlib.suppress(RuntimeError):  # the worker has stopped waiting and exited
            self.done.get_loop().call_soon_threadsafe(self.done.set_result, None)


async def in_thread(function: Callable[..., T], *args: object, reuse: bool) -> T:
    work = _Work(function, args)
    if inbox := _inbox.get():
        _inbox.set(None)
        inbox.put(work)
    else:
        thread_pool.start(work, reuse)
    await asyncio.shield(work.done)
    if work.error is not None:
        raise work.error
    value: T = work.value
    return value


def thread_of(task: "asyncio.Task[Any]") -> int | None:
    """Returns the thread whose function a task is waiting for. It is thread-safe."""
    return next((thread for thread, each in _waiting.copy().items() if each is task), None)


def caller_of(task: "asyncio.Task[Any]") -> int | None:
    """Returns the thread for which a task has made a call, unless that has moved on since."""
    if (relay := _relays.get(task)) is None:
        return None
    latest = _latest_relays.get(relay.thread, task)
    in_call = latest is not task and not latest.done()
    returned = relay.owner is not None and relay.owner != id(_waiting.get(relay.thread))
    return None if in_call or returned else relay.thread


async def in_new_thread(function: Callable[..., T], *args: object, reuse: bool) -> T:
    """Like `in_thread`, even if a thread is blocked in the current call."""
    _inbox.set(None)
    return await in_thread(function, *args, reuse=reuse)


def on_loop(loop: asyncio.AbstractEventLoop, tasks: Tasks, call: Callable[[], Awaitable[T]]) -> T:
    """Makes a call on the event loop, and runs its sync steps in this thread until it returns."""
    inbox: _Inbox = queue.SimpleQueue()
    thread = threading.get_ident()
    owner = _waiting.get(thread)
    outcome: list[Any] = [None, asyncio.CancelledError("the worker has stopped")]

    async def relay() -> None:
        _inbox.set(inbox)
        _adopt_asgiref_locals()
        tasks.branches.note_relay(owner)
        try:
            with tasks.parked(owner, loop.create_future()):
                outcome[:] = await call(), None
        except BaseException as error:
            outcome[1] = error

    def start() -> None:
        task = _latest_relays[thread] = loop.create_task(relay())
        _relays[task] = _Relay(thread, id(owner) if owner else None)
        task.add_done_callback(lambda _: inbox.put(None))

    loop.call_soon_threadsafe(start)
    while work := inbox.get():
        work.run()
        work.report()
    value: T
    value, error = outcome
    if error is not None:
        raise error
    return value
