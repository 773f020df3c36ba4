"""Keeps a step from beginning after the total timeout of its job. Spec A28."""

import asyncio

from .._errors import ClusterError
from .._runtime import io
from .._runtime.io import log
from .attempt import Attempt
from .frames import Position

_CHECK_SECONDS = 0.02


async def stop_if_timed_out(attempt: Attempt, where: Position) -> None:
    """Raises CancelledError if the job has timed out, once no other step is running."""
    if not await _has_timed_out(attempt):
        return
    while True:
        attempt.check(where)
        if attempt.step_in_flight():
            await asyncio.sleep(_CHECK_SECONDS)
        else:
            log.warning("job %s: the job timed out; stopping its handler", attempt.lease.job_id)
            attempt.stop()  # the leader fails the job once the lease is released


async def _has_timed_out(attempt: Attempt) -> bool:
    lease = attempt.lease
    request = {"process_id": lease.job_id, "fencing_token": lease.message["fencing_token"]}
    attempt.looks += 1
    try:
        status = await io.call(attempt.transport.call("CheckFence", request, lease.ttl))
    except ClusterError:  # the job is gone, or the outage has outlasted the lease
        lease.lose()
        return False
    finally:
        attempt.looks -= 1
    return bool(status.get("timed_out"))
