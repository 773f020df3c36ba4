"""Stops a worker on SIGTERM and SIGINT, and keeps its handlers out of forked children."""

import contextlib
import dis
import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor
from typing import Any

from . import callers
from .io import log

_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_EXIT_SECONDS = 5.0

_replaced: dict[int, Any] = {}
"""The host's handlers, while those of a worker are installed."""
_received: list[signal.Signals] = []
_forking = threading.local()
_inherited: callers.Caller | None = None
"""Where a job has forked this process, which may install handlers for children of its own."""


@contextlib.contextmanager
def stopping_with(stop: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` on the first signal in the block. A second one ends the process."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def on_signal(number: int, _: object) -> None:
        for each in _SIGNALS:
            signal.signal(each, signal.SIG_DFL)
        _received.append(signal.Signals(number))
        stop()

    for number in _SIGNALS:
        # A handler that was not installed from Python cannot be restored.
        _replaced[number] = signal.getsignal(number) or signal.SIG_DFL
        signal.signal(number, on_signal)
    try:
        yield
    finally:
        _restore()
        if _received:
            _expect_exit(_received.pop())


def _restore() -> None:
    while _replaced:
        signal.signal(*_replaced.popitem())


def _expect_exit(number: signal.Signals) -> None:
    message = (
        "the worker has stopped on %s, but the process is still running:"
        " stop its servers and threads when Worker.run returns"
    )
    timer = threading.Timer(_EXIT_SECONDS, log.warning, [message, number.name])
    timer.name, timer.daemon = "holdfast-exit", True
    timer.start()


def broke_pool(error: BaseException) -> bool:
    """Reports whether the signal that stops the worker has also killed a pool of processes."""
    return bool(_received) and isinstance(error, BrokenExecutor)


def raised_by_signal(error: BaseException) -> bool:
    """Reports whether an error is the host's reaction to a signal, which lands in any code."""
    handlers = [signal.getsignal(number) for number in _SIGNALS]
    codes = [getattr(getattr(each, "func", each), "__code__", None) for each in handlers]
    trace, instruction = error.__traceback__, ""
    while trace:
        code = trace.tb_frame.f_code
        if code in codes:
            return True
        instruction = dis.opname[code.co_code[trace.tb_lasti]]
        trace = trace.tb_next
    # Python's own handler has no frame, but it needs no `raise` statement either.
    interrupted = isinstance(error, KeyboardInterrupt) and instruction != "RAISE_VARARGS"
    return interrupted and signal.default_int_handler in handlers


# A forked child must die of SIGTERM, or multiprocessing waits for it for ever.


def _in_job() -> bool:
    return callers.current() not in (None, _inherited)


def _before_fork() -> None:
    _forking.mask = None
    if _replaced or _in_job():
        # Python discards a signal that arrives before the child has run its hooks.
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


def _after_fork() -> None:
    if _forking.mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _in_child() -> None:
    global _inherited
    _restore()
    if _in_job():  # a job's child is no copy of the host, whose loop must not get its signals
        _inherited = callers.current()
        signal.set_wakeup_fd(-1)
        if callable(signal.getsignal(signal.SIGTERM)):
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
