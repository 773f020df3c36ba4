"""What a worker does differently under `holdfast job check`, and in a replay test.

Its transport leads to that command, which plays a node that stores nothing. The command also gives
the verdict. See docs/design/deploy-check.md.
"""

import asyncio
import os
from typing import Any

from .._errors import ClusterError
from .._transport.transport import CHECK_VARIABLE
from .._values.codec import shape_for
from .._values.renames import find_renamed
from .attempt import Attempt, attempt_of
from .frames import Position, position


def stop_if_complete(attempt: Attempt, where: Position) -> None:
    """Stops a handler that has made all recorded calls. The job may never have run what follows."""
    if not attempt.lease.job.get("stop_at_last_call") or attempt.halted:
        return
    if attempt.ordering.replaying or attempt.replay.missing(attempt.root) is not None:
        return
    if attempt.journal.reached_all():
        attempt.checked = True
        attempt.stop()
        if where.frame.task is asyncio.current_task():
            where.frame.canceler = lambda: None  # a second CancelledError would cut off a `finally`
        attempt.tell(where, attempt.root)


def suspect_renaming(
    attempt: Attempt, subject: str, value: object, data: Any, annotation: Any
) -> None:
    """Notes a field that seems renamed. Only a check does: the sender may always have done that."""
    if not attempt.transport.checking:
        return
    if found := find_renamed(value, data, shape_for(annotation), complete=False):
        advice = "if it was renamed, keep the old name as an alias; if not, declare both fields"
        attempt.journal.renamed = f"{subject} {found}: {advice}"


def reject(what: str) -> None:
    """Raises ClusterError in a worker under check, and in the handler of a replay test."""
    where = position.get()
    if os.environ.get(CHECK_VARIABLE) or (where and attempt_of(where.frame).transport.checking):
        message = f"{what} is not allowed during a deploy check or replay test"
        raise ClusterError("PermissionDenied", message)
