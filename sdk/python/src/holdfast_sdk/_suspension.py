"""Decides when an attempt is suspended, and looks after the branches that outlive it. Spec 9.14."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Literal

from . import _io
from ._errors import ClusterError
from ._io import log, now
from ._transport import Transport
from ._values import Message, milliseconds

if TYPE_CHECKING:
    from ._attempt import Attempt

Certainty = Literal["proven", "provisional"]

# The cluster wakes the job after 30 s unless its suspension has been confirmed.
_CONFIRM_SECONDS = 20.0
_CHECK_SECONDS = 1.0
_UPDATE_SECONDS = 5
# A suspended handler retains its memory, and any lock that it holds while it waits.
_LINGER_SECONDS = 600.0
_MAX_LINGERING = 1000
_CLOSE_SECONDS = 1


class Suspension:
    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._activity = 0
        self._seen: tuple[int, float] = -1, 0
        """The activity at the latest check, and since when it has not changed."""
        self._calls, self._latest_path = 0, ""
        self._expected: Message | None = attempt.lease.job.get("late_call")
        self._asked: tuple[Certainty, int] | None = None
        self.lingering = False
        """The job has been suspended provisionally, and the handler keeps running."""
        self.late: Message | None = None
        """The JobLateCall with which the job has to be woken."""

    @property
    def outlives_lease(self) -> bool:
        return self.lingering or (self._asked is not None and self._asked[0] == "provisional")

    def note_activity(self) -> None:
        self._activity += 1

    def note_call(self, path: str) -> None:
        """Notes something that the handler cannot do while the job is suspended."""
        self._activity += 1
        self._calls += 1
        self._latest_path = path
        if self.lingering and not self._attempt.halted:
            self._note_late()
            self._attempt.stop()

    def note_new_call(self, path: str) -> None:
        if self._expected and self._expected["path"] == path:
            self._expected = None

    def note_return(self, step: str) -> None:
        """Notes the end of a function, which counts as a call with a path of its own."""
        path = f"{step}/work.end" if step else "work.end"
        self.note_call(path)
        self.note_new_call(path)

    def _note_late(self) -> None:
        elapsed = now() - self._attempt.root.began
        self.late = {"path": self._latest_path, "at_ms": milliseconds(elapsed)}

    async def settle(self) -> bool:
        """Lets the tasks that are ready run. Returns whether no call began or ended meanwhile."""
        before = self._activity
        await self._attempt.tasks.settle()
        return before == self._activity

    def certainty(self) -> Certainty | None:
        """Returns how the job can be suspended, or None if the handler has something to do."""
        attempt, waiters = self._attempt, self._attempt.advancer.waiters
        if self._seen[0] != self._activity:
            self._seen = self._activity, now()
        if not waiters or attempt.step_in_flight() or attempt.ordering.pending:
            return None
        if any(waiter.over.done() or attempt.obstacle(waiter.where) for waiter in waiters):
            return None
        if attempt.tasks.proven_idle():
            return "proven"
        patient = now() - self._seen[1] < attempt.delays.patience
        if not attempt.replay.traced:
            return "proven" if attempt.tasks.seem_idle() or not patient else None
        if patient and self._loses_work():
            return None
        if now() < max(self._seen[1] + attempt.delays.grace, self._expected_until()):
            return None
        return "provisional"

    def _loses_work(self) -> bool:
        """Reports whether a late call could not make up for a premature suspension."""
        attempt = self._attempt
        finishes_instead = attempt.lease.job["confirm_start"] or attempt.cancellation.requested
        return finishes_instead or attempt.tasks.busy_step() is not None

    def _expected_until(self) -> float:
        if not self._expected:
            return 0
        at: float = self._attempt.root.began + self._expected["at_ms"] / 1000
        return at + self._attempt.delays.expiry

    def note_request(self, certainty: Certainty) -> None:
        self._asked = certainty, self._calls

    def note_response(self, suspended: bool) -> None:
        asked, self._asked = self._asked, None
        if not asked or not suspended:
            return
        if step := self._attempt.tasks.busy_step():
            self._attempt.kind.warn_of_busy_step(step)
        if not self._attempt.replay.traced:
            return
        certainty, calls = asked
        if calls != self._calls:
            self._note_late()
        elif certainty == "provisional" and not self._attempt.halted:
            self.lingering = True
            self._attempt.root.release_caller()


class Leftovers:
    """The suspended attempts of a worker whose handlers are still running, or were late."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._attempts: dict[str, Attempt] = {}
        self._watchers: set[asyncio.Task[None]] = set()

    def adopt(self, attempt: Attempt) -> None:
        self.stop(attempt.lease.job_id)
        if len(self._attempts) >= _MAX_LINGERING:
            self.stop(next(iter(self._attempts)))
        self._attempts[attempt.lease.job_id] = attempt
        watcher = asyncio.create_task(self._watch(attempt))
        self._watchers.add(watcher)
        watcher.add_done_callback(self._watchers.discard)

    def stop(self, job_id: str) -> None:
        if attempt := self._attempts.pop(job_id, None):
            attempt.stop()

    async def close(self) -> None:
        """Stops all handlers. Their jobs wake by themselves, unless they have been confirmed."""
        for job_id in list(self._attempts):
            self.stop(job_id)
        if self._watchers:
            _, stuck = await asyncio.wait(self._watchers, timeout=_CLOSE_SECONDS)
            for watcher in stuck:
                watcher.cancel()

    async def _watch(self, attempt: Attempt) -> None:
        began, confirmed = now(), False
        stopped = attempt.stopped = attempt.loop.create_future()
        while not attempt.halted:
            await asyncio.wait([stopped], timeout=_CHECK_SECONDS)
            idle, age = attempt.tasks.proven_idle(), now() - began
            if not confirmed and not attempt.halted and (idle or age >= _CONFIRM_SECONDS):
                confirmed = await self._update(attempt, {})
            if idle or age >= _LINGER_SECONDS:
                attempt.stop()
        if self._attempts.get(attempt.lease.job_id) is attempt:
            del self._attempts[attempt.lease.job_id]
        if late := attempt.suspension.late:
            await self._wake(attempt, late)
        if not attempt.root.finished:  # lets `finally` blocks run in a shutdown
            attempt.root.joined = attempt.loop.create_future()
            await asyncio.wait([attempt.root.joined], timeout=_CLOSE_SECONDS)

    async def _wake(self, attempt: Attempt, late: Message) -> None:
        while True:  # after a confirmation, nothing else would wake the job
            if await self._update(attempt, {"late": late}):
                return
            await asyncio.sleep(_CHECK_SECONDS)

    async def _update(self, attempt: Attempt, fields: Message) -> bool:
        lease = attempt.lease
        suspension = {"fencing_token": lease.message["fencing_token"], **fields}
        request = {"process_id": lease.job_id, "suspension": suspension}
        try:
            await _io.call(self._transport.call("UpdateProcess", request, _UPDATE_SECONDS))
        except ClusterError as error:
            if error.code != "NotFound":
                log.warning("job %s: failed to update its suspension: %s", lease.job_id, error)
                return False
        return True
