"""Deals with a recorded event that does not come: a strict replay stops, and a lenient one warns.

Spec 9.12 and 9.13.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ._errors import is_final, truncate
from ._frames import Frame
from ._trace import Event, name_of

if TYPE_CHECKING:
    from ._attempt import Attempt


def conclude(frame: Frame) -> None:
    """Checks a function that has just returned or failed."""
    attempt, order = frame.attempt, frame.order
    if order.replays and not (frame.told or attempt.halted or attempt.cancellation.requested):
        final = frame.error is None or is_final(frame.error)
        attempt.restarts.check_return(frame, final)
        if final:
            _require_calls(frame)
        frame.told |= attempt.halted
    frame.concluded = True
    if frame.waived and not attempt.replay.strict:
        uncalled = frame.waived - frame.names.keys()
        calls = (path for path in uncalled if order.earlier("called", path) is not None)
        attempt.kind.note_absent(map(name_of, calls))


def _require_calls(frame: Frame) -> None:
    for position in frame.order.unmade_calls():
        if frame.attempt.replay.strictly(frame, position) and not frame.order.skippable(position):
            diverge(frame.attempt, frame.order[position], "returned")
            return


def expire(frame: Frame, before: int) -> None:
    """Ends the wait for the first missing event, on behalf of what is due at a position."""
    attempt, missing = frame.attempt, frame.order.missing()
    assert missing is not None
    if attempt.cancellation.withheld:
        attempt.cancellation.receive()
        return
    if attempt.replay.seems_removed(frame.order[missing]):
        attempt.withholding.absent.add(name_of(frame.order[missing].path))
        return
    attempt.restarts.before_expiry()
    if not attempt.halted and not waive(frame, missing, before):
        diverge(attempt, frame.order[missing], "waited")


def waive(frame: Frame, missing: int, before: int) -> bool:
    """Stops waiting for the first missing event, unless a strict replay requires it."""
    attempt, order = frame.attempt, frame.order
    if order.skippable(missing):
        attempt.replay.note(frame, "waived", order[missing].path)
        return True
    if attempt.replay.strictly(frame, missing):
        return False
    paths = [order[position].path for position in order.all_missing() if position < before]
    for path in paths:
        attempt.replay.note(frame, "waived", path)
    frame.waived.update(paths)
    message = f"the replay has stopped waiting for {paths[0]!r}, and may take another path"
    attempt.warn("replay_timeout", message)
    return True


def diverge(attempt: Attempt, missing: Event, did: str) -> None:
    attempt.restarts.before_divergence()
    if attempt.halted:
        return
    found = f"called {attempt.root.first_held!r}" if attempt.root.first_held else did
    wanted = {"called": "call", "gave_up": "give up"}.get(missing.type, "get the outcome of")
    message = f"the replay {found}, but did not {wanted} {missing.path!r} as recorded"
    if attempt.short_of_time:
        message += ", in the time that the attempt timeout leaves"
    attempt.fail("replay_diverged", truncate(message))
