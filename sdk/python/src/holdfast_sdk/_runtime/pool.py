"""The pool of HTTP connections."""

import math
import time
from typing import Any
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.connector import Connection
from yarl import URL

_MIN_AGE_SECONDS = 1
"""Limits the handshakes that a cluster without a leader has to serve."""


class Pool(aiohttp.TCPConnector):
    def __init__(self) -> None:
        # With a connection limit, callers that await results could starve the heartbeats.
        super().__init__(limit=0)
        self._opened_at: WeakKeyDictionary[Any, float] = WeakKeyDictionary()
        self._stale_before: dict[tuple[str | None, int | None], float] = {}

    def reconnect(self, url: URL) -> None:
        """Stops reusing an address's connections, so that a load balancer can pick another node."""
        self._stale_before[url.host, url.port] = time.monotonic() - _MIN_AGE_SECONDS

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any) -> Connection:
        while True:
            connection = await super().connect(req, *args, **kwargs)
            opened_at = self._opened_at.setdefault(connection.protocol, time.monotonic())
            if opened_at >= self._stale_before.get((req.url.host, req.url.port), -math.inf):
                return connection
            connection.close()
