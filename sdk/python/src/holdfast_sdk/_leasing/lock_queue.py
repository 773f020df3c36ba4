"""Lets thousands of waiters for one lock share a few connections, without losing their order."""

import asyncio
import bisect
import contextlib

_ACTIVE_WAITERS = 32


class LocalQueue:
    """The waiters of this process for one lock, in the order of their places. Spec 20.3.

    Only the first few keep calling the leader, since the others cannot be next. The leader drops
    those others, but each gets its place back by presenting it, well before its turn.
    """

    def __init__(self) -> None:
        self._places: dict[asyncio.Event, int] = {}
        self._waiters: list[asyncio.Event] = []

    def is_long(self) -> bool:
        return len(self._waiters) >= _ACTIVE_WAITERS

    async def pause(self, waiter: asyncio.Event, place: int, delay: float, limit: float) -> None:
        """Waits between two calls: for `delay` near the front, or else until it gets there."""
        if waiter not in self._places:
            self._places[waiter] = place
            bisect.insort(self._waiters, waiter, key=self._places.__getitem__)
        if waiter in self._waiters[:_ACTIVE_WAITERS]:
            await asyncio.sleep(min(delay, limit))
            return
        waiter.clear()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(waiter.wait(), limit)

    def leave(self, waiter: asyncio.Event) -> None:
        if self._places.pop(waiter, None) is not None:
            self._waiters.remove(waiter)
            if self.is_long():
                self._waiters[_ACTIVE_WAITERS - 1].set()
