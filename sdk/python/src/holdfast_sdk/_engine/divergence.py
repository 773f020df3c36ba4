"""Deals with a recorded event that does not come: a strict replay stops, and a lenient one warns.

Spec 9.12 and 9.13.
"""

from __future__ import annotations

from .. import codes
from .._errors import IF_UNDONE, is_final, truncate
from .frames import Frame
from .replay import Replay
from .restarts import Restarts
from .state import AttemptState
from .trace import Event, name_of


class Divergence:
    def __init__(self, attempt: AttemptState, replay: Replay, restarts: Restarts) -> None:
        self._attempt, self._replay, self._restarts = attempt, replay, restarts

    def conclude(self, frame: Frame) -> None:
        """Checks a function that has just returned or failed."""
        attempt, order = self._attempt, frame.order
        if order.replays and not (frame.told or attempt.halted or attempt.cancel_requested):
            final = frame.error is None or is_final(frame.error)
            self._restarts.check_return(frame, final)
            if final:
                self._require_calls(frame)
            frame.told |= attempt.halted
        if frame.waived and not attempt.strict:
            uncalled = frame.waived - frame.names.keys()
            calls = (path for path in uncalled if order.earlier("called", path) is not None)
            attempt.kind.note_absent(map(name_of, calls))

    def _require_calls(self, frame: Frame) -> None:
        for position in frame.order.unmade_calls():
            if self._replay.strictly(frame, position) and not frame.order.skippable(position):
                self.diverge(frame.order[position], "returned")
                return

    def expire(self, frame: Frame, before: int, path: str = "") -> None:
        """Ends the wait for the first missing event, on behalf of what is due at a position.

        `path` is that of the call that is waiting, if it is known.
        """
        attempt, missing = self._attempt, frame.order.missing()
        assert missing is not None
        if attempt.cancel_withheld:
            attempt.receive_cancellation()
            return
        if self._replay.seems_removed(frame.order[missing]):
            self._replay.absent.add(name_of(frame.order[missing].path))
            return
        self._restarts.before_expiry()
        if not attempt.halted and not self._replay.waive(frame, missing, before):
            self.diverge(frame.order[missing], f"called {path!r}" if path else "waited")

    def diverge(self, missing: Event, did: str) -> None:
        attempt = self._attempt
        self._restarts.before_divergence()
        if attempt.halted:
            return
        found = f"called {attempt.root.first_held!r}" if attempt.root.first_held else did
        wanted = {"called": "call", "gave_up": "give up"}.get(missing.type, "get the outcome of")
        message = f"the replay {found}, but did not {wanted} {missing.path!r} as recorded"
        if attempt.short_of_time:
            message += ", in the time that the attempt timeout leaves"
        if step := self._skipped_step_around(missing):
            cause = f"the finished step {step!r} left that to a task or thread outside its context"
            remedy = "correct that, and run `holdfast job release --lenient` for this job"
            message += f". If {cause}, {remedy}. {IF_UNDONE}"
        attempt.fail(codes.REPLAY_DIVERGED, truncate(message))

    def _skipped_step_around(self, missing: Event) -> str | None:
        """Returns a step that was running at an event, and that the replay does not enter."""
        trace, journal = self._replay.trace, self._attempt.journal
        at = trace.find(missing.type, missing.step, missing.path) or 0
        for event in trace.events[:at]:
            if event[:2] != ("called", missing.step) or event.path == missing.path:
                continue
            ended = trace.find("received", event.step, event.path) or 0
            if ended > at and journal.calls.get(event.path, {}).get("type") == "step":
                return event.path
        return None
