"""Finds the entry of a call that was made in another job's async context. Spec 9.12."""

from __future__ import annotations

from .attempt import Attempt
from .frames import Frame, Position
from .trace import ends_with


def identify(attempt: Attempt, where: Position, path: str) -> tuple[Position, str]:
    """Returns the position and path of a call, whether this run or an earlier one has lost them."""
    if where.foreign:
        found = _scoped_call(attempt, path)
    elif attempt.replay.trace.foreign and attempt.replay.is_new(where.frame, path):
        found = _foreign_call(attempt, path)
    else:
        found = None
    if found is None:
        return where, path
    frame, path = found
    return where._replace(frame=frame, scope=path.rpartition("/")[0]), path


def _scoped_call(attempt: Attempt, unscoped: str) -> tuple[Frame, str] | None:
    """Returns the first missing call, of any running function, whose path ends like this."""
    candidates = [
        (position, frame, path)
        for frame in attempt.frames()
        for position in frame.order.unmade_calls()
        if ends_with(path := frame.order[position].path, unscoped) and path not in frame.names
    ]
    return min(candidates, key=lambda each: each[0])[1:] if candidates else None


def _foreign_call(attempt: Attempt, scoped: str) -> tuple[Frame, str] | None:
    root = attempt.root
    for position in attempt.replay.trace.foreign:
        path = root.order[position].path
        if ends_with(scoped, path) and path not in root.names:
            return root, path
    return None
