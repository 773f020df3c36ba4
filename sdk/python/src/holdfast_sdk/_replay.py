"""Records what a run of the handler does, and compares it with its earlier runs. Spec 9.11 to 9.13.

`Withholding` says what has to wait for a missing event, and `Ordering` does the waiting. If the
handler leaves the record, `Restarts` runs it again, or `_divergence` stops it or warns.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ._frames import Frame, Position
from ._io import now
from ._journal import end_path
from ._trace import Event, EventType, Order, Trace, name_of

if TYPE_CHECKING:
    from ._attempt import Attempt
    from ._calls import Call

# A function that spends longer between two events may be racing against a clock.
_DAWDLE_MS = 50


class Replay:
    def __init__(self, attempt: Attempt) -> None:
        self._attempt, job = attempt, attempt.lease.job
        self.trace = Trace()
        self.traced: bool = job.get("traced", False)
        self.strict: bool = self.traced and job["strict"]

    def order_for(self, frame: Frame) -> Order:
        outer = frame.caller.frame.order if frame.caller else None
        return Order(self.trace, frame.path, outer, self._attempt.withholding.absent)

    # Recording events.

    def note(
        self,
        frame: Frame,
        type: EventType,
        path: str = "",
        overlapped: bool = False,
        foreign: bool = False,
    ) -> None:
        if not self.traced or frame.returned:
            return
        if frame.unnoted:
            self._attempt.restarts.after_strike(frame)
            self.note_give_ups(frame)
        self._happen(frame, frame.event(type, path, overlapped, foreign))

    def note_give_ups(self, frame: Frame) -> None:
        """Records what the function has given up, now that it carries on instead of failing."""
        for event in frame.unnoted.values():
            self._happen(frame, event)
        frame.unnoted.clear()

    def note_retry(self, frame: Frame) -> None:
        # A strict run that has failed halfway through its replay has done nothing new.
        if not self.strictly(frame, frame.order.missing()):
            self._happen(frame, frame.event("retried"))

    def _happen(self, frame: Frame, event: Event) -> None:
        if self.traced and not self._attempt.halted:
            frame.order.happen(event)
            frame.active_ms = max(frame.active_ms, event.at_ms)
            if not frame.order.disordered:
                frame.early_since = None
            self._attempt.ordering.reconsider()

    # Making calls, and ending them.

    def admit(self, where: Position, path: str) -> bool:
        """Reports whether a call can begin, instead of being held. It may restart the handler."""
        attempt, frame = self._attempt, where.frame
        if attempt.kind.absent:
            attempt.kind.absent.discard(name_of(path))
        if frame.order.knows(path):
            attempt.restarts.check_overtaking(frame, path)
            attempt.tasks.branches.note_recorded_call()
            return True
        if frame.order.replays and self.is_new(frame, path):
            attempt.restarts.check_departure(frame)
        if self.holder(where) is None:
            return True
        attempt.root.first_held = attempt.root.first_held or path
        return False

    def note_call(self, where: Position, path: str, overlapped: bool) -> bool:
        """Notes that a call begins. Returns whether a clock may have led to it."""
        attempt, frame = self._attempt, where.frame
        paused = frame.paused and frame.task is not None  # a thread's calls always pause
        dawdled = self.strict and (paused or frame.elapsed_ms() - frame.active_ms > _DAWDLE_MS)
        new = (where.foreign or attempt.cancellation.requested) and self.is_new(frame, path)
        if not (new and attempt.cancellation.reaches(where)):
            self.note(frame, "called", path, overlapped=overlapped, foreign=where.foreign)
        if new and where.foreign and len(attempt.frames()) > 1:
            # It may belong to a running step, which no replay enters once that has finished.
            self.note(frame, "waived", path)
        return dawdled

    def events_before_start(self, call: Call) -> int:
        """Returns how many events must be stored before a step starts.

        If it is one of several paths, a replay could otherwise not tell which.
        """
        trace, frame = self.trace, call.where.frame
        branches = self.strict and (call.dawdled or trace.last_overlapped)
        if not branches and trace.last_gave_up < trace.stored:
            return 0
        called = trace.find("called", frame.path, call.path)
        return max(-1 if called is None else called, trace.last_gave_up) + 1

    def note_outcome(self, call: Call) -> None:
        frame = call.where.frame
        given_up = False
        if frame.order.replays:
            frame.delivered_at = now()
            given_up = self.give_up_of(call) is not None
            self._attempt.restarts.note_delivery(call, given_up)
        if self._attempt.journal.interrupted(call.path):
            # It may also be that of another function, which this one will never give up itself.
            given_up |= call.path in frame.abandoned or (not self.strict and self.is_untraced(call))
            frame.abandoned.add(call.path)
        # A `received` would keep later replays from waiting for the caller to give the call up.
        type: EventType = "gave_up" if given_up else "received"
        self.note(frame, type, call.path, call.overlapped)
        frame.watch_for_pause()
        # The function may be over before another task has a turn.
        self._attempt.cancellation.review()

    # Comparing with the earlier runs.

    def is_new(self, frame: Frame, path: str) -> bool:
        return not frame.order.knows(path) and path not in self._attempt.journal.calls

    def seems_removed(self, event: Event) -> bool:
        """Reports whether a deploy may have removed a call, because another job has not made it."""
        return not self.strict and name_of(event.path) in self._attempt.kind.absent

    def is_untraced(self, call: Call) -> bool:
        """Reports whether an older worker has recorded the outcome."""
        order = call.where.frame.order
        return call.was_done and not order.knows(call.origin) and not order.knows(call.path)

    def was_canceled(self, call: Call) -> bool:
        """Reports whether an earlier run has canceled a step that this one has not started."""
        frame, paths = call.where.frame, (call.path, end_path(call.path))
        given_up = any(frame.order.earlier("gave_up", path) is not None for path in paths)
        return given_up and call.path not in frame.started

    def missing(self, frame: Frame) -> int | None:
        """Returns the position of the first event that a function has yet to repeat."""
        unordered = not self.strict and self._attempt.lease.cancel_reason is not None
        return None if frame.concluded or unordered else frame.order.missing()

    def strictly(self, frame: Frame, position: int | None) -> bool:
        """Reports whether a function diverges unless it repeats an event."""
        if not self.strict or position is None or self._attempt.cancellation.reason is not None:
            return False
        return frame.order.binding(position)

    def holder(self, where: Position) -> Frame | None:
        """Returns the function whose missing events keep new calls from starting."""
        if not self.strict:
            return None
        for frame in where.frame.chain():
            if frame.order.replays and self.strictly(frame, self.missing(frame)):
                return frame
        return None

    def give_up_of(self, call: Call) -> int | None:
        """Returns the position of the `gave_up` that this run has yet to repeat for a call."""
        frame, order = call.where.frame, call.where.frame.order
        if call.path in frame.abandoned or call.path in frame.started:
            return None
        if order.earlier("received", call.path) is not None:
            return None
        position = order.earlier("gave_up", call.path)
        if position is None or self._attempt.journal.interrupted(call.path):
            return position
        # Otherwise a retry would repeat the timeout with which the function has failed.
        return position if order.acted_on(position) else None
