"""Lets concurrent submits share a request, and concurrent awaits a long poll, on the I/O thread.

A shared request is one try within each caller's `Transport.retry`, so every caller keeps its own
deadline, backoff and `definite`. A call that has no neighbor is sent by its own caller.
"""

import asyncio
import copy
import inspect
import time
from dataclasses import dataclass, field

from .._errors import ClusterError, ProxyError
from .._runtime import io
from .._values.codec import Message, dumps, milliseconds
from .transport import MIN_REQUEST_SECONDS, REQUEST_SECONDS, TRANSIENT, Transport, error_of

_SLOTS = 2
_SLOW_SECONDS = 0.01
"""While all requests are older than this, as with a distant quorum, a call needs no free slot."""
_MAX_SLOW_REQUESTS = 16
_MAX_CALLS = 64
"""The limit of AwaitJobs, which bounds how many IDs are sent again when one job finishes."""
_MAX_BYTES = 1 << 18
_SLOT_SECONDS = 0.1
"""A stalled request frees its slot after this time."""
_POLL_SLOT_SECONDS = 0.005
"""A long poll holds its slot just long enough to gather a burst from other threads."""
_PAUSE_SECONDS = 60


@dataclass(eq=False, slots=True)
class _Call:
    item: bytes
    """The JSON of a job or of its ID."""
    wait: float
    alone: bool = False
    definite: bool = True
    """False if a shared request may have been applied without `Transport.retry` knowing."""
    wait_until: float = 0
    request: asyncio.Task[None] | None = None
    outcome: asyncio.Future[Message | None] = field(init=False)
    """None tells the caller to send a request of its own."""

    def resolve(self, outcome: Message | None) -> None:
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class _Queue:
    """Gathers the calls of one turn of the loop, and those that arrive while no slot is free."""

    def __init__(self, transport: Transport, timeout: float) -> None:
        self._transport = transport
        self._timeout = timeout
        self._request_seconds = min(REQUEST_SECONDS, max(MIN_REQUEST_SECONDS, timeout))
        self._loop = asyncio.get_running_loop()
        self._pending: list[_Call] = []
        self._slots: dict[object, asyncio.TimerHandle] = {}
        self._in_flight: set[object] = set()
        """Unlike the slots, this includes stalled requests."""
        self._sent_at = 0.0
        self._requests: dict[asyncio.Task[None], list[_Call]] = {}
        self._paused_until = 0.0

    async def _send_alone(self, call: _Call, limit: float) -> Message:
        raise NotImplementedError

    async def _send_shared(self, calls: list[_Call]) -> None:
        raise NotImplementedError

    async def _try(self, call: _Call, limit: float, wait: float = 0) -> Message:
        """Returns the call's JobOutcome. `wait` is the part of `limit` that is a long poll."""
        began = io.now()
        call.wait_until = began + call.wait
        near_deadline = limit + MIN_REQUEST_SECONDS < wait + self._request_seconds
        disabled = began < self._paused_until or self._transport.checking or _is_clock_mocked()
        if call.alone or near_deadline or disabled:
            return await self._send_alone(call, limit)
        call.outcome = self._loop.create_future()
        self._enqueue(call)
        try:
            outcome = await call.outcome
            if outcome is None:
                remaining = max(MIN_REQUEST_SECONDS, began + limit - io.now())
                return await self._send_alone(call, remaining)
        except asyncio.CancelledError:
            if call.request and all(c.outcome.done() for c in self._requests.get(call.request, ())):
                call.request.cancel()
            raise
        finally:
            self._end(call)
        if error := outcome.get("error"):
            call.alone = True  # only the error of a whole request leads to another node
            raise error_of(error)
        return outcome

    def _enqueue(self, call: _Call) -> None:
        if not self._pending or (len(self._slots) >= _SLOTS and self._may_overtake()):
            self._loop.call_soon(self._flush)
        self._pending.append(call)

    def _may_overtake(self) -> bool:
        is_slow = self._loop.time() - self._sent_at > _SLOW_SECONDS
        return is_slow and len(self._in_flight) < _MAX_SLOW_REQUESTS

    def _flush(self) -> None:
        if len(self._slots) >= _SLOTS and not self._may_overtake():
            return
        batches = _batches([call for call in self._pending if not call.outcome.done()])
        self._pending.clear()
        for calls in batches:
            holder: object = calls[0]
            if len(calls) == 1:
                calls[0].resolve(None)
            else:
                holder = self._start(calls)
            seconds = self._slot_seconds(calls)
            self._slots[holder] = self._loop.call_later(seconds, self._free_slot, holder)
            self._in_flight.add(holder)
            self._sent_at = self._loop.time()

    def _slot_seconds(self, calls: list[_Call]) -> float:
        return _POLL_SLOT_SECONDS

    def _end(self, holder: object) -> None:
        self._in_flight.discard(holder)
        self._free_slot(holder)

    def _free_slot(self, holder: object) -> None:
        if timer := self._slots.pop(holder, None):
            timer.cancel()
            if self._pending:
                self._loop.call_soon(self._flush)

    def _start(self, calls: list[_Call]) -> asyncio.Task[None]:
        request = self._loop.create_task(self._send_shared(calls))
        request.add_done_callback(self._finish)
        self._requests[request] = calls
        for call in calls:
            call.request = request
        return request

    def _finish(self, request: asyncio.Task[None]) -> None:
        calls = self._requests.pop(request)
        self._end(request)
        if request.cancelled() or not (error := request.exception()):
            return
        if not isinstance(error, ClusterError):  # such as a malformed response
            error = ClusterError("Internal", str(error), definite=False)
        refused = isinstance(error, ProxyError)
        if refused or error.code == "Unsupported":  # a cluster that skips time has no AwaitJobs
            self._paused_until = io.now() + _PAUSE_SECONDS
        for call in calls:
            if refused or error.code not in TRANSIENT:  # a neighbor may be the cause
                call.alone = True
                call.definite &= error.definite
                call.resolve(None)
            elif not call.outcome.done():
                own = copy.copy(error)
                own.__cause__ = error.__cause__
                call.outcome.set_exception(own)


class Submits(_Queue):
    async def submit(self, spec: Message, wait: float) -> Message:
        """Returns the job. A first try that is alone waits up to `wait` for the job to finish."""
        call = _Call(dumps(spec), min(wait, self._request_seconds / 2))
        # Repeating a shared request could let an older input replace a newer one.
        call.alone = "debounce" in spec

        async def send(limit: float) -> Message:
            try:
                return await self._try(call, limit)
            finally:
                call.wait = 0

        try:
            outcome = await self._transport.retry(send, self._timeout)
            job: Message = outcome["job"]
            if outcome.get("result_omitted"):
                call.definite = False
                found = await self._transport.call("AwaitJob", {"job_id": job["id"]}, self._timeout)
                return found | {"duplicate": job["duplicate"]}
        except ClusterError as error:
            error.definite &= call.definite
            raise
        return job

    def _slot_seconds(self, calls: list[_Call]) -> float:
        return _POLL_SLOT_SECONDS if len(calls) == 1 and calls[0].wait else _SLOT_SECONDS

    async def _send_alone(self, call: _Call, limit: float) -> Message:
        wait = b',"wait_ms":%d' % milliseconds(call.wait_until - io.now()) if call.wait else b""
        body = b'{"jobs":[%b]%b}' % (call.item, wait)
        [job] = (await self._transport.send("SubmitJobs", body, limit, call.wait))["jobs"]
        return {"job": job}

    async def _send_shared(self, calls: list[_Call]) -> None:
        body = b'{"independent":true,"jobs":[%b]}' % b",".join([call.item for call in calls])
        response = await self._transport.send("SubmitJobs", body, self._request_seconds)
        outcomes = {outcome["index"]: outcome for outcome in response["outcomes"]}
        for index, call in enumerate(calls):
            call.resolve(outcomes[index])


class Awaits(_Queue):
    async def poll(self, job_id: str, wait: float) -> Message:
        """Like AwaitJob, but an unfinished job may have only its ID and state."""
        call = _Call(dumps(job_id), wait)
        outcome = await self._transport.retry(
            lambda limit: self._try(call, limit, wait), self._timeout, wait
        )
        return outcome.get("job") or {"id": job_id, "state": "running"}

    async def _send_alone(self, call: _Call, limit: float) -> Message:
        body = b'{"job_id":%b,"wait_ms":%d}' % (call.item, milliseconds(call.wait_until - io.now()))
        return {"job": await self._transport.send("AwaitJob", body, limit, call.wait)}

    async def _send_shared(self, calls: list[_Call]) -> None:
        # The node ends the earliest wait, so that an outage is never taken for a running job.
        wait = max(0, min([call.wait_until for call in calls]) - io.now())
        ids = b",".join([call.item for call in calls])
        body = b'{"job_ids":[%b],"wait_ms":%d}' % (ids, milliseconds(wait))
        response = await self._transport.send("AwaitJobs", body, wait + self._request_seconds, wait)
        outcomes = {outcome["index"]: outcome for outcome in response["outcomes"]}
        now = io.now()
        for index, call in enumerate(calls):
            if index in outcomes or not outcomes:
                call.resolve(outcomes.get(index, {}))
            elif now < call.wait_until:
                self._enqueue(call)
            else:
                call.resolve(None)  # the job may have finished without fitting into the response


class Sharing:
    """The queues of one transport in one process."""

    def __init__(self, transport: Transport, timeout: float) -> None:
        self.owner = (transport, asyncio.get_running_loop())
        self.submits = Submits(transport, timeout)
        self.awaits = Awaits(transport, timeout)


def _is_clock_mocked() -> bool:
    """A frozen clock would free no slot."""
    return not inspect.isbuiltin(time.monotonic)


def _batches(calls: list[_Call]) -> list[list[_Call]]:
    batches: list[list[_Call]] = []
    room = 0
    for call in calls:
        if len(call.item) > room or len(batches[-1]) == _MAX_CALLS:
            batches.append([])
            room = _MAX_BYTES
        batches[-1].append(call)
        room -= len(call.item)
    return batches
