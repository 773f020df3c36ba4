"""A fake clock for the event loop of a worker, whose node still runs in real time."""

import asyncio
import selectors
import sys

from holdfast_sdk._engine import attempt as _attempt
from holdfast_sdk._runtime import io as _io

# Leases and requests stay in real time, as the node is.
_REAL_TIME = {
    "_leasing.hung",
    "_leasing.leases",
    "_leasing.prefetch",
    "_runtime.io",
    "_testing.time_skipping",
    "_transport.credentials",
}
_TICK_SECONDS = 0.00001
_CALL_SECONDS = 0.001


class FakeClock:
    """Jumps to the next timer when the loop is idle, and stops during requests and threads.

    A test therefore takes no longer for its timers, and has the same races on a busy machine. It
    suits async handlers that wait for nothing outside the worker while a timer is running.
    """

    def __init__(self, monkeypatch):
        self._now = _io.now()
        self.calls_in_flight = 0
        for name, module in list(sys.modules.items()):
            package, _, short_name = name.partition(".")
            has_clock = package == "holdfast_sdk" and getattr(module, "now", None) is _io.now
            if has_clock and short_name not in _REAL_TIME:
                monkeypatch.setattr(module, "now", self.now)
        monkeypatch.setattr(asyncio, "new_event_loop", lambda: _Loop(self))
        monkeypatch.setattr(_io, "call", self._stopped_during(_io.call))
        monkeypatch.setattr(_attempt, "in_thread", self._stopped_during(_attempt.in_thread))

    def now(self):
        return self._now

    def advance(self, seconds):
        """On the event loop, this is like blocking it for that long."""
        self._now += seconds

    def _stopped_during(self, function):
        async def call(*args, **options):
            if not isinstance(asyncio.get_running_loop(), _Loop):
                return await function(*args, **options)
            self.calls_in_flight += 1
            try:
                return await function(*args, **options)
            finally:
                self.calls_in_flight -= 1
                self.advance(_CALL_SECONDS)

        return call


class _Selector(selectors.DefaultSelector):
    def __init__(self, clock):
        super().__init__()
        self._clock = clock

    def select(self, timeout=None):
        self._clock.advance(_TICK_SECONDS)
        if timeout is None or (timeout > 0 and self._clock.calls_in_flight):
            return super().select(None)
        events = super().select(0)
        if not events:
            self._clock.advance(timeout)
        return events


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, clock):
        super().__init__(_Selector(clock))
        self._clock = clock

    def time(self):
        return self._clock.now()
