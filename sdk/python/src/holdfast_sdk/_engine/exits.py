"""Keeps a job's SystemExit or KeyboardInterrupt from stopping the event loop, as asyncio would."""

import asyncio
import contextvars
import traceback
from collections.abc import Callable, Coroutine
from typing import Any, NoReturn, Protocol

from .. import codes
from .._runtime.signals import raised_by_signal
from .frames import Frame, position

EXITS = (SystemExit, KeyboardInterrupt)


class _Attempt(Protocol):
    loop: asyncio.AbstractEventLoop

    def stop(self) -> None: ...


def pass_to_host(attempt: _Attempt, error: BaseException) -> bool:
    """Releases the job and raises the error in the loop, if a signal of the host has caused it."""
    if not isinstance(error, EXITS) or not raised_by_signal(error):
        return False

    def throw() -> NoReturn:
        raise error

    attempt.stop()
    attempt.loop.call_soon(throw, context=contextvars.Context())
    return True


class Guarded(Coroutine[Any, Any, Any]):
    """The coroutine of a handler's task, whose exit becomes an ordinary error of that task.

    An `async def` around it would hide its state, and leave it unawaited if it is canceled early.
    """

    def __init__(self, coroutine: Any, frame: Frame) -> None:
        self._coroutine, self._frame = coroutine, frame
        self.held = False
        """Its task only yields to the event loop if it is resumed now."""

    def send(self, value: Any = None) -> Any:
        if self.held:
            return None
        return self._resume(self._coroutine.send, value)

    def throw(self, *error: Any) -> Any:
        return self._resume(self._coroutine.throw, *error)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Any:
        return self

    __next__ = send

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def _resume(self, method: Callable[..., Any], *args: Any) -> Any:
        try:
            return method(*args)
        except EXITS as error:
            if pass_to_host(self._frame.attempt, error):
                raise asyncio.CancelledError from None
            raise RuntimeError(f"a task raised {error!r}") from error
        finally:
            del args  # or a thrown error would be in a cycle with its traceback


def guard_callbacks(loop: Any) -> None:
    """Wraps each iteration of the loop for good. Only asyncio's own loops allow that."""
    if not hasattr(loop, "_run_once"):
        return

    def run_once() -> None:
        try:
            type(loop)._run_once(loop)
        except EXITS as error:
            frame = _owner_of_callback(error)
            if frame is None or raised_by_signal(error):
                raise
            frame.attempt.fail(codes.HANDLER_FAILED, f"a callback raised {error!r}")

    loop._run_once = run_once


def _owner_of_callback(error: BaseException) -> Frame | None:
    for code_frame, _ in traceback.walk_tb(error.__traceback__):
        if code_frame.f_code is asyncio.Handle._run.__code__:
            where = code_frame.f_locals["self"]._context.get(position)
            return where.frame if where else None
    return None
