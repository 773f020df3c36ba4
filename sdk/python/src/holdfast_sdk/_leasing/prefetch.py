"""Sizes a worker's polls, and holds the jobs that it has leased ahead of its slots. ADR 0037.

They wait on the I/O thread, so a handler that blocks the event loop cannot delay their release.
"""

import asyncio
import concurrent.futures
import math
import threading
from collections import deque
from typing import NamedTuple

from .._errors import ClusterError
from .._runtime.io import log, now
from .batch import Batcher
from .leases import Lease, Leases

_MAX_POLL = 100
_MAX_EXTRA_LEASES = 400
# The rest of the extra leases is for the 256 loans that fit the budget of `Slots`.
_MAX_PREFETCHED = 128
_HORIZON_SECONDS = 0.02
_MAX_WAIT_SECONDS = 0.1
MIN_TTL_SECONDS = 10 * _MAX_WAIT_SECONDS


class Plan(NamedTuple):
    """The size of one poll: `slots` jobs can start at once, and `prefetch` more may wait."""

    slots: int
    prefetch: int


class _Waiting(NamedTuple):
    lease: Lease
    until: float


class Prefetcher:
    def __init__(self, leases: Leases, finishes: Batcher, concurrency: int, enabled: bool) -> None:
        """`finishes` must be its own, because a batcher belongs to one event loop."""
        self._leases, self._finishes = leases, finishes
        self._concurrency, self._enabled = concurrency, enabled
        self._lock = threading.Lock()
        self._queue: deque[_Waiting] = deque()
        self._releases: dict[asyncio.Task[None], Lease] = {}
        self._mean_run = 0.0
        """The moving average of the handlers' durations, or 0 before the first."""
        self._backlog = False
        """The last poll got all the jobs that it asked for."""
        self._paused_until = -math.inf

    def note_run(self, seconds: float) -> None:
        with self._lock:
            mean = self._mean_run or seconds
            self._mean_run = mean + (seconds - mean) / 16

    def plan(self, free_slots: int, loans: int, stalled: set[str]) -> Plan:
        """Returns the poll that is due now, which is empty if there is none."""
        if not self._enabled:
            return Plan(max(0, min(free_slots, _MAX_POLL)), 0)
        with self._lock:
            held = len(self._queue) + len(self._releases)
        room = min(_MAX_POLL, free_slots + _MAX_EXTRA_LEASES - loans - held)
        slots = max(0, min(free_slots, room))
        window = 0 if stalled else self._window()
        return Plan(slots, max(0, min(window - held, room - slots)))

    def _window(self) -> int:
        """Returns how many jobs may wait for a slot."""
        if not self._backlog or not self._mean_run or now() < self._paused_until:
            return 0
        return int(min(_MAX_PREFETCHED, self._concurrency * _HORIZON_SECONDS / self._mean_run))

    def take(self, count: int) -> list[Lease]:
        """Returns up to `count` prefetched jobs, oldest first."""
        taken: list[Lease] = []
        with self._lock:
            while len(taken) < count and self._queue and now() < self._queue[0].until:
                taken.append(self._queue.popleft().lease)
        return taken

    async def poll(
        self, plan: Plan, stalled: set[str], stop: concurrent.futures.Future[None]
    ) -> list[Lease]:
        """Runs on the I/O thread. Returns the jobs for the plan's slots, and holds the others."""
        leases = await self._leases.poll(plan.slots, plan.prefetch, stalled, stop)
        self._backlog = len(leases) == plan.slots + plan.prefetch
        until = now() + _MAX_WAIT_SECONDS
        if prefetched := leases[plan.slots :]:
            with self._lock:
                self._queue.extend(_Waiting(lease, until) for lease in prefetched)
            asyncio.get_running_loop().call_later(_MAX_WAIT_SECONDS, self._release_due, until)
        elif plan.prefetch:  # the queue is empty, or its jobs cannot be prefetched
            self._paused_until = until
        return leases[: plan.slots]

    async def close(self, retry_until: float) -> None:
        """Runs on the I/O thread, and releases the jobs that are still held."""
        self._release_due(math.inf)
        for lease in self._releases.values():
            lease.retry_until = retry_until
        if self._releases:
            await asyncio.wait(self._releases)

    def _release_due(self, time: float) -> None:
        with self._lock:
            while self._queue and self._queue[0].until <= time:
                lease = self._queue.popleft().lease
                task = asyncio.create_task(self._release(lease))
                self._releases[task] = lease
                task.add_done_callback(self._releases.pop)
                # The handlers that hold the slots are slower than the average says.
                self._mean_run = max(self._mean_run, self._concurrency * _MAX_WAIT_SECONDS)

    async def _release(self, lease: Lease) -> None:
        lease.releasing = True
        try:
            await self._finishes.send(lease, {"unstarted": True}, lambda _: False)
        except ClusterError as error:
            log.warning(
                "job %s: failed to release it; leaving its lease to expire: %s", lease.job_id, error
            )
        finally:
            self._leases.forget(lease)
