"""The thread that makes all HTTP requests of the process.

Handlers cannot block its event loop, so heartbeats are sent on time, and a timeout always means
that the node was slow. It also lets sync and async callers share connections.
"""

import asyncio
import atexit
import concurrent.futures
import contextvars
import functools
import logging
import os
import selectors
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

import aiohttp

T = TypeVar("T")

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


class _Thread:
    def __init__(self) -> None:
        # A forked child would share an epoll instance with its parent, and could corrupt it.
        selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        self.loop = asyncio.SelectorEventLoop(selector)
        self.session: aiohttp.ClientSession | None = None
        self.thread = threading.Thread(target=self._run, name="holdfast-io", daemon=True)
        self.thread.start()

    def _run(self) -> None:
        self.loop.run_forever()


_lock = threading.Lock()
_thread: _Thread | None = None
# The threads of parent processes. Collecting one would shut down the parent's TLS connections.
_inherited: list[_Thread | None] = []


def _current() -> _Thread:
    global _thread
    with _lock:
        _thread = _thread or _Thread()
        return _thread


def _after_fork() -> None:
    global _lock, _thread
    _inherited.append(_thread)
    _lock, _thread = threading.Lock(), None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


@atexit.register
def _close() -> None:
    if _thread and (closing := _thread.session):
        _thread.session = None
        concurrent.futures.wait([start(closing.close())], timeout=1)


def session() -> aiohttp.ClientSession:
    """Returns the HTTP session, which only coroutines on the I/O thread may use."""
    thread = _current()
    if thread.session is None:
        # With a connection limit, callers that await results could starve the heartbeats.
        connector = aiohttp.TCPConnector(limit=0)
        thread.session = aiohttp.ClientSession(
            connector=connector, cookie_jar=aiohttp.DummyCookieJar()
        )
    return thread.session


def start(coroutine: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
    """Starts a coroutine on the I/O thread."""
    # Pooled connections retain their context, which must not keep a job's state alive.
    return contextvars.Context().run(asyncio.run_coroutine_threadsafe, coroutine, _current().loop)


def soon(callback: Callable[[], object]) -> None:
    """Calls a function on the I/O thread."""
    _current().loop.call_soon_threadsafe(callback, context=contextvars.Context())


def on_thread() -> bool:
    return threading.current_thread() is _current().thread


async def call(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the I/O thread, from any event loop."""
    if on_thread():
        return await coroutine
    return await asyncio.wrap_future(start(coroutine))


def block_on(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the I/O thread, and blocks until it has finished."""
    future = start(coroutine)
    try:
        return future.result()
    finally:
        future.cancel()  # after a KeyboardInterrupt
