"""Finds the handlers that do not return although their attempts are over.

It runs on the I/O thread, so it also finds one that blocks the worker's event loop.
"""

from __future__ import annotations

import asyncio
import math
import sys
import traceback
from collections.abc import Callable, Collection
from types import FrameType
from typing import Any

from .. import codes
from .._runtime.io import log, now
from .frames import Frame
from .state import AttemptState
from .threads import thread_of

_GRACE_SECONDS = 10.0
_REMINDER_SECONDS = 60.0


class HungHandlers:
    def __init__(self, slots: int, limit: int, on_change: Callable[[int], None]) -> None:
        self._slots, self._limit, self._on_change = slots, limit, on_change
        self._watched: set[AttemptState] = set()
        self._over_since: dict[AttemptState, float] = {}
        self._hung: set[AttemptState] = set()
        """It is replaced instead of changed, because the worker's event loop reads it."""
        self._reminded_at = -math.inf

    def watch(self, attempt: AttemptState) -> None:
        self._watched.add(attempt)

    def forget(self, attempt: AttemptState) -> None:
        """Stops watching an attempt once its handler has returned, which may outlast its slot."""
        if handler := attempt.root.runner:
            handler.add_done_callback(lambda _: self._watched.discard(attempt))
        else:
            self._watched.discard(attempt)

    def free_slots(self, attempts: Collection[AttemptState]) -> int:
        hung = self._hung
        busy = len(attempts) - len(hung.intersection(attempts)) if hung else len(attempts)
        return self._slots - busy - max(0, len(hung) - self._limit)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(_GRACE_SECONDS / 10)
            self._check()

    def _check(self) -> None:
        over = filter(_is_over, self._watched.copy())
        self._over_since = {each: self._over_since.get(each, now()) for each in over}
        hung = {each for each, since in self._over_since.items() if now() - since >= _GRACE_SECONDS}
        for attempt in hung - self._hung:
            _log_hung(attempt)
        if hung != self._hung:
            self._hung = hung
            self._on_change(len(hung))
        full = len(hung) >= self._slots + self._limit
        if full and now() - self._reminded_at >= _REMINDER_SECONDS:
            self._reminded_at = now()
            log.error("the worker takes no jobs, because %d handlers hang: restart it", len(hung))


def _is_over(attempt: AttemptState) -> bool:
    if attempt.root.runner is None:
        return False
    if attempt.outlives_lease:
        return attempt.halted
    return attempt.released or attempt.lease.lost


def _log_hung(attempt: AttemptState) -> None:
    frames = attempt.frames()
    frame = next((each for each in frames if not each.calls), frames[0])
    log.error(
        "job %s: %s hangs: it has not returned %g s after its attempt was over. Give its blocking"
        " calls a timeout, and let CancelledError pass. It is at:\n%s",
        attempt.lease.job_id,
        frame.description,
        _GRACE_SECONDS,
        _stack_of(attempt, frame).rstrip(),
    )


def _stack_of(attempt: AttemptState, frame: Frame) -> str:
    if (task := frame.runner) is None:
        return ""
    coroutine: Any = task.get_coro()
    blocks_loop = getattr(coroutine, "cr_running", False)
    thread = attempt.loop_thread if blocks_loop else thread_of(task)
    if thread and (innermost := sys._current_frames().get(thread)):
        return "".join(traceback.format_stack(innermost))
    stack: list[tuple[FrameType, int]] = []
    while code_frame := getattr(coroutine, "cr_frame", None):
        stack.append((code_frame, code_frame.f_lineno))
        coroutine = coroutine.cr_await
    return "".join(traceback.StackSummary.extract(iter(stack)).format())


def warn_unless_stopped(
    attempt: AttemptState,
    frame: Frame,
    after: str = "it timed out or was told to stop",
    advice: str = "give its blocking calls a timeout, or set attempt_timeout",
) -> asyncio.TimerHandle:
    """Returns a timer for a function that should stop. Its lease would be renewed for ever."""

    def warn() -> None:
        if frame.finished or frame.calls or attempt.released or attempt.lease.lost:
            return
        problem = f"{frame.description} still runs {_GRACE_SECONDS:g} s after {after}"
        message = f"{problem}, and keeps its job and a slot: {advice}"
        attempt.warn(codes.STEP_HUNG, message, frame.description)

    return attempt.loop.call_later(_GRACE_SECONDS, warn)
