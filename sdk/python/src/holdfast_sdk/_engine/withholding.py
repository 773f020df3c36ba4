"""Says how long a call or its outcome has to wait, in one run of the handler. Spec 9.12.

The methods whose names end in `until` return a time, or None if nothing has to wait.
"""

from __future__ import annotations

import math

from .._runtime.io import now
from .divergence import Divergence
from .frames import CallState, Frame, Position
from .replay import Replay
from .restarts import PATIENCE_MS, Mode, Restarts
from .state import AttemptState


class Withholding:
    def __init__(
        self, attempt: AttemptState, replay: Replay, restarts: Restarts, divergence: Divergence
    ) -> None:
        self._attempt, self._replay = attempt, replay
        self._restarts, self._divergence = restarts, divergence
        longest = math.inf if attempt.strict else attempt.delays.expiry
        self._budget = min(longest, attempt.timeout / 2)
        """How long it may still wait for timeouts in the instant mode."""
        self._spent_until = 0.0

    def held_until(self, where: Position) -> float | None:
        """Applies to a new call."""
        while not self._attempt.obstacle(where) and (frame := self._replay.holder(where)):
            if until := self._await_missing(frame, frame.order.end):
                return until
        return None

    def start_withheld_until(self, call: CallState) -> float | None:
        """Applies to a step that an earlier run has canceled, and that has no outcome.

        If the function has acted on that, it cancels the step again before nothing is missing.
        """
        frame = call.where.frame
        while not self._attempt.obstacle(call.where) and self._replay.missing(frame) is not None:
            if until := self._await_missing(frame, frame.order.end):
                return until
        return None

    def withheld_until(self, call: CallState) -> float | None:
        """Applies to the outcome of a call, and to a wait that has none yet."""
        frame, order = call.where.frame, call.where.frame.order
        if not order.replays:
            return None
        self._restarts.after_strike(frame)
        place = order.place(call.path)
        while not self._attempt.obstacle(call.where):
            missing = self._replay.missing(frame)
            if missing is None or missing >= place:
                return self._await_give_up(call)
            limit = self._limit(call, missing)
            if now() >= limit:
                return self._await_give_up(call)
            if until := self._await_missing(frame, place, call.path):
                call.withheld_since = call.withheld_since or now()
                call.withheld_for = missing
                return min(until, limit)
        return None

    def _limit(self, call: CallState, missing: int) -> float:
        """Returns the time at which an outcome stops waiting for a missing event."""
        frame, order, restarts = call.where.frame, call.where.frame.order, self._restarts
        if self._replay.strictly(frame, missing):
            return math.inf
        if missing >= restarts.hurried.get(call.path, math.inf):
            return 0
        if restarts.hurries_all and order.earlier("received", call.path) is not None:
            return call.began + call.took
        overlapped = order.overlapped(call.path, call.origin, call.overlapped)
        if self._replay.is_untraced(call) or not overlapped:
            return 0
        if not order.is_early(call.path):
            return math.inf
        frame.early_since = frame.early_since or now()
        return frame.early_since + self._attempt.delays.early + order.lead_ms(missing) / 1000

    def _await_missing(self, frame: Frame, before: int, path: str = "") -> float | None:
        """Returns when the first missing event expires, or deals with that and returns None."""
        self._restarts.after_strike(frame)
        missing = frame.order.missing()
        if missing is not None and self._replay.strictly(frame, missing):
            for slots in frame.maps:
                slots.unblock(missing, frame.order[missing].path)
        expires = self.expiry_of(frame)
        if now() < expires:
            return expires
        if not self._attempt.halted:
            self._divergence.expire(frame, before, path)
        return None

    def expiry_of(self, frame: Frame) -> float:
        """Returns when the first missing event expires. The first call for it starts its clock."""
        missing = frame.order.missing()
        assert missing is not None
        if frame.awaited[0] != missing:
            frame.awaited = missing, now()
        since, allowance = frame.awaited[1], self._allowance(frame, missing)
        if self._replay.seems_removed(frame.order[missing]):
            # The other job may only have taken another path.
            gap = frame.order.lead_ms(missing) / 1000
            allowance = min(allowance, gap + self._attempt.delays.early)
        return min(since + allowance, self._attempt.deadline_for(since))

    def _allowance(self, frame: Frame, position: int) -> float:
        """Returns for how many seconds the replay waits for an event."""
        order = frame.order
        ms = min(order[position].at_ms, PATIENCE_MS + order.since_previous_ms(position))
        return ms / 1000 + self._attempt.replay_timeout

    def _await_give_up(self, call: CallState) -> float | None:
        if (position := self._replay.give_up_of(call)) is None:
            return None
        attempt, frame = self._attempt, call.where.frame
        lasted = frame.order.lasted_ms(position) / 1000
        if call.budget is None and self._restarts.mode is Mode.INSTANT:
            call.budget = self._budget if lasted <= self._budget else 0
        call.due_since = call.due_since or now()
        allowance = max(self._allowance(frame, position), lasted + self._attempt.replay_timeout)
        spent = math.inf if call.budget is None else call.began + call.budget
        until = min(call.due_since + allowance, spent, attempt.deadline_for(frame.began))
        if now() < until:
            return until
        if until < spent and self._replay.strictly(frame, position):
            if attempt.cancel_withheld:
                attempt.receive_cancellation()
            else:
                self._divergence.diverge(frame.order[position], "waited")
        return None

    def spend_budget(self, call: CallState) -> None:
        self._budget -= now() - max(call.began, self._spent_until)  # concurrent calls share it
        self._spent_until = now()

    def paced_until(self, call: CallState) -> float | None:
        """Applies to an outcome whose turn has come."""
        attempt, frame, order = self._attempt, call.where.frame, call.where.frame.order
        if self._restarts.mode is not Mode.PACED or attempt.obstacle(call.where):
            return None
        if (received := order.earlier("received", call.path)) is None:
            return None
        ms = order[received].at_ms
        due = frame.began + (ms if self._attempt.strict else min(ms, PATIENCE_MS)) / 1000
        if order.knows(call.path):
            # A call that comes sooner than it did must not be paced beyond a timeout around it.
            due = min(due, call.began + call.took)
        due = min(due, attempt.deadline_for(frame.began))
        return due if now() < due else None
