"""Delivers the cancellation of a job to one run of its handler. Spec 9.15."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator

from .._errors import is_cancellation
from .._runtime.blocks import contextmanager
from .._runtime.io import now
from .frames import CallState, Frame, Position
from .ordering import Ordering
from .replay import Replay
from .state import AttemptState
from .suspension import Suspension
from .tasks import start_untracked
from .withholding import Withholding

_DELIVERY_CHECK_SECONDS = 0.001
_CLEANUP_CHECK_SECONDS = 0.02


class Cancellation:
    """The handler first *receives* it, and can then read the reason. Its task is canceled next."""

    def __init__(
        self,
        attempt: AttemptState,
        replay: Replay,
        withholding: Withholding,
        ordering: Ordering,
        suspension: Suspension,
    ) -> None:
        self._attempt, self._root, self._replay = attempt, attempt.root, replay
        self._withholding, self._ordering, self._suspension = withholding, ordering, suspension
        self._noticed = self._from_start = False
        self._missed = False
        """The handler has failed before it had caught up, so its retry has to clean up."""
        self.unfinished = False
        """The attempt has failed for a reason that is not the handler's, and may pass."""
        self._canceling: asyncio.Task[None] | None = None
        self._task_canceled = False
        self._postponed = False
        """A cleanup block has kept the handler's task from being canceled."""
        self._blocked_on: object = None
        """What that task was awaiting then."""

    @property
    def known_to_handler(self) -> bool:
        told = self._root.told or (self._from_start and not self._missed)
        return self._attempt.cancel_requested and told and not self.unfinished

    def may_have_interrupted(self, where: Position) -> bool:
        """Reports whether it may have raised CancelledError in the code at a position."""
        return (self._task_canceled or self._postponed) and self._attempt.cancel_reaches(where)

    def spares(self, step: Frame) -> bool:
        """Reports whether a step must not be interrupted, because it is already cleaning up."""
        attempt, caller = self._attempt, step.caller
        if not step.open_cleanups or caller is None or attempt.cancel_reason is None:
            return False
        return attempt.cancel_reaches(caller) and attempt.lease.trusted() and not attempt.unwinding

    @contextmanager
    def cleanup(self, frame: Frame) -> Iterator[None]:
        """Surrounds a cleanup block, on any thread."""
        attempt = self._attempt
        for each in frame.chain():
            each.open_cleanups += 1
        try:
            yield
        finally:
            spared = self.spares(frame)
            for each in frame.chain():
                each.open_cleanups -= 1
            if spared and not frame.told:  # it may keep working
                attempt.loop.call_soon_threadsafe(attempt.stop_obstructed)
            if self._postponed and not self._root.open_cleanups:
                attempt.loop.call_soon_threadsafe(self._after_cleanups)

    def _after_cleanups(self) -> None:
        """Cancels the handler after all, unless a CancelledError may already be unwinding it."""
        root = self._root
        if root.task is None or self._attempt.halted:
            return
        if not root.told or self._awaited() is self._blocked_on:
            self._start_canceling()

    def _awaited(self) -> object:
        return getattr(self._root.task, "_fut_waiter", None)

    def notice(self, from_start: bool = False) -> None:
        if self._attempt.cancel_requested and not self._noticed:
            self._noticed, self._from_start = True, from_start
            if self.review() < math.inf:
                self._ordering.wake()

    def review(self) -> float:
        """Lets the handler receive it if that is due, and otherwise returns when to look again."""
        if not self._attempt.cancel_requested or self._attempt.cancel_received:
            return math.inf
        until = self._due_at()
        if now() < until:
            return until
        self.receive()
        return math.inf

    def _due_at(self) -> float:
        attempt, replay = self._attempt, self._replay
        if not attempt.strict or attempt.halted:
            return 0
        recorded = self._root.order.earlier("canceled")
        before = math.inf if recorded is None else recorded
        behind = (
            f for f in attempt.frames() if (p := replay.missing(f)) is not None and p < before
        )
        frame = next(behind, None)  # a wide job cannot afford to look at each
        return min(self._withholding.expiry_of(frame), attempt.catch_up_deadline) if frame else 0

    def precedes_until(self, call: CallState) -> float | None:
        """Withholds an outcome that the first run got after the cancellation."""
        recorded = self._root.order.earlier("canceled") if self._attempt.cancel_withheld else None
        if recorded is None or call.where.frame.order.place(call.path) < recorded:
            return None
        return self._withheld_until()

    def _withheld_until(self) -> float | None:
        return max(self._due_at(), now()) if self._attempt.cancel_withheld else None

    def receive(self) -> None:
        self._attempt.cancel_received = True
        self._replay.note(self._root, "canceled")
        # A replay is canceled at its first call that cannot proceed, because it may need to get
        # into a `try` block first. That call may never come if the first run was not in one.
        if not self._from_start or self._struck_outside_calls():
            self._start_canceling()

    def _struck_outside_calls(self) -> bool:
        replay, order = self._replay, self._root.order
        recorded = order.earlier("canceled")
        if not self._attempt.strict or recorded is None:
            return False
        later = (order[p] for p in replay.trace.functions[""] if recorded < p < order.end)
        following = next(later, None)
        return following is not None and following.type == "called"

    async def deliver(self) -> None:
        """Returns when the handler's task has been canceled, unless it is cleaning up."""
        if self.review() < math.inf:
            await self._ordering.wait(self._ordering.gate(self._withheld_until))
        await asyncio.shield(self._start_canceling())

    def _start_canceling(self) -> asyncio.Task[None]:
        if self._canceling is None or self._canceling.done():
            self._canceling = start_untracked(self._cancel_handler())
        return self._canceling

    async def _cancel_handler(self) -> None:
        attempt = self._attempt
        # Cleanup code needs the outcomes that other tasks are still replaying.
        while True:
            quiet = await self._suspension.settle()
            if quiet and not self._ordering.busy:
                break
            await asyncio.sleep(_DELIVERY_CHECK_SECONDS)
        # Canceling from the top unwinds task groups, which ignore a canceled member.
        if not self._task_canceled and not self._root.open_cleanups:
            self._task_canceled = True
            self._root.cancel_task()
            await attempt.tasks.settle()
        elif not self._task_canceled and not self._postponed:
            self._postponed = True
            self._blocked_on = self._awaited()
        attempt.stop_obstructed()

    def note_failure(self, error: BaseException) -> None:
        """Applies to an error of the handler that is retried."""
        attempt = self._attempt
        self._missed = attempt.cancel_withheld
        if self._from_start and not is_cancellation(error):
            self._missed |= bool(attempt.journal.unreached())

    async def finish_cleanups(self, frame: Frame) -> None:
        """Waits for the other branches of a canceled gather, which raises after the first."""
        attempt = self._attempt
        if frame.caller and (attempt.cancel_withheld or not attempt.cancel_reaches(frame.caller)):
            return
        while attempt.cancel_requested and not attempt.halted:
            await attempt.tasks.settle()
            if not frame.open_cleanups and not frame.calls:
                return
            with attempt.tasks.parked(asyncio.current_task(), attempt.loop.create_future()):
                await asyncio.sleep(_CLEANUP_CHECK_SECONDS)
