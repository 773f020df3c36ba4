"""Uploads and downloads an attempt's large values, for as long as it holds its lease."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, TypeVar

from . import _io, _large
from ._batch import Batcher
from ._errors import ClusterError, ProxyError, ResourceError
from ._output import Output
from ._state import AttemptState
from ._tasks import start_untracked
from ._transport import TRANSIENT, Refusals, Transport, error_codes
from ._values import Large, Message

T = TypeVar("T")

_WARNING_SECONDS = 10
_CHECK_SECONDS = 0.1
_MAX_DOWNLOADS = 4
_RETRIED = (*TRANSIENT, "Unauthenticated", "OtherCluster", "QuotaExceeded")


class Transfers:
    def __init__(self, attempt: AttemptState, output: Output, transport: Transport) -> None:
        self._attempt, self._output, self._transport = attempt, output, transport
        self._values: dict[str, asyncio.Future[Large | None]] = {}
        self._slots = asyncio.Semaphore(_MAX_DOWNLOADS)
        self._closed = False
        self.succeeded = False
        """An upload or download has succeeded."""
        self.retain = False
        """Keeps values after their delivery, so that the next replay waits for none of them."""

    async def send(
        self,
        batcher: Batcher,
        request: Message,
        value: Large | None,
        yields: Callable[[], bool] = lambda: False,
    ) -> Message:
        """Like `Batcher.send`, but first stores the text so far and the request's large value."""
        attempt = self._attempt
        await self._output.flush()
        # A node accepts an expired lease until it is superseded.
        if self._output.abandoned and not request.get("release"):
            return {"state": "lost"}
        while True:
            if value:
                upload = functools.partial(_large.upload, self._transport, value, _WARNING_SECONDS)
                await self._persist("store", upload, lambda: True)
                if attempt.yielded:
                    raise ResourceError("Overloaded", "the value store is unavailable")
                if attempt.lease.lost:
                    return {"state": "lost"}
            status = await batcher.send(attempt.lease, request, yields)
            if not value or not status.get("upload_expired"):
                return status

    async def download(self, stored: Message, what: str) -> Large | None:
        """Returns None if the attempt has to end, as it does if the value is lost."""
        attempt = self._attempt
        try:
            async with self._slots:
                return await self._persist(
                    "read",
                    lambda: _large.download(self._transport, stored, _WARNING_SECONDS),
                    lambda: attempt.verdict is None and not self._closed,
                )
        except ClusterError as error:
            code = error.failure_code if isinstance(error, ProxyError) else "value_lost"
            attempt.fail(code, f"cannot read {what}: {error}")
            return None

    def fetch(self, paths: Iterable[str]) -> dict[str, asyncio.Future[Large | None]]:
        """Starts to download those results of these calls that are large."""
        values = {}
        for path in paths:
            if stored := self._attempt.journal.calls[path].get("large_value"):
                if path not in self._values:
                    what = f"the result of {path!r}"
                    self._values[path] = start_untracked(self.download(stored, what))
                values[path] = self._values[path]
        return values

    def remember(self, call: Message, value: Large) -> Message:
        """Keeps a newly recorded result until its delivery, and returns its StoredValue."""
        known = self._values[call["path"]] = asyncio.Future()
        known.set_result(value)
        location = {"job_id": self._attempt.lease.job_id, "entry": str(call["sequence"])}
        return {"location": location, "size": len(value.text), "sha256": value.sha256}

    def forget(self, paths: Iterable[str]) -> None:
        for path in () if self.retain else paths:
            self._values.pop(path, None)

    async def finish_downloads(self) -> None:
        if self._values:
            await asyncio.wait(self._values.values())

    def close(self) -> None:
        self._closed = True
        self._values.clear()

    async def _persist(
        self, verb: str, transfer: Callable[[], Awaitable[T]], wanted: Callable[[], bool]
    ) -> T | None:
        lease, began = self._attempt.lease, _io.now()
        codes: set[str] = set()

        async def repeat() -> T:
            error_codes.set(codes)
            refusals = Refusals(lease.ttl)
            while True:
                try:
                    return await transfer()
                except ClusterError as error:
                    if error.code not in _RETRIED or refusals.outlast_lease(error):
                        raise
                    message = "job %s: failed to %s a large value; will retry: %s"
                    _io.log.warning(message, lease.job_id, verb, error)
                await asyncio.sleep(1)

        future: asyncio.Future[Any] = asyncio.wrap_future(_io.start(repeat()))
        try:
            while lease.persists() and wanted():
                if (await asyncio.wait([future], timeout=_CHECK_SECONDS))[0]:
                    result: T = future.result()
                    self.succeeded = True
                    return result
                if "Overloaded" in codes:
                    codes.clear()  # the next try may be a slow success
                    if self._attempt.try_yield(began):
                        break
            return None
        finally:
            future.cancel()
