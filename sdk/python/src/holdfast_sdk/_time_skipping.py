"""Moves the clock of a cluster that was started with `holdfast dev --time-skipping`."""

from datetime import datetime, timedelta, timezone

from ._errors import AnyTimeoutError
from ._transport import Transport
from ._values import Duration, Message, milliseconds, seconds

_CALL_SECONDS = 10
_MAX_WAIT_SECONDS = 60


class SkippingClock:
    """Its methods run on the I/O thread."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def now(self) -> datetime:
        clock = await self._skip({})
        return datetime.fromtimestamp(clock["now_ms"] / 1000, timezone.utc)

    async def advance(self, by: timedelta, wait: bool, timeout: Duration) -> None:
        if by < timedelta(0):
            raise ValueError(f"time cannot go back, got {by}")
        if not 0 < seconds(timeout) <= _MAX_WAIT_SECONDS:
            raise ValueError(f"timeout must be more than 0 and at most 60 s, got {timeout}")
        total = (await self._skip({}))["skipped_ms"] + milliseconds(by)
        request = {"total_ms": total, "force": not wait, "wait_ms": milliseconds(timeout)}
        while not (progress := await self._skip(request))["done"]:
            if job_id := progress["blocked_by"]:
                raise AnyTimeoutError(
                    f"cannot advance, because job {job_id} is still ready or running: "
                    "start a worker for it, or pass wait=False"
                )

    async def declare(self, schedules: list[Message]) -> None:
        """Does what a starting worker is about to do, so that an `advance` cannot come first."""
        if schedules:
            request = {"worker_id": "test", "schedules": schedules}
            await self._transport.call("ScheduleJobs", request, _CALL_SECONDS)

    async def _skip(self, request: Message) -> Message:
        return await self._transport.call("SkipTime", request, _CALL_SECONDS)
