"""Records what a run of the handler does, and compares it with its earlier runs. Spec 9.11 to 9.13.

`Withholding` says what has to wait for a missing event, and `Ordering` does the waiting. If the
handler leaves the record, `Restarts` runs it again, or `Divergence` stops it or warns.
"""

from __future__ import annotations

from .. import codes
from .._jobs.journal import end_path
from .._runtime.io import now
from .frames import CallState, Frame, Position
from .ordering import Ordering
from .state import AttemptState
from .trace import Event, EventType, Order, Trace, name_of

# A function that spends longer between two events may be racing against a clock.
_DAWDLE_MS = 50


class Replay:
    def __init__(self, attempt: AttemptState, ordering: Ordering) -> None:
        self._attempt, self._ordering = attempt, ordering
        self.trace = Trace()
        self.absent: set[str] = set()
        """The names that other jobs have missed, and that this run has awaited in vain too."""

    def begin(self, frame: Frame) -> None:
        """Starts a function's clock, and takes the trace so far as that of its earlier runs."""
        outer = frame.caller.frame.order if frame.caller else None
        frame.began = now()
        frame.order = Order(self.trace, frame.path, outer, self.absent)

    def watch_for_pause(self, frame: Frame) -> None:
        if frame.paused and self._attempt.strict:
            frame.paused = False
            self._attempt.loop.call_soon(setattr, frame, "paused", True)

    # Recording events.

    def note(
        self,
        frame: Frame,
        type: EventType,
        path: str = "",
        overlapped: bool = False,
        foreign: bool = False,
        deadline: bool = False,
    ) -> None:
        if frame.returned:
            return
        if frame.unnoted:
            self._attempt.after_strike(frame)
            self.note_give_ups(frame)
        self._happen(frame, frame.event(type, path, overlapped, foreign, deadline))

    def note_give_ups(self, frame: Frame) -> None:
        """Records what the function has given up, now that it carries on instead of failing."""
        for event in frame.unnoted.values():
            self._happen(frame, event)
        frame.unnoted.clear()

    def note_retry(self, frame: Frame) -> None:
        # A strict run that has failed halfway through its replay has done nothing new.
        if not self.strictly(frame, frame.order.missing()):
            self._happen(frame, frame.event("retried"))

    def waive(self, frame: Frame, missing: int, before: int) -> bool:
        """Stops waiting for the first missing event, unless a strict replay requires it."""
        order = frame.order
        if order.skippable(missing):
            self.note(frame, "waived", order[missing].path)
            return True
        if self.strictly(frame, missing):
            return False
        paths = [order[position].path for position in order.all_missing() if position < before]
        for path in paths:
            self.note(frame, "waived", path)
        frame.waived.update(paths)
        message = f"the replay has stopped waiting for {paths[0]!r}, and may take another path"
        self._attempt.warn(codes.REPLAY_TIMEOUT, message)
        return True

    def _happen(self, frame: Frame, event: Event) -> None:
        if not self._attempt.halted:
            frame.order.happen(event)
            frame.active_ms = max(frame.active_ms, event.at_ms)
            if not frame.order.disordered:
                frame.early_since = None
            self._ordering.reconsider()

    # Making calls.

    def note_call(self, where: Position, path: str, overlapped: bool) -> bool:
        """Notes that a call begins. Returns whether a clock may have led to it."""
        attempt, frame = self._attempt, where.frame
        paused = frame.paused and frame.task is not None  # a thread's calls always pause
        dawdled = attempt.strict and (paused or frame.elapsed_ms() - frame.active_ms > _DAWDLE_MS)
        new = (where.foreign or attempt.cancel_requested) and self.is_new(frame, path)
        if not (new and attempt.cancel_reaches(where)):
            self.note(frame, "called", path, overlapped=overlapped, foreign=where.foreign)
        if new and where.foreign and len(attempt.frames()) > 1:
            # It may belong to a running step, which no replay enters once that has finished.
            self.note(frame, "waived", path)
        return dawdled

    def events_before_start(self, call: CallState, sql: bool) -> int:
        """Returns how many events must be stored before a step starts.

        If it is one of several paths, a replay could otherwise not tell which. And only a SQL step
        itself can find what it has committed, so a canceled replay must enter what is around it.
        """
        trace, frame = self.trace, call.where.frame
        branches = self._attempt.strict and (call.dawdled or trace.last_overlapped)
        skippable = frame.caller is not None or call.where.item is not None
        hidden = sql and skippable and call.where.scope not in self._attempt.journal.parents
        if not branches and not hidden and trace.last_gave_up < trace.stored:
            return 0
        called = trace.find("called", frame.path, call.path)
        return max(-1 if called is None else called, trace.last_gave_up) + 1

    # Comparing with the earlier runs.

    def has_inner_calls(self, path: str) -> bool:
        """Applies to a step or a scope."""
        return path in self._attempt.journal.parents or path in self.trace.parents

    def is_new(self, frame: Frame, path: str) -> bool:
        return not frame.order.knows(path) and path not in self._attempt.journal.calls

    def seems_removed(self, event: Event) -> bool:
        """Reports whether a deploy may have removed a call, because another job has not made it."""
        return not self._attempt.strict and name_of(event.path) in self._attempt.kind.absent

    def is_untraced(self, call: CallState) -> bool:
        """Reports whether the outcome has no events, as in a journal of 0.3.0 or earlier."""
        order = call.where.frame.order
        return call.was_done and not order.knows(call.origin) and not order.knows(call.path)

    def was_canceled(self, call: CallState) -> bool:
        """Reports whether an earlier run has canceled a step that this one has not started."""
        frame, paths = call.where.frame, (call.path, end_path(call.path))
        given_up = any(frame.order.earlier("gave_up", path) is not None for path in paths)
        return given_up and call.path not in frame.started

    def missing(self, frame: Frame) -> int | None:
        """Returns the position of the first event that a function has yet to repeat."""
        unordered = not self._attempt.strict and self._attempt.lease.cancel_reason is not None
        return None if frame.concluded or unordered else frame.order.missing()

    def strictly(self, frame: Frame, position: int | None) -> bool:
        """Reports whether a function diverges unless it repeats an event."""
        if not self._attempt.strict or position is None or self._attempt.cancel_reason is not None:
            return False
        return frame.order.binding(position)

    def holder(self, where: Position) -> Frame | None:
        """Returns the function whose missing events keep new calls from starting."""
        if not self._attempt.strict:
            return None
        for frame in where.frame.chain():
            if frame.order.replays and self.strictly(frame, self.missing(frame)):
                return frame
        return None

    def give_up_of(self, call: CallState) -> int | None:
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
