"""The pool of HTTP connections."""

import math
import time
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.connector import Connection
from yarl import URL

_MIN_AGE_SECONDS = 1
"""Limits the handshakes that a cluster without a leader has to serve."""

_Address = tuple[str | None, int | None]


@dataclass(eq=False)
class Route:
    """The IP address that a request uses. The pool sets the address, unless it is pinned."""

    ip: str = ""
    pinned: bool = False
    max_age: float = math.inf
    """Older connections are closed instead of reused."""


current_route: ContextVar[Route] = ContextVar("current_route")


class Pool(aiohttp.TCPConnector):
    def __init__(self) -> None:
        # With a connection limit, callers that await results could starve the heartbeats.
        super().__init__(limit=0, use_dns_cache=False)
        self._opened: WeakKeyDictionary[Any, tuple[float, str]] = WeakKeyDictionary()
        self._stale_before: dict[_Address, float] = {}
        self._ranks: dict[_Address, dict[str, float]] = {}
        """A name's IP addresses are dialed in the order of their ranks."""

    def reconnect(self, url: URL, failed_ip: str) -> None:
        """Stops reusing an address's connections, so that a name or balancer leads elsewhere."""
        self._stale_before[url.host, url.port] = time.monotonic() - _MIN_AGE_SECONDS
        self._ranks.setdefault((url.raw_host, url.port), {})[failed_ip] = time.monotonic()

    def prefer(self, url: URL, ip: str) -> None:
        self._ranks.setdefault((url.raw_host, url.port), {})[ip] = -time.monotonic()

    async def ips_of(self, url: URL) -> list[str]:
        hosts = await super()._resolve_host(url.raw_host or "", url.port or 0)
        return [each["host"] for each in hosts]

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any) -> Connection:
        route = current_route.get(None) or Route()
        oldest = time.monotonic() - route.max_age
        while True:
            connection = await super().connect(req, *args, **kwargs)
            if connection.protocol not in self._opened:
                peer = connection.transport and connection.transport.get_extra_info("peername")
                route.ip = peer[0] if peer else route.ip
                self._opened[connection.protocol] = time.monotonic(), route.ip
                return connection
            opened_at, ip = self._opened[connection.protocol]
            stale_before = self._stale_before.get((req.url.host, req.url.port), -math.inf)
            if opened_at >= max(oldest, stale_before) and (ip == route.ip or not route.pinned):
                route.ip = ip
                return connection
            connection.close()

    async def _resolve_host(self, host: str, port: int, traces: Any = None) -> Any:
        route = current_route.get(None) or Route()
        hosts = await super()._resolve_host(route.ip if route.pinned else host, port, traces)
        if not route.pinned:
            known = self._ranks.get((host, port), {})
            ranks = {each["host"]: known.get(each["host"], 0) for each in hosts}
            self._ranks[host, port] = ranks
            hosts = sorted(hosts, key=lambda each: ranks[each["host"]])
            route.ip = hosts[0]["host"]  # a frozen node never completes the TLS handshake
        return hosts
