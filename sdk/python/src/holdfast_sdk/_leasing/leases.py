"""Acquires and renews a worker's leases on the I/O thread, where handlers cannot delay it."""

import asyncio
import concurrent.futures
import contextlib
import math
import os
import random
import secrets
from collections.abc import Callable
from typing import Any

import aiohttp

from .. import codes
from .._errors import ClusterError
from .._runtime import io, liveness
from .._runtime.io import log, now
from .._transport.transport import REQUEST_SECONDS, Transport, backoffs, delay_after
from .._values.codec import Message, dumps, milliseconds

_MAX_HEARTBEAT_LEASES = 1000
_IDLE_HEARTBEAT_SECONDS = 15
_WARNING_SECONDS = 10
_RECALL_TRIES = 3
# A poll that leaves out kinds is short, because their stall may end at any time.
_PARTIAL_POLL_SECONDS = 1
_MISCONFIGURED = ("InvalidArgument", "Unauthenticated", "PermissionDenied", "TooLarge")
_SWEEP_SECONDS = 10
_REAP_SECONDS = 1
"""A worker's predecessor counts as alive until it has been reaped, so the second sweep is early."""


def _ignore() -> None:
    """Unlike a lambda, it is not allocated for each lease."""


class Lease:
    """The lease of one attempt. The I/O thread and the worker's event loop share it."""

    def __init__(self, job: Message, ttl: float, requested_at: float, break_url: str = "") -> None:
        self.job = job
        self.message: Message = job["lease"]
        self.job_id: str = self.message["job_id"]
        self.ttl = ttl
        self.renewed_at = requested_at
        self.may_time_out_at: float = requested_at + job.get("time_left_ms", math.inf) / 1000
        """The job's total timeout does not elapse before this time."""
        self.cancel_reason: str | None = job.get("cancel_reason")
        self.lost = False
        self.releasing = False
        """A request that may release the lease is in flight, so its loss would be no surprise."""
        self.released = False
        """The node has ended the attempt, so there is nothing to finish."""
        self.retry_until = float("inf")
        """A shutdown stops repeating requests at this time, even if the lease is trusted."""
        self.on_change: Callable[[], object] = _ignore
        self._break_url = break_url

    def trusted(self) -> bool:
        """Reads the clock. A lease that was once in doubt is never trusted again."""
        if now() >= self.renewed_at + 0.9 * self.ttl:
            self.lose()
        return not self.lost

    def persists(self) -> bool:
        """Reports whether a request that has failed is worth repeating."""
        if now() >= self.retry_until:
            self.lose()
        return self.trusted()

    def lose(self, reason: str = "lease lost") -> None:
        if self.lost:
            return
        self.lost = True
        if not self.releasing:
            log.warning("job %s: %s; stopping its handler", self.job_id, reason)
            if self._break_url:
                io.start(self.report("lease_lost"))
        self.on_change()

    async def report(self, event: str, **fields: str) -> None:
        """Reports an event to `holdfast break`, if that started this worker."""
        if self._break_url:
            report = {"event": event, "job": self.job_id, **fields}
            token = {"fencing_token": self.message["fencing_token"]}
            await io.call(_post_report(self._break_url, report | token))


async def _post_report(url: str, report: Message) -> None:
    with contextlib.suppress(aiohttp.ClientError, asyncio.TimeoutError):
        async with io.session().post(url, json=report, timeout=aiohttp.ClientTimeout(total=10)):
            pass


class Leases:
    def __init__(
        self, transport: Transport, worker: Message, versions: list[Message], ttl: float
    ) -> None:
        self._transport, self._ttl = transport, ttl
        self._worker = worker
        self._versions = versions
        # A node that hangs must leave time to renew through another.
        self._timeout = min(5, ttl / 4)
        self._held: set[Lease] = set()
        self._polled = False
        self._warned_at = float("-inf")
        self._per_heartbeat = _MAX_HEARTBEAT_LEASES
        self._reported_hung = self.hung = 0
        self.reclaims = False
        """The worker sends its liveness, and reports the dead workers on its host."""

    def forget(self, lease: Lease) -> None:
        lease.on_change = _ignore
        self._held.discard(lease)

    async def poll(
        self, slots: int, prefetch: int, without: set[str], stop: concurrent.futures.Future[None]
    ) -> list[Lease]:
        """Leases jobs, which are renewed from then on. `stop` ends the wait."""
        worker = self._worker | {"kinds": [k for k in self._worker["kinds"] if k not in without]}
        worker["handler_versions"] = [v for v in self._versions if v["kind"] not in without]
        worker["workflows"] = [w for w in self._worker["workflows"] if w["kind"] not in without]
        request = {
            "worker": worker,
            "poll_id": secrets.token_hex(16),
            "limit": slots + prefetch,
            "lease_ms": milliseconds(self._ttl),
            "wait_ms": milliseconds(min(_PARTIAL_POLL_SECONDS if without else 10, self._ttl / 5)),
        }
        # A poll that waited would prefetch the jobs that other idle workers could start.
        sized = request | {"prefetch": prefetch, "wait_ms": 0} if prefetch else request
        polling = asyncio.create_task(self._poll_until_answered(sized))
        either: list[asyncio.Future[Any]] = [polling, asyncio.wrap_future(stop)]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        finally:
            abandoned = polling.cancel()
        if not abandoned:
            return polling.result()
        await asyncio.wait([polling])
        # The abandoned poll may have leased jobs, which would be stuck until their leases expire.
        for _ in range(_RECALL_TRIES):
            with contextlib.suppress(ClusterError):
                return await self._poll(request | {"repeat": True, "limit": 0, "wait_ms": 0}, 2)
        return []

    async def _poll_until_answered(self, request: Message) -> list[Lease]:
        delays = backoffs(min(1, self._timeout))
        while True:
            try:
                return await self._poll(request, request["wait_ms"] / 1000 + max(1, self._timeout))
            except ClusterError as error:
                # Later on, the cause is more likely a credential that is about to be rotated.
                if error.code in _MISCONFIGURED and not self._polled:
                    raise
                self._warn("failed to poll for jobs", error)
                delay = delay_after(error, delays)
            request = request | {"repeat": True}
            await asyncio.sleep(delay)

    async def _send(self, method: str, request: Message, timeout: float) -> Message:
        if self.reclaims and (own := liveness.own()):
            request = request | {"worker": request["worker"] | {"liveness": own}}
        wait = request.get("wait_ms", 0) / 1000
        return await self._transport.send(method, dumps(request), timeout, wait)

    async def _poll(self, request: Message, timeout: float) -> list[Lease]:
        requested_at = now()
        response = await self._send("PollJobs", request, timeout)
        break_url = os.environ.get("HOLDFAST_BREAK", "")
        leases = [Lease(job, self._ttl, requested_at, break_url) for job in response["attempts"]]
        self._held.update(leases)
        self._polled = True
        return leases

    async def keep(self) -> None:
        """Sends heartbeats, and notices expired leases, until it is canceled."""
        await asyncio.gather(self._send_heartbeats(), self._watch_clock(), self._reclaim_jobs())

    async def _reclaim_jobs(self) -> None:
        pause: float = _REAP_SECONDS
        delays = backoffs(_SWEEP_SECONDS)
        while self.reclaims:
            try:
                await self._sweep()
            except ClusterError as error:
                self._warn("failed to reclaim the jobs of dead workers", error)
                await asyncio.sleep(delay_after(error, delays))
            else:
                await asyncio.sleep(pause)
                pause, delays = _SWEEP_SECONDS * random.uniform(0.5, 1.5), backoffs(_SWEEP_SECONDS)

    async def _sweep(self) -> None:
        """Asks who else holds jobs on this host, and reports those that are dead at once."""
        dead: list[liveness.Liveness] = []
        while own := liveness.own():
            request = {"worker": self._worker | {"liveness": own}, "dead": dead}
            response = await self._transport.send("ReclaimJobs", dumps(request), REQUEST_SECONDS)
            if dead and not response["reclaimed"]:  # the cluster does not let this worker have them
                return
            dead = [holder for holder in response["holders"] if liveness.is_dead(holder, own)]
            if not dead:
                return

    async def _watch_clock(self) -> None:
        while True:
            await asyncio.sleep(min(0.5, self._ttl / 20))
            for lease in self._held.copy():
                lease.trusted()

    async def _send_heartbeats(self) -> None:
        interval = min(1, self._ttl / 8)
        sent_at, delays = float("-inf"), backoffs(interval)
        while True:
            leases = [lease for lease in self._held.copy() if lease.trusted()]
            due = now() - sent_at >= _IDLE_HEARTBEAT_SECONDS or self.hung != self._reported_hung
            try:
                if leases or due:
                    size = self._per_heartbeat
                    for i in range(0, len(leases) or 1, size):
                        await self._heartbeat(leases[i : i + size])
                    sent_at, delays = now(), backoffs(interval)
                await asyncio.sleep(interval)
            except ClusterError as error:
                self._warn("failed to send a heartbeat", error)
                # To wait for as long as an overloaded node asks could cost the leases.
                await asyncio.sleep(next(delays))

    async def _heartbeat(self, leases: list[Lease]) -> None:
        requested_at = now()
        renew = any(requested_at - lease.renewed_at >= self._ttl / 3 for lease in leases)
        hung = self.hung
        request = {
            "worker": self._worker | {"hung": hung},
            "leases": [lease.message for lease in leases],
            "lease_ms": milliseconds(self._ttl) if renew else 0,
        }
        try:
            response = await self._send("HeartbeatJobs", request, self._timeout)
        except ClusterError as error:  # the next heartbeat follows at once
            if error.code == "TooLarge" and len(leases) > 1:
                self._per_heartbeat = len(leases) // 2
            raise
        self._reported_hung = hung
        for lease, status in zip(leases, response["statuses"], strict=True):
            if "retry" in status or lease not in self._held:
                continue
            if status["state"] != "running":
                cause = status.get("error", {})
                lease.lose(cause["message"] if cause.get("code") == codes.TIMEOUT else "lease lost")
                continue
            if renew and lease.trusted():
                lease.renewed_at = requested_at
            if "cancel_reason" in status and lease.cancel_reason is None:
                lease.cancel_reason = status["cancel_reason"]
                lease.on_change()

    def _warn(self, what: str, error: ClusterError) -> None:
        if now() - self._warned_at >= _WARNING_SECONDS:
            self._warned_at = now()
            log.warning("%s; will retry: %s", what, error)
