"""Rejects I/O and threads in workflow code, and fixes the orders that addresses would decide.

The patches apply to the whole process once it runs a workflow, but act only during a turn.
"""

import asyncio
import functools
import gc
import importlib
import itertools
import logging
import sys
import threading
import warnings
from collections.abc import Callable, Iterable
from typing import Any

from .._runtime import databases
from .._runtime.stack import is_ours
from . import lines
from .loop import Loop, outside, running
from .tasks import Task, enter_timeout, exit_timeout
from .workflow import Aborted, position

_IN_A_STEP = "move it into a function, and call that with run.step"
_IN_A_THREAD = "pass the sync function to run.step, which runs it in a thread"
_OR_OUTSIDE = ". For logs and metrics only, use outside_workflow(), which runs in every replay"
_OPEN_CONNECTION = "an open connection"
_EVENTS = {
    "socket.connect": ("a network connection", _IN_A_STEP + _OR_OUTSIDE),
    "socket.getaddrinfo": ("a network connection", _IN_A_STEP + _OR_OUTSIDE),
    "http.client.send": ("an HTTP request", _IN_A_STEP + _OR_OUTSIDE),
    "sqlite3.connect": ("a database connection", _IN_A_STEP),
    "subprocess.Popen": ("a subprocess", _IN_A_STEP),
    "os.system": ("a subprocess", _IN_A_STEP),
    "time.sleep": ("time.sleep", "await asyncio.sleep, which is durable"),
    "holdfast.thread": ("a thread", _IN_A_THREAD + _OR_OUTSIDE),
    "holdfast.write": (_OPEN_CONNECTION, _IN_A_STEP + _OR_OUTSIDE),
    "holdfast.query": ("a database query", _IN_A_STEP),
    "holdfast.lock": ("a lock", "take it inside a step, or give the job a serial_key"),
    "holdfast.request": ("a call to the cluster", f"use run.spawn, or {_IN_A_STEP}"),
}
# What these packages do for their callers cannot influence a workflow.
_EXEMPT = {"importlib", "opentelemetry", "sentry_sdk", "logfire", "ddtrace"}
# An editor brings its own copy of these, so their frames look like those of the application.
_DEBUGGER = {"pydevd", "_pydevd_bundle"}
_LOOP_IO = ("add_", "connect_", "create_", "getaddr", "getname", "run_", "sock_", "subprocess_")


def _forbid(what: str, advice: str) -> None:
    loop = running()
    if loop and what is _OPEN_CONNECTION:
        # A retry would repeat the write, and an error here would leave the shared client stuck.
        loop.reject(f"workflow code has used {what}, and its write was sent", advice, final=True)
    elif loop:
        loop.reject(f"workflow code cannot use {what}", advice)
        raise Aborted


def _in_debugger() -> bool:
    return any(lines.package_of(frame) in _DEBUGGER for frame in lines.stack())


def _audit(event: str, _: object) -> None:
    if event in _EVENTS and running() and not _in_debugger():
        libraries = itertools.takewhile(lambda each: not lines.is_application(each), lines.stack())
        if _EXEMPT.isdisjoint(map(lines.package_of, libraries)):
            _forbid(*_EVENTS[event])


def _precede(owner: object, name: str, check: Callable[..., None]) -> None:
    """Calls `check` with the positional arguments whenever workflow code calls a function."""
    function = getattr(owner, name)

    @functools.wraps(function)
    def checked(*args: object, **options: object) -> object:
        if running():
            check(*args)
        return function(*args, **options)

    setattr(owner, name, staticmethod(checked) if hasattr(function, "__self__") else checked)


def _forbid_io(loop: Loop, /, *_: object, **__: object) -> None:
    _forbid("I/O", _IN_A_STEP)
    loop.reject_outsider()


def _forbid_polling(loop: Loop, /, *_: object) -> None:
    """A driver such as Psycopg has sent its query by the time that it waits for its socket."""
    _forbid(_OPEN_CONNECTION, _IN_A_STEP)
    _forbid_io(loop)


def _run_in_executor(loop: Loop, executor: object, func: Any, *args: object) -> object:
    """Runs structlog's async methods like its sync ones.

    They do not yield, or the log level would decide the order of tasks.
    """
    if not str(getattr(func, "__module__", "")).startswith("structlog."):
        _forbid_thread()
        loop.reject_outsider()
    # `create_future` would change the numbers, and so the order, of later futures.
    logged: asyncio.Future[object] = asyncio.Future(loop=loop)
    logged.set_result(func(*args))
    return logged


def _forbid_thread(*_: object) -> None:
    _forbid("a thread", _IN_A_THREAD)


def _check_chain(source: object, destination: object) -> None:
    if not asyncio.isfuture(source):
        _forbid_thread()


def _note_owner(primitive: Any, *_: object) -> None:
    primitive._holdfast_loop = running()


def _check_owner(primitive: object) -> None:
    """The wait for a lock that another job holds would look like a reason to suspend this one."""
    if getattr(primitive, "_holdfast_loop", None) is not running():
        advice = "create it in the workflow, use it inside a step, or give the step limit_keys"
        _forbid(f"an asyncio.{type(primitive).__name__} that jobs share", advice)


def _check_acquisition(lock: object) -> None:
    """Does not wait for contention, except with the lock of a library, which may have none."""
    callers = (f for f in lines.stack() if not is_ours(f) and lines.package_of(f) != "asyncio")
    if (caller := next(callers, None)) and lines.is_application(caller):
        _check_owner(lock)


def forbid_sharing(limiter_class: type, what: str, advice: str) -> None:
    """Lets workflow code acquire only those limiters of a library that it has created."""

    def check(limiter: object, *_: object) -> None:
        if getattr(limiter, "_holdfast_loop", None) is not running():
            _forbid(what, advice)

    _precede(limiter_class, "__init__", _note_owner)
    _precede(limiter_class, "acquire", check)


_interrupted_loops: list[Loop] = []


def _around_collection(phase: str, _: object) -> None:
    """The finalizer of any garbage may start a task on the running loop, as HTTP clients do."""
    if phase == "start" and (loop := running()):
        _interrupted_loops.append(loop)
        asyncio._set_running_loop(loop.outer)
    elif phase == "stop" and _interrupted_loops:
        asyncio._set_running_loop(_interrupted_loops.pop())


def _set_in_asyncio(items: Iterable[Any] = ()) -> set[Any]:
    """`as_completed` would start its coroutines in the order of a set."""
    if running() and sys._getframe(1).f_code.co_name in ("as_completed", "__init__"):
        items = [asyncio.ensure_future(item) for item in dict.fromkeys(items)]
    return set(items)


def _note_awaited(gathering: Any, *_: object) -> None:
    for child in gathering._children:
        if isinstance(child, Task):
            child.awaited = True


def _watch_dropped_coroutines(module: Any) -> None:
    """Python calls this hook for a coroutine that never began. A collection is outside any turn."""
    warn_with_origin = module._warn_unawaited_coroutine

    def on_drop(coroutine: Any) -> None:
        if not coroutine.cr_origin:  # Python's own warning would name this function's line
            message = f"coroutine {coroutine.__qualname__!r} was never awaited"
            warnings.warn(message, RuntimeWarning, stacklevel=2, source=coroutine)
            return
        where = position.get() if running() else None
        if where and lines.is_application(coroutine.cr_frame):
            caller = sys._getframe(1)
            is_immediate = coroutine.cr_origin[0][:2] == (
                caller.f_code.co_filename,
                caller.f_lineno,
            )
            # What a cancellation leaves unstarted is dropped with its traceback, in any task.
            if is_immediate or not where.workflow.loop.has_canceled:
                where.workflow.expect_await(coroutine.__name__, coroutine)
        warn_with_origin(coroutine)

    module._warn_unawaited_coroutine = on_drop


def _hash_of_gather(future: Any) -> int:
    in_workflow = isinstance(future.get_loop(), Loop)
    return hash(future._children[0]) if in_workflow else object.__hash__(future)


def _hash_of_scope(scope: Any) -> int:
    """AnyIO cancels inner scopes in the order of a set."""
    return hash(scope._host_task) if running() and scope._host_task else object.__hash__(scope)


def _silence_replays(logger_class: Any) -> None:
    handle = logger_class.handle

    @functools.wraps(handle)
    def handle_once(logger: logging.Logger, record: logging.LogRecord) -> None:
        where = position.get() if running() else None
        if where is None:
            handle(logger, record)
        elif not where.workflow.replaying:
            with outside():
                handle(logger, record)

    logger_class.handle = handle_once


@functools.cache
def _patch_python() -> None:
    private: Any = asyncio
    sys.addaudithook(_audit)
    gc.callbacks.append(_around_collection)
    _silence_replays(logging.Logger)
    _watch_dropped_coroutines(warnings)
    for name in vars(asyncio.AbstractEventLoop).keys() - vars(Loop).keys():
        if name.startswith(_LOOP_IO):
            setattr(Loop, name, _run_in_executor if name == "run_in_executor" else _forbid_io)
    for name in ("add_reader", "add_writer"):
        setattr(Loop, name, _forbid_polling)
    _precede(threading.Thread, "start", lambda _: sys.audit("holdfast.thread"))
    _precede(asyncio.futures, "_chain_future", _check_chain)
    _precede(private.mixins._LoopBoundMixin, "_get_loop", _check_owner)
    for primitive in ("Lock", "Semaphore", "Event", "Condition", "Queue"):
        _precede(getattr(asyncio, primitive), "__init__", _note_owner)
    for lock in (asyncio.Lock, asyncio.Semaphore):
        _precede(lock, "__aenter__", _check_acquisition)
    _precede(asyncio.Timeout, "__aenter__", enter_timeout)
    _precede(asyncio.Timeout, "__aexit__", exit_timeout)
    for name in ("__await__", "add_done_callback"):
        _precede(private.tasks._GatheringFuture, name, _note_awaited)
    for transport in (
        private.selector_events._SelectorSocketTransport,
        private.sslproto._SSLProtocolTransport,
    ):
        for name in ("write", "writelines"):
            _precede(transport, name, lambda *_: sys.audit("holdfast.write"))
    private.tasks.set = _set_in_asyncio
    private.tasks._GatheringFuture.__hash__ = _hash_of_gather


@functools.cache
def _patch_anyio() -> None:
    backend = importlib.import_module("anyio._backends._asyncio")
    backend.CancelScope.__hash__ = _hash_of_scope
    # Its threads bypass `run_in_executor`.
    _precede(backend.AsyncIOBackend, "run_sync_in_worker_thread", _forbid_thread)


def install(workflow: Callable[..., object]) -> None:
    lines.applications.add(workflow.__module__.partition(".")[0])
    _patch_python()
    databases.watch()
    if "anyio" in sys.modules:
        _patch_anyio()
