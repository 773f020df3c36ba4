"""Waits in the queue of a lock, and gives up what the wait has got. It runs on the I/O thread."""

import asyncio
import math
import secrets
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from .._errors import ClusterError, LockBusyError
from .._runtime import liveness
from .._runtime.io import log, now
from .._transport.registry import Listing, Registry
from .._transport.transport import REQUEST_SECONDS, TRANSIENT, Transport
from .._values.codec import Message, dumps, milliseconds
from .lock_queue import LocalQueue

RETRY_SECONDS = 0.25
_RETRIED = (*TRANSIENT, "LeaseExpired")
"""The last means that a grant has arrived too late to be renewed."""
_CALL_WAIT_SECONDS = 2
_RECLAIM_WAIT_SECONDS = 0.25
_EXTRA_PAUSE_SECONDS = 0.8
"""Spaces the calls of waiters that get no long poll. The leader keeps a place slightly longer."""
_OVERTIME_SECONDS = 30
"""How long the last call of a limited wait may queue for a connection."""
# A session expires 15 minutes after its last write, and a waiter that noticed this only when its
# turn came could lose that turn.
_SESSION_SECONDS = 600


class LockRequest(NamedTuple):
    name: str
    ttl: float
    max_wait: float
    owner: str
    kind: str
    slots: int
    temporary: bool
    reclaim: bool


@dataclass
class _Session:
    id: str
    opened_at: float
    sequence: int = 0


class Shared:
    """What the locks of one transport share in one process."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.idle_sessions: list[_Session] = []
        self.queues = weakref.WeakValueDictionary[tuple[str, int], LocalQueue]()
        # Each sort of call has its own limit on connections, so that none delays another.
        self.long_polls = asyncio.Semaphore(128)
        self.first_polls = asyncio.Semaphore(32)
        self.later_polls = asyncio.Semaphore(32)
        self.renewals = asyncio.Semaphore(64)
        self.releases = asyncio.Semaphore(64)
        self.released_at = -math.inf
        self.retrying = asyncio.Lock()
        """Many failed releases must cost an unavailable cluster no more than one."""


_shared = weakref.WeakKeyDictionary[Transport, Shared]()


def shared_by(transport: Transport) -> Shared:
    shared = _shared.get(transport)
    if not shared or shared.loop is not asyncio.get_running_loop():  # a fork
        shared = _shared[transport] = Shared()
    return shared


class Waiter:
    """One wait for a lock, which is an incarnation of its own."""

    def __init__(self, registry: Registry, request: LockRequest) -> None:
        self._transport, self._request = registry.transport, request
        self.name = request.name
        self._timeout = min(registry.timeout, REQUEST_SECONDS)
        self._owner: Message = {"owner_id": request.owner, "incarnation_id": secrets.token_hex(16)}
        if request.reclaim and (own := liveness.own()):
            self._owner["liveness"] = own
        self._deadline = now() + request.max_wait
        self._place = 0
        self._near_front = asyncio.Event()
        self._session: _Session | None = None
        self._in_doubt = False
        """A claim has had no definite response, so it may have been applied, or still be."""
        self._slots: dict[int, Message] = {}
        """The leases of the slots, by fencing token."""
        self._denied: set[int] = set()
        """The fencing tokens that the cluster has not let this caller reclaim."""
        self.lease: Message = {}
        self.sent_at = -math.inf
        """When the last successful claim or renewal was first sent."""

    async def wait(self) -> None:
        """Returns once there is a `lease`. It outlasts an outage."""
        queues = shared_by(self._transport).queues
        queue = queues.setdefault((self.name, self._request.slots), LocalQueue())
        try:
            await self._wait_in(queue)
        finally:
            queue.leave(self._near_front)

    async def _wait_in(self, queue: LocalQueue) -> None:
        failing = False
        while True:
            try:
                delay = await self._try(queue)
                if delay is None:
                    return
                failing = False
                await queue.pause(self._near_front, self._place, delay, self._left())
            except ClusterError as error:
                if error.code == "SessionExpired":
                    continue  # with the same incarnation, which finds any earlier grant
                if error.code not in _RETRIED or error._field == "state" or not self._left():
                    raise
                if not failing:
                    failing = True
                    log.warning("lock %s: failed to acquire; will retry: %s", self.name, error)
                await asyncio.sleep(RETRY_SECONDS)

    def _left(self) -> float:
        return max(0, self._deadline - now())

    async def _try(self, queue: LocalQueue) -> float | None:
        """Returns the delay before the next try, or None once there is a lease."""
        shared = shared_by(self._transport)
        longest = _RECLAIM_WAIT_SECONDS if "liveness" in self._owner else _CALL_WAIT_SECONDS
        connections, wait = shared.long_polls, min(longest, self._request.ttl / 3)
        # A newcomer must not overtake those that have yet to ask for their places.
        is_far_back = not self._place and (queue.is_long() or shared.first_polls.locked())
        if is_far_back or connections.locked():
            connections, wait = shared.later_polls if self._place else shared.first_polls, 0
        try:
            await asyncio.wait_for(connections.acquire(), self._left() + _OVERTIME_SECONDS)
        except TimeoutError:
            reason = "earlier calls for locks still occupy this client's connections: try again"
            raise ClusterError("Unavailable", reason, definite=True) from None
        try:
            delay = await self._acquire(wait)
        finally:
            self._return_session()
            connections.release()
        if delay is not None and connections is shared.later_polls:
            delay += min(_EXTRA_PAUSE_SECONDS, self._request.ttl / 4)
        return delay

    async def _acquire(self, wait: float) -> float | None:
        request = self._request

        def build() -> Message:
            return {
                "name": request.name,
                "register": True,
                "kind": request.kind,
                "temporary": request.temporary,
                "slots": request.slots,
                "place": self._place,
                "keep_place": self._left() > wait,
                "wait_ms": math.ceil(min(wait, self._left()) * 1000),
            }

        outcome, sent_at = await self._claim("AcquireLock", build, min(wait, self._left()))
        self._place = outcome["place"]
        if lease := outcome.get("acquired"):
            self.lease, self.sent_at = lease, sent_at
            if now() >= sent_at + request.ttl / 3:  # the response was late
                self.sent_at = await self.renew()
            return None
        holder = outcome.get("holder")
        if holder and await self._reclaim(holder):
            return await self._acquire(wait)  # it returns the lease, and gives up the place
        if not self._left():
            raise LockBusyError(request.name, holder["owner"]["owner_id"] if holder else None)
        return float(outcome["retry_after_ms"]) / 1000

    async def renew(self) -> float:
        """Returns when the renewal was first sent."""
        async with shared_by(self._transport).renewals:
            sent_at, ttl = now(), self._request.ttl
            request = {"lease": self.lease, "ttl_ms": milliseconds(ttl)}
            # A node that hangs must leave time to renew through another.
            await self._transport.call("RenewProcessLease", request, min(REQUEST_SECONDS, ttl / 4))
        return sent_at

    async def _claim(
        self, method: str, build: Callable[[], Message], wait: float = 0
    ) -> tuple[Message, float]:
        """Returns the response and when its request was sent. Each attempt is a new request."""
        session = await self._borrow_session()

        async def send(limit: float) -> tuple[Message, float]:
            session.sequence += 1
            stamp = {"id": session.id, "sequence": session.sequence, "floor": session.sequence}
            claim = {"owner": self._owner, "ttl_ms": milliseconds(self._request.ttl)}
            body = dumps(build() | claim | {"session": stamp})
            sent_at, was_in_doubt = now(), self._in_doubt
            self._in_doubt = True  # it stays so after a cancellation
            try:
                response = await self._transport.send(method, body, limit, wait)
            except ClusterError as error:
                self._in_doubt = was_in_doubt or not error.definite
                if error.code == "SessionExpired":
                    self._session = None
                raise
            self._in_doubt = was_in_doubt
            return response, sent_at

        return await self._transport.retry(send, self._timeout, wait)

    async def _borrow_session(self) -> _Session:
        idle = shared_by(self._transport).idle_sessions
        if not self._session and idle:
            self._session = idle.pop()
        if self._session and now() >= self._session.opened_at + _SESSION_SECONDS:
            await self._close_session()
        if not self._session:
            opened = await self._call("OpenSession")
            self._session = _Session(opened["session_id"], now())
        return self._session

    def _return_session(self) -> None:
        if self._session and not self._in_doubt:
            shared_by(self._transport).idle_sessions.append(self._session)
            self._session = None

    async def _close_session(self) -> None:
        """Afterwards, no claim that is still in flight can be applied."""
        if self._session:
            await self._call("CloseSession", session_id=self._session.id)
            self._session = None

    async def _reclaim(self, holder: Message) -> bool:
        """Takes the lease of a holder that is provably dead, out of turn."""
        own = self._owner.get("liveness")
        # Of a semaphore's holders, the cluster names one on this host if there is any.
        if not own or not liveness.same_host(holder["owner"].get("liveness", {}), own):
            return False
        for lease in await self._slot_leases() if self._request.slots else [holder]:
            token, other = lease["fencing_token"], lease["owner"].get("liveness", {})
            if token in self._denied or not liveness.is_dead(other, own):
                continue
            request = {"process_id": lease["process_id"], "observed": lease, "verdict": "dead"}
            outcome, _ = await self._claim("ReclaimProcessLease", request.copy)
            if "Acquired" in outcome:
                self.lease = outcome["Acquired"]
                return True
            self._denied.add(token)
        return False

    async def _slot_leases(self) -> list[Message]:
        """Reads each lease only once, because its owner never changes."""
        request = {"filter": {"prefix": f"{self.name}/slot-", "held": True}}
        registry = Registry(self._transport, self._timeout)
        slots = Listing[Message](registry, "ListLocks", request, lambda page: page["locks"])
        ids = {f"{self.name}/slot-{i}" for i in range(self._request.slots)}
        leases = {}
        for slot in [slot async for slot in slots.stream() if slot["name"] in ids]:
            known = self._slots.get(slot["fencing_token"])
            if lease := known or await self._lease_of(slot["name"]):
                leases[lease["fencing_token"]] = lease
        self._slots = leases
        return list(leases.values())

    def may_hold(self) -> bool:
        return self._in_doubt or bool(self.lease)

    async def release(self) -> None:
        """Releases any lease of this incarnation. It can be repeated after an error."""
        await self._close_session()
        for lease in await self._find_grants() if self._in_doubt else filter(None, [self.lease]):
            completion = {key: lease[key] for key in ("process_id", "lease_token")}
            await self._call("CompleteProcessLease", completion=completion)

    async def _find_grants(self) -> list[Message]:
        slots = self._request.slots
        leases = await self._slot_leases() if slots else [await self._lease_of(self.name)]
        own = self._owner["incarnation_id"]
        return [lease for lease in leases if lease and lease["owner"]["incarnation_id"] == own]

    async def _lease_of(self, process_id: str) -> Message:
        return await self._call("GetProcessLease", process_id=process_id)

    async def _call(self, method: str, **request: object) -> Message:
        return await self._transport.call(method, request, self._timeout)
