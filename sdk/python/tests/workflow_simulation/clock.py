"""An event loop whose time jumps to its next timer, so that a week passes at once."""

import asyncio
import heapq
import itertools

DAY = 86_400
_MAX_CALLBACKS = 200_000


class StuckError(Exception):
    pass


class JumpingLoop(asyncio.BaseEventLoop):
    def __init__(self):
        super().__init__()
        self._now = 1000.0
        self._timers = []
        self._numbers = itertools.count()
        self._callbacks = 0

    def time(self):
        return self._now

    def call_at(self, when, callback, *args, context=None):
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        heapq.heappush(self._timers, (when, next(self._numbers), timer))
        return timer

    def _run_once(self):
        if not self._ready:
            self._jump()
        while self._ready:
            self._callbacks += 1
            if self._callbacks % _MAX_CALLBACKS == 0:
                raise StuckError("it is busy for ever")
            handle = self._ready.popleft()
            if not handle.cancelled():
                handle._run()

    def _jump(self):
        if not self._timers:
            raise StuckError("nothing can wake it")
        self._now = max(self._now, self._timers[0][0])
        while self._timers and self._timers[0][0] <= self._now:
            self._ready.append(heapq.heappop(self._timers)[-1])

    def _write_to_self(self):
        """There are no threads, and no selector to wake."""
