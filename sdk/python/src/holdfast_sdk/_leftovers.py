"""Looks after the handlers that keep running while their jobs are suspended. Spec 9.14.

A branch that may still make a call runs for as long as its job waits. If the worker has to stop it
after the confirmation, it wakes the job, because nothing else may ever do so.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, NamedTuple

from . import _io
from ._attempt import Attempt
from ._errors import ClusterError
from ._io import log, now
from ._suspension import STOPPED
from ._transport import Transport
from ._values import Message

# The cluster wakes the job after 30 s unless its suspension has been confirmed.
_CONFIRM_SECONDS = 20.0
# Only the response to another confirmation says that another worker has resumed the job.
_RECONFIRM_SECONDS = 600.0
_CHECK_SECONDS = 1.0
_MAX_LINGERING = 1000
# A job that is woken displaces another, so this delay doubles each time.
_DISPLACED_SECONDS = 600.0
_UPDATE_SECONDS = 5
_MAX_UPDATES = 32
_UNWIND_SECONDS = 1
_CLOSE_SECONDS = 5


class _Job(NamedTuple):
    """A suspended job. Unlike its attempt, this does not retain the handler's memory."""

    id: str
    fencing_token: int
    stops: int


class Leftovers:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._attempts: dict[str, Attempt] = {}
        self._displaced: dict[str, tuple[_Job, asyncio.TimerHandle]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._updates = asyncio.Semaphore(_MAX_UPDATES)

    def adopt(self, attempt: Attempt) -> None:
        """Takes over a suspended attempt whose handler is still running, or was late."""
        self.forget(attempt.lease.job_id)
        if len(self._attempts) >= _MAX_LINGERING:
            self._displace(next(iter(self._attempts.values())))
        self._attempts[attempt.lease.job_id] = attempt
        self._start(self._watch(attempt))

    def forget(self, job_id: str) -> None:
        """Stops what is left of a job's handler, and does not wake the job."""
        if attempt := self._attempts.pop(job_id, None):
            attempt.stop()
        if job_id in self._displaced:
            _, timer = self._displaced.pop(job_id)
            timer.cancel()

    async def close(self) -> None:
        """Stops all handlers. The jobs that have not been confirmed wake by themselves."""
        for attempt in list(self._attempts.values()):
            self._displace(attempt)
        for job_id in list(self._displaced):
            self._wake_displaced(job_id)
        if self._tasks:
            _, stuck = await asyncio.wait(self._tasks, timeout=_CLOSE_SECONDS)
            for task in stuck:
                task.cancel()
            if stuck:
                log.warning("failed to wake %d suspended jobs whose tasks were stopped", len(stuck))

    def _displace(self, attempt: Attempt) -> None:
        job, running = _job_of(attempt), not attempt.halted
        self.forget(job.id)
        if running and attempt.suspension.confirming:
            delay = _DISPLACED_SECONDS * 2 ** min(job.stops, 20)
            timer = attempt.loop.call_later(delay, self._wake_displaced, job.id, 1)
            self._displaced[job.id] = job, timer

    def _wake_displaced(self, job_id: str, stops: int = 0) -> None:
        job, timer = self._displaced.pop(job_id)
        timer.cancel()
        self._start(self._wake(job, {"path": f"{STOPPED}{job.stops + stops}"}))

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _watch(self, attempt: Attempt) -> None:
        job = _job_of(attempt)
        await self._linger(attempt, job)
        if self._attempts.get(job.id) is attempt:
            del self._attempts[job.id]
        if late := attempt.suspension.late:
            await self._wake(job, late)
        if not attempt.root.finished:  # lets `finally` blocks run in a shutdown
            attempt.root.joined = attempt.loop.create_future()
            await asyncio.wait([attempt.root.joined], timeout=_UNWIND_SECONDS)

    async def _linger(self, attempt: Attempt, job: _Job) -> None:
        """Confirms the suspension, and returns when the handler has been stopped."""
        due, confirmed = now() + _CONFIRM_SECONDS, False
        stopped = attempt.stopped = attempt.loop.create_future()
        while not attempt.halted:
            await asyncio.wait([stopped], timeout=_CHECK_SECONDS)
            over = attempt.tasks.proven_idle()
            if not attempt.halted and (now() >= due or (over and not confirmed)):
                attempt.suspension.confirming = True
                if (runs := await self._update(job, {})) is not None:
                    due, confirmed = now() + _RECONFIRM_SECONDS, True
                    over |= not _still_suspended(job, runs)
            if over:
                attempt.stop()

    async def _wake(self, job: _Job, late: Message) -> None:
        while await self._update(job, {"late": late}) is None:  # noqa: ASYNC110 - it is a retry
            await asyncio.sleep(_CHECK_SECONDS)

    async def _update(self, job: _Job, fields: Message) -> Message | None:
        """Returns the job's ProcessRuns, or None after an error."""
        suspension = {"fencing_token": job.fencing_token, **fields}
        request = {"process_id": job.id, "suspension": suspension}
        try:
            async with self._updates:
                update = self._transport.call("UpdateProcess", request, _UPDATE_SECONDS)
                record = await _io.call(update)
        except ClusterError as error:
            if error.code == "NotFound":
                return {}
            log.warning("job %s: failed to update its suspension: %s", job.id, error)
            return None
        return dict(record.get("runs", {}))


def _job_of(attempt: Attempt) -> _Job:
    lease = attempt.lease
    return _Job(lease.job_id, lease.message["fencing_token"], attempt.suspension.stops)


def _still_suspended(job: _Job, runs: Message) -> bool:
    return "parked" in runs and runs["past_leases"][-1]["fencing_token"] == job.fencing_token
