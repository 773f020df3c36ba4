"""The thread that makes all HTTP requests of the process.

Handlers cannot block its event loop, so heartbeats are sent on time, and a timeout always means
that the node was slow. It also lets sync and async callers share connections.
"""

import _thread as threads
import asyncio
import atexit
import concurrent.futures
import contextlib
import contextvars
import encodings.idna  # noqa: F401 - or the first request imports it, and a fork may copy that lock
import functools
import logging
import os
import selectors
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from types import ModuleType
from typing import Any, cast

import aiohttp

from .pool import Pool

log = logging.getLogger("holdfast_sdk")


def _boot_clock() -> Callable[[], float]:
    if sys.platform == "linux":
        return functools.partial(time.clock_gettime, time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":  # noqa: RET505 - mypy needs the branches
        return functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    else:
        return time.monotonic


now = _boot_clock()
"""Returns seconds on the boot clock, which keeps running while the machine is suspended."""


def run_in_new_thread[T](
    loop: asyncio.AbstractEventLoop, function: Callable[..., T], *args: object
) -> asyncio.Future[T]:
    """Replaces the default executor, which stops working when the main thread has ended."""
    future: concurrent.futures.Future[T] = concurrent.futures.Future()
    future.set_running_or_notify_cancel()

    def work() -> None:
        try:
            future.set_result(function(*args))
        except BaseException as error:
            future.set_exception(error)

    try:
        # Thread.start would wait, and so let greenlets run. A greenlet in place of the thread would
        # never run under a loop that is older than gevent's patches.
        _unpatched("start_new_thread")(work, ())
    except RuntimeError:  # the interpreter is shutting down
        work()
    return asyncio.wrap_future(future, loop=loop)


def _unpatched(name: str, module: ModuleType = threads) -> Any:
    """With gevent's `_thread`, any blocking call of the program would stop the renewals."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey.get_original(module.__name__, name) if monkey else getattr(module, name)


def _create_gevent_hub() -> None:
    """Two threads must not create a process's first hubs at once.

    The first hub imports modules, and a thread that waits for an import lock needs a hub to wait.
    """
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_module_patched("threading"):
        sys.modules["gevent"].get_hub()


def _look_up(loop: asyncio.AbstractEventLoop, *address: object, **hints: int) -> Awaitable[Any]:
    """Avoids gevent's resolver, which would create a hub for each thread that looks up a name."""
    look_up = functools.partial(_unpatched("getaddrinfo", socket), *address, **hints)
    return run_in_new_thread(loop, look_up)


class _Thread:
    loop: asyncio.AbstractEventLoop

    def __init__(self) -> None:
        self._other_loop: asyncio.AbstractEventLoop | None = None
        self.session: aiohttp.ClientSession | None = None
        self._inbox: deque[Callable[[], object]] = deque()
        self._reads = 0
        self._woken_for = -1
        self._outboxes: dict[asyncio.AbstractEventLoop, list[Callable[[], None]]] = {}
        self.get_ident: Callable[[], int] = _unpatched("get_ident")
        self._error: Exception | None = None
        self._starting = _unpatched("allocate_lock")()
        self._starting.acquire()
        self.ident: int = _unpatched("start_new_thread")(self._run, ())
        self._starting.acquire()
        if self._error:
            raise self._error

    def post(self, callback: Callable[[], object], *, after_turn: bool = False) -> None:
        """Wakes the thread once for a burst, since each wake-up gives away the caller's GIL."""
        self._inbox.append(callback)
        if after_turn:
            asyncio.get_running_loop().call_soon(self._wake)
        else:
            self._wake()

    def _wake(self) -> None:
        # Unlike a flag, a count can be set after the wake-up, which Ctrl-C may prevent.
        reads = self._reads
        if self._inbox and self._woken_for != reads:
            self.loop.call_soon_threadsafe(self._read_inbox, context=contextvars.Context())
            self._woken_for = reads

    def _read_inbox(self) -> None:
        self._reads += 1
        for _ in range(len(self._inbox)):
            self.loop.call_soon(self._inbox.popleft())

    def reply(self, loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
        """Runs on this thread, and wakes another loop once for all the callbacks of a turn."""
        if loop not in self._outboxes:
            self.loop.call_soon(self._send_outbox, loop)
        self._outboxes.setdefault(loop, []).append(callback)

    def _send_outbox(self, loop: asyncio.AbstractEventLoop) -> None:
        callbacks = self._outboxes.pop(loop)
        with contextlib.suppress(RuntimeError):  # the caller's loop is already closed
            loop.call_soon_threadsafe(lambda: [callback() for callback in callbacks])

    def _run(self) -> None:
        """Creates the loop too, because gevent binds a selector to the thread that creates it."""
        try:
            threading.current_thread().name = "holdfast-io"
            # A forked child would share an epoll instance with its parent, and could corrupt it.
            selector: Any = getattr(selectors, "PollSelector", selectors.SelectSelector)()
            self._select, selector.select = selector.select, self._select_unseen
            loop: Any = asyncio.SelectorEventLoop(selector)
            loop.run_in_executor = lambda _, *call: run_in_new_thread(loop, *call)
            loop.getaddrinfo = functools.partial(_look_up, loop)
            self.loop = loop
        except Exception as error:
            self._error = error
            return
        finally:
            self._starting.release()
        self._other_loop = asyncio._get_running_loop()
        asyncio._set_running_loop(None)
        self.loop.run_forever()
        self.loop.close()

    def _select_unseen(self, timeout: float | None) -> Any:
        """Hides the loop while it waits.

        With eventlet, this thread is a greenlet, and the others run meanwhile. They all share
        asyncio's running loop, and Django refuses to query while it sees one.
        """
        asyncio._set_running_loop(self._other_loop)
        try:
            return self._select(timeout)
        finally:
            self._other_loop = asyncio._get_running_loop()
            asyncio._set_running_loop(self.loop)


# If first calls race, each starts a thread, and the first of this list serves them all.
_threads: list[_Thread] = []
# The threads of parent processes. Collecting one would shut down the parent's TLS connections.
_inherited: list[_Thread] = []


def _current() -> _Thread:
    """Takes no lock, since a greenlet, signal handler or finalizer could interrupt its holder."""
    if not _threads:
        started = _Thread()
        _threads.append(started)
        if started is not _threads[0]:
            started.post(started.loop.stop)
    return _threads[0]


def _after_fork() -> None:
    _inherited.extend(_threads)
    _threads.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


@atexit.register
def _close() -> None:
    if _threads and (closing := _threads[0].session):
        _threads[0].session = None
        BlockingCall(closing.close()).wait(1)


def session() -> aiohttp.ClientSession:
    """Returns the HTTP session, which only coroutines on the I/O thread may use."""
    thread = _current()
    if thread.session is None:
        thread.session = aiohttp.ClientSession(
            connector=Pool(), cookie_jar=aiohttp.DummyCookieJar()
        )
    return thread.session


def pool() -> Pool:
    """Returns the session's connections, which only the I/O thread may use."""
    return cast(Pool, session().connector)


def start[T](coroutine: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
    """Starts a coroutine on the I/O thread."""
    # Pooled connections retain their context, which must not keep a job's state alive.
    return contextvars.Context().run(asyncio.run_coroutine_threadsafe, coroutine, _current().loop)


def soon(callback: Callable[[], object]) -> None:
    """Calls a function on the I/O thread."""
    _current().post(callback)


def on_thread() -> bool:
    thread = _current()
    return thread.get_ident() == thread.ident


def can_block() -> bool:
    """Reports whether the I/O thread can run while the caller waits for it."""
    return not sys.is_finalizing() and not on_thread()


def check_can_block() -> None:
    if not can_block():
        raise RuntimeError(
            "a finalizer or log handler cannot make a blocking call on the SDK's I/O thread, or "
            "after that thread has stopped: close the object explicitly, or call in another thread"
        )


class _Call[T]:
    """Links a task on the I/O thread to a future of another event loop.

    Unlike `wrap_future` of `start`, it needs no third future with a lock. That future would cost a
    tenth of all that the SDK does for a job without steps.
    """

    _task: asyncio.Task[T]

    def __init__(self, coroutine: Coroutine[Any, Any, T], *, after_turn: bool = False) -> None:
        self.result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.result.add_done_callback(self._cancel)
        _current().post(functools.partial(self._begin, coroutine), after_turn=after_turn)

    def _begin(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._task = asyncio.create_task(coroutine)
        self._task.add_done_callback(self._report)

    def _cancel(self, result: asyncio.Future[T]) -> None:
        if result.cancelled():
            soon(lambda: self._task.cancel())  # `_begin` may not have run yet

    def _report(self, task: asyncio.Task[T]) -> None:
        error = None if task.cancelled() else task.exception()
        _current().reply(self.result.get_loop(), functools.partial(self._deliver, task, error))

    def _deliver(self, task: asyncio.Task[T], error: BaseException | None) -> None:
        if self.result.done():
            return
        self.result.remove_done_callback(self._cancel)
        if task.cancelled():
            self.result.cancel()
        elif error is not None:
            self.result.set_exception(error)
        else:
            self.result.set_result(task.result())


def future_of[T](coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
    """Like `start`, but returns a future of the running event loop."""
    return _Call(coroutine).result


def _announce(coroutine: Coroutine[Any, Any, Any], *, blocking: bool = False) -> None:
    """Lets the audit hook of workflows reject a request before it has an effect."""
    try:
        sys.audit("holdfast.request")
        if blocking:
            check_can_block()
    except BaseException:
        coroutine.close()
        raise


async def call[T](coroutine: Coroutine[Any, Any, T], *, after_turn: bool = False) -> T:
    """Runs a coroutine on the I/O thread, from any event loop.

    `after_turn` wakes the thread only after this turn of the caller's loop, so that the first call
    of a burst does not leave without the others.
    """
    if on_thread():
        return await coroutine
    _announce(coroutine)
    return await _Call(coroutine, after_turn=after_turn).result


class BlockingCall[T]:
    """Starts a task on the I/O thread, for which one other thread can wait.

    The I/O thread would need a lock to complete a concurrent future. A signal handler or finalizer
    could interrupt the holder of that lock, and then wait for the I/O thread with another call.
    """

    task: asyncio.Task[T]

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._running = threading.Lock()
        self._running.acquire()
        _create_gevent_hub()
        soon(functools.partial(self._begin, coroutine))

    def _begin(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self.task = asyncio.create_task(coroutine)
        self.task.add_done_callback(lambda _: self._running.release())

    def wait(self, timeout: float) -> bool:
        return self._running.acquire(timeout=timeout)


def block_on[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the I/O thread, and blocks until it has finished."""
    _announce(coroutine, blocking=True)
    call = BlockingCall(coroutine)
    try:
        while not call.wait(3600):  # without a timeout, gevent would report a deadlock
            pass
    except BaseException:  # such as KeyboardInterrupt
        soon(lambda: call.task.cancel())  # `_begin` may not have run yet
        raise
    return call.task.result()
