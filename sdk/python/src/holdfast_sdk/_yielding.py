"""Gives up the slot of a job that waits for room in the state or for the value store. Spec 9.4."""

import random

from ._advance import Advancer
from ._io import log, now
from ._state import AttemptState
from ._transfers import Transfers

_PATIENCE_SECONDS = 1
_DELAY_MS = 1000
_MAX_DELAY_MS = 10_000


def try_yield(
    attempt: AttemptState, advancer: Advancer, transfers: Transfers, blocked_at: float
) -> bool:
    number = attempt.lease.job["attempt"]
    # Jobs that come back only to find the same obstacle would together keep all slots busy.
    probing = number > 1 and not transfers.succeeded
    due = probing or now() - blocked_at >= _PATIENCE_SECONDS
    if due and _can_replay(attempt) and not advancer.holds_work():
        log.info(
            "job %s: postponed: the state is full or the value store is unavailable",
            attempt.lease.job_id,
        )
        delay = min(number * _DELAY_MS, _MAX_DELAY_MS)
        attempt.yielded = True
        attempt.halt(
            {"failure": {"snooze": True, "retry_after_ms": random.randint(delay // 2, delay)}}
        )
    return attempt.yielded


def _can_replay(attempt: AttemptState) -> bool:
    root = attempt.root
    if attempt.halted or attempt.released or attempt.cancel_requested:
        return False
    if attempt.lease.job["confirm_start"] or root.concluded or root.given_up or attempt.unrecorded:
        return False
    # Records are sent in the background, while the handler may be working outside of any step.
    return root.calls > 0 or root.runner is None
