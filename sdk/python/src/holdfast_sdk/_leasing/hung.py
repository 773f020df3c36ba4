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
from typing import Any, Protocol

from .._runtime.io import log, now
from .._runtime.threads import thread_of
from .leases import Lease

GRACE_SECONDS = 10.0
_REMINDER_SECONDS = 60.0


class Watched(Protocol):
    """An attempt. Its methods are thread-safe."""

    lease: Lease
    loop_thread: int

    def is_overdue(self) -> bool:
        """Reports whether the attempt is over, but one of its functions has not returned."""

    def busy_function(self) -> tuple[str, asyncio.Task[None] | None]:
        """Returns the description and the task of that function."""


class HungHandlers:
    def __init__(self, slots: int, limit: int, on_change: Callable[[int], None]) -> None:
        self._slots, self._limit, self._on_change = slots, limit, on_change
        self._watched: set[Watched] = set()
        self._over_since: dict[Watched, float] = {}
        self._hung: set[Watched] = set()
        """It is replaced instead of changed, because the worker's event loop reads it."""
        self._reminded_at = -math.inf

    def watch(self, attempt: Watched) -> None:
        self._watched.add(attempt)

    def forget(self, attempt: Watched, handler: asyncio.Task[None] | None = None) -> None:
        """Stops watching an attempt once its handler has returned, which may outlast its slot."""
        if handler:
            handler.add_done_callback(lambda _: self._watched.discard(attempt))
        else:
            self._watched.discard(attempt)

    def free_slots(self, attempts: Collection[Watched]) -> int:
        hung = self._hung
        busy = len(attempts) - len(hung.intersection(attempts)) if hung else len(attempts)
        return self._slots - busy - max(0, len(hung) - self._limit)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(GRACE_SECONDS / 10)
            self._check()

    def _check(self) -> None:
        over = (each for each in self._watched.copy() if each.is_overdue())
        self._over_since = {each: self._over_since.get(each, now()) for each in over}
        hung = {each for each, since in self._over_since.items() if now() - since >= GRACE_SECONDS}
        for attempt in hung - self._hung:
            _log_hung(attempt)
        if hung != self._hung:
            self._hung = hung
            self._on_change(len(hung))
        full = len(hung) >= self._slots + self._limit
        if full and now() - self._reminded_at >= _REMINDER_SECONDS:
            self._reminded_at = now()
            log.error("the worker takes no jobs, because %d handlers hang: restart it", len(hung))


def _log_hung(attempt: Watched) -> None:
    description, task = attempt.busy_function()
    log.error(
        "job %s: %s hangs: it has not returned %g s after its attempt was over. Give its blocking"
        " calls a timeout, and let CancelledError pass. It is at:\n%s",
        attempt.lease.job_id,
        description,
        GRACE_SECONDS,
        _stack_of(attempt, task).rstrip() if task else "",
    )


def _stack_of(attempt: Watched, task: asyncio.Task[None]) -> str:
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
