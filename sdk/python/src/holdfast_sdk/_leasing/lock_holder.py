"""Holds a lock from the I/O thread, where a blocked event loop cannot delay its renewals."""

import asyncio
import math
import os
from collections.abc import Callable, Iterator

from .._errors import ClusterError
from .._runtime.io import log, now
from .._transport.registry import Registry
from .._transport.transport import TRANSIENT, backoffs
from .lock_wait import RETRY_SECONDS, LockRequest, Shared, Waiter, shared_by

_CLOCK_SECONDS = 1
"""Timers stop while the machine is suspended, so the boot clock is read this often."""
_RELEASE_SECONDS = 5
_LOST_RELEASE_SECONDS = 1
"""Short, because the cluster is probably unreachable, and the caller has yet to get its error."""


class Holder:
    """One use of a lock. Its coroutines run on the I/O thread, and the rest on any thread."""

    def __init__(
        self, registry: Registry, request: LockRequest, on_loss: Callable[[], object]
    ) -> None:
        self.waiter = Waiter(registry, request)
        self._transport, self._ttl, self._on_loss = registry.transport, request.ttl, on_loss
        self._pid = os.getpid()
        self._waiting: asyncio.Task[object] | None = None
        self._keeping: asyncio.Task[None] | None = None
        self._loss: str | None = None
        self._renewal_error = ""
        self._stopped = False
        self._shared: Shared | None = None
        self._release_sent_at = math.inf

    def _time_left(self) -> float:
        """Leaves a twentieth of the TTL and 1 ms for clock drift, and another to stop. Spec 7.1."""
        return self.waiter.sent_at + 0.9 * self._ttl - 0.001 - now()

    def next_check(self) -> float:
        """Returns the seconds after which `loss` must be called again."""
        return min(_CLOCK_SECONDS, self._time_left())

    def loss(self) -> str | None:
        """Reads the clock, and says why the lock is not held. A loss is final."""
        if os.getpid() != self._pid:
            return "it belongs to the process from which this one was forked"
        if self._stopped:
            return self._loss or "its block has ended"
        if not self._loss and self._time_left() <= 0:
            reason = f"it was not renewed in time for its TTL of {self._ttl:g} s"
            self._loss = reason + self._renewal_error
        return self._loss

    def end(self) -> bool:
        """Ends the trust in the lease, and reports whether to `release` it: a fork must not."""
        self._stopped = True
        return os.getpid() == self._pid

    def release_timeouts(self) -> Iterator[float]:
        """Yields how long to wait for the release, until the caller should give up.

        The time that it queues behind successful releases does not count.
        """
        patience = _LOST_RELEASE_SECONDS if self._loss else _RELEASE_SECONDS
        since = now()
        while (left := since + patience - now()) > 0:
            yield left
            if self._shared:
                since = max(since, min(self._shared.released_at, self._release_sent_at))
        log.warning("lock %s: not yet released; will retry in the background", self.waiter.name)

    async def acquire(self) -> None:
        self._waiting = asyncio.current_task()
        await self.waiter.wait()
        self._keeping = asyncio.create_task(self._keep())

    async def _keep(self) -> None:
        try:
            await self._renew()
        finally:
            if self._loss:
                self._on_loss()
                log.warning("lock %s: lost, because %s", self.waiter.name, self._loss)

    async def _renew(self) -> None:
        waiter, longest = self.waiter, min(1, self._ttl / 8)
        delays = backoffs(longest)
        while not self.loss():
            if (early := waiter.sent_at + self._ttl / 3 - now()) > 0:
                await asyncio.sleep(min(_CLOCK_SECONDS, early))
                continue
            try:
                sent_at = await waiter.renew()
            except Exception as error:  # whatever it is, the clock will end the trust
                code = error.code if isinstance(error, ClusterError) else None
                if code in ("LeaseExpired", "Fenced", "OtherCluster"):
                    self._loss = self._loss or f"the cluster has rejected its renewal: {error}"
                    return
                self._renewal_error = f"; the last renewal failed: {error}"
                await asyncio.sleep(next(delays))
                continue
            if not self.loss():
                waiter.sent_at = sent_at
                self._renewal_error, delays = "", backoffs(longest)

    async def release(self) -> None:
        """Ends the wait or the renewals, and releases whatever the waiter may hold.

        No lease expires during an outage, so giving up would block the lock for a TTL after it.
        A late release cannot free a later holder's lease, which has another token.
        """
        # Repeating the cancellation ends the task even if a library has swallowed the first.
        while self._waiting and self._waiting.cancel():
            await asyncio.wait([self._waiting], timeout=RETRY_SECONDS)
        if self._keeping:
            self._keeping.cancel()
        if not self.waiter.may_hold():
            return
        shared = self._shared = shared_by(self._transport)
        async with shared.releases:
            self._release_sent_at = now()
            if await self._try_release():
                shared.released_at = now()
                return
        async with shared.retrying:
            while not await self._try_release():  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(RETRY_SECONDS)

    async def _try_release(self) -> bool:
        """Returns False if the release should be repeated."""
        try:
            await self.waiter.release()
        except ClusterError as error:
            if error.code in TRANSIENT:
                return False
            log.warning("lock %s: failed to release; it will expire: %s", self.waiter.name, error)
        return True
