"""Reads long journals, and retains them so that a job's next attempt reads only what is new."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

import aiohttp

from .._runtime import io
from .._transport.transport import Transport
from .._values.codec import Message, dumps, loads

_MAX_BYTES = 64 << 20
_JOURNAL_BYTES = 1024
_PAGE_BYTES = 64
_BYTES_BETWEEN_PAUSES = 1 << 20


@dataclass
class _Prefix:
    """The start of a journal, up to the position `end`."""

    journal_id: str | None
    end: int = 0
    pages: list[bytes] = field(default_factory=list)
    """The node's responses. They stay encoded, because handlers may change the values they get."""
    size: int = _JOURNAL_BYTES


class JournalCache:
    """Evicts the least recently used journals first. Only the worker's event loop uses it."""

    def __init__(self, transport: Transport, timeout: float) -> None:
        self._transport, self._timeout = transport, timeout
        self._prefixes: dict[str, _Prefix] = {}
        self._size = 0

    async def read(self, job: Message, inherit: Callable[[Message], None]) -> None:
        """Passes on the pages of a JobAttempt's journal in their order. Raises ClusterError."""
        job_id, after = job["lease"]["job_id"], job.get("journal_after")
        prefix = self._take(job)
        inherit(job)
        if after is None:
            return
        try:
            await _replay(prefix.pages, inherit)
            after = prefix.end or after
            while after is not None:
                page, text = await io.call(self._read_page(job_id, after))
                _extend(prefix, after, page, text)
                inherit(page)
                after = page.get("journal_after")
        finally:
            self._put(job_id, prefix)

    def forget(self, job_id: str) -> None:
        if prefix := self._prefixes.pop(job_id, None):
            self._size -= prefix.size

    def _take(self, job: Message) -> _Prefix:
        """Removes what is cached for a job, and returns it if it is a part of this journal."""
        lease, journal_id = job["lease"], job.get("journal_id")
        prefix = self._prefixes.get(lease["job_id"])
        self.forget(lease["job_id"])
        if prefix and prefix.journal_id == journal_id and prefix.end <= lease["inherited"]:
            return prefix
        return _Prefix(journal_id)

    def _put(self, job_id: str, prefix: _Prefix) -> None:
        if not prefix.pages:
            return
        self.forget(job_id)  # another attempt may have put it meanwhile
        while self._size + prefix.size > _MAX_BYTES:
            self.forget(next(iter(self._prefixes)))
        self._prefixes[job_id] = prefix
        self._size += prefix.size

    async def _read_page(self, job_id: str, after: int) -> tuple[Message, bytes]:
        transport, body = self._transport, dumps({"job_id": job_id, "after": after})

        async def parse(response: aiohttp.ClientResponse) -> tuple[Message, bytes]:
            return await transport.parse(response), await response.read()

        async def send(limit: float) -> tuple[Message, bytes]:
            limits = aiohttp.ClientTimeout(total=limit)
            return await transport.request("ReadJournal", limits, parse, body)

        return await transport.retry(send, self._timeout)


async def _replay(pages: list[bytes], inherit: Callable[[Message], None]) -> None:
    decoded = 0
    for text in pages:
        inherit(loads(text))
        decoded += len(text)
        if decoded >= _BYTES_BETWEEN_PAUSES:  # other handlers share the event loop
            decoded = 0
            await asyncio.sleep(0)


def _extend(prefix: _Prefix, after: int, page: Message, text: bytes) -> None:
    """Adds a page if it continues the prefix and fits. Of a longer journal, the start is cached."""
    same_journal = prefix.journal_id is not None and page.get("journal_id") == prefix.journal_id
    size = prefix.size + len(text) + _PAGE_BYTES
    if not same_journal or after != prefix.end or size > _MAX_BYTES:
        return
    prefix.end = page["journal_end"]
    if page["journal"] or page["trace"]:
        prefix.pages.append(text)
        prefix.size = size
