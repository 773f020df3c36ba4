"""Holds the large results of an attempt's calls until their delivery."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from .._leasing import transfers
from .._leasing.transfers import Receipts
from .._transport.transport import Transport
from .._values.codec import Large, Message
from .output import Output
from .state import AttemptState
from .tasks import start_untracked


class Transfers(transfers.Transfers):
    _attempt: AttemptState

    def __init__(
        self, attempt: AttemptState, output: Output, transport: Transport, receipts: Receipts
    ) -> None:
        super().__init__(attempt, output, transport, receipts)
        self._values: dict[str, asyncio.Future[Large | None]] = {}
        self.retain = False
        """Keeps values after their delivery, so that the next replay waits for none of them."""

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
        super().close()
        self._values.clear()
