"""Abandons the requests that wait for a node that is gone, but not those to a slow leader.

docs/design/adr/0055-client-failover.md has the reasons. All of this runs on the I/O thread.
"""

import asyncio
import contextlib
import contextvars
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any, NamedTuple

import aiohttp
from yarl import URL

from .._runtime import io
from .._runtime.pool import Route, current_route
from .._values.codec import Message

_SILENCE_SECONDS = 0.5
_LONG_SILENCE_SECONDS = 3
"""For long polls and transfers."""
_ROUND_SECONDS = 0.25
_GIVEN_UP_SECONDS = 3
"""A request that its caller has given up is monitored until it is this old."""
_LEADERLESS_MS = 1000
_FORGET_SECONDS = 15
"""After this pause no connection is left in the pool, and the known leader may be long gone."""

NETWORK_ERRORS = (aiohttp.ClientError, OSError, asyncio.TimeoutError)


class Peer(NamedTuple):
    node: str
    ip: str


class Request(Route):
    """A request in flight."""

    def __init__(self, node: str, long_poll: bool) -> None:
        super().__init__()
        self.node = node
        self.patience = _LONG_SILENCE_SECONDS if long_poll else _SILENCE_SECONDS
        self.active_at = io.now()
        self.is_transfer = False
        self.deposed = False
        """The cluster has had an election since the request was sent."""
        self.abandoned = False

    @property
    def peer(self) -> Peer:
        return Peer(self.node, self.ip)


def note_progress() -> None:
    """Protects the current request, which is sending or receiving a long body."""
    if isinstance(request := current_route.get(None), Request):
        request.is_transfer = True
        request.patience = _LONG_SILENCE_SECONDS
        request.active_at = io.now()


class Failover:
    """Monitors the requests of one transport in one process."""

    def __init__(
        self,
        nodes: list[str],
        probe: Callable[[str], Awaitable[Message]],
        move_to: Callable[[str], None],
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self._nodes = nodes
        self._send_probe = probe
        self._move_to = move_to
        self._requests: dict[Request, asyncio.Task[Any] | None] = {}
        self._given_up: Request | None = None
        """Stays in `_requests` without a task, or impatient callers would never leave a node."""
        self._heard_at: dict[Peer, float] = {}
        self._monitor: asyncio.Task[None] | None = None
        self._inquiries: dict[Peer, asyncio.Task[None]] = {}
        self._idle_since = -math.inf
        self._leader, self._term = "", 0
        self._witness: Peer | None = None
        """The last peer that has named the current leader."""
        self._failing = False

    @contextlib.contextmanager
    def watch(self, request: Request) -> Iterator[None]:
        """Surrounds a request, and raises TimeoutError if the request is abandoned."""
        task = asyncio.current_task()
        assert task
        self._requests[request] = task
        if not self._monitor:
            if io.now() - self._idle_since > _FORGET_SECONDS:
                self._leader, self._term = "", 0
            # The monitor outlives this request, and must not keep a job's state alive.
            self._monitor = contextvars.Context().run(asyncio.create_task, self._find_silence())
        token = current_route.set(request)
        try:
            yield
        except asyncio.CancelledError:
            # A long poll is silent anyway, and a transfer has made progress.
            if not (self._given_up or request.abandoned or request.patience > _SILENCE_SECONDS):
                self._given_up, self._requests[request] = request, None
            if not request.abandoned or task.uncancel():
                raise
            raise TimeoutError("no response, and the leader is elsewhere") from None
        finally:
            if request is not self._given_up:
                del self._requests[request]
            with contextlib.suppress(ValueError):  # the garbage collector has another context
                current_route.reset(token)

    def responded(self, peer: Peer, answer: Message) -> None:
        self._heard_at[peer] = io.now()
        self._failing = False
        if self._given_up and self._given_up.peer == peer:
            self._forget(self._given_up)
        self._observe(peer, answer)

    def failed(self, request: Request) -> str | None:
        """Takes a request that will be repeated. Returns the node to use, if one is known."""
        self._failing = True
        io.pool().reconnect(URL(request.node), request.ip)
        if not self._witness or not (request.deposed or request.abandoned):
            return None
        io.pool().prefer(URL(self._witness.node), self._witness.ip)
        return self._witness.node

    def _observe(self, peer: Peer, answer: Message) -> bool:
        """Notices elections, and reports whether the peer knows the current leader."""
        leader, term = answer.get("leader_id"), answer.get("term", 0)
        if not leader or _is_leaderless(answer) or 0 < term < self._term:
            return False
        # Some responses name the leader without a term.
        if self._leader and (leader != self._leader or 0 < self._term < term):
            self._term = 0
            for request in self._requests:
                request.deposed = True
            # Behind a load balancer, responses say nothing about the node that has a request.
            self.loop.call_later(_SILENCE_SECONDS, self._abandon_calls, list(self._requests))
        self._leader, self._term, self._witness = leader, term or self._term, peer
        return True

    async def _find_silence(self) -> None:
        while self._requests:
            now, delay = io.now(), _SILENCE_SECONDS
            peers = {request.peer for request in self._requests}
            self._heard_at = {peer: at for peer, at in self._heard_at.items() if peer in peers}
            for request in self._requests:
                # After a failure, even a long poll may have gone straight to the frozen node.
                patience = _SILENCE_SECONDS if self._failing else request.patience
                left = max(request.active_at, self._heard_at.get(request.peer, 0)) + patience - now
                if left > 0:
                    delay = min(delay, left)
                elif request.peer not in self._inquiries:
                    self._inquiries[request.peer] = asyncio.create_task(self._inquire(request.peer))
            await asyncio.sleep(delay)
            if self._given_up and io.now() - self._given_up.active_at > _GIVEN_UP_SECONDS:
                self._forget(self._given_up)
        self._monitor, self._idle_since = None, io.now()

    async def _inquire(self, peer: Peer) -> None:
        """Probes a silent peer, and asks the others who leads until the peer responds."""
        began = io.now()
        tasks: set[asyncio.Task[None]] = set()

        def start(coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
            task = asyncio.create_task(coroutine)
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            return task

        async def ask_node(node: str) -> None:
            with contextlib.suppress(*NETWORK_ERRORS):
                for ip in await io.pool().ips_of(URL(node)):
                    # A sole address may be a load balancer's.
                    if (node, ip) != peer or len(self._nodes) == 1:
                        start(self._ask(Peer(node, ip), peer, began))

        # One for each name at a time, or a slow resolver would fill the loop's thread pool.
        lookups: dict[str, asyncio.Task[None]] = {}
        try:
            probe = start(self._probe_silent(peer))
            await asyncio.wait([probe], timeout=_SILENCE_SECONDS)
            while self._waiting_for(peer, began):
                for node in self._nodes:
                    if node not in lookups or lookups[node].done():
                        lookups[node] = start(ask_node(node))
                await asyncio.sleep(min(1, max(_ROUND_SECONDS, (io.now() - began) / 8)))
                if probe.done():
                    probe = start(self._probe_silent(peer))
        finally:
            del self._inquiries[peer]
            for task in tasks:
                task.cancel()

    async def _probe_silent(self, peer: Peer) -> None:
        answer = await self._probe(peer, math.inf)
        if answer is not None and not _is_leaderless(answer):
            self.responded(peer, answer)

    async def _ask(self, other: Peer, silent: Peer, began: float) -> None:
        answer = await self._probe(other, 0 if other == silent else io.now() - began)
        if not answer or not self._observe(other, answer):
            return
        if not any(request.deposed for request in self._waiting_for(silent, began)):
            if answer.get("node_id") != self._leader:
                return
            # The leader responds, so the silent peer is a follower, or a dead connection. If both
            # are the same slow node after all, its first probe is about to get a response.
            await asyncio.sleep(_SILENCE_SECONDS)
        for request in self._waiting_for(silent, began):
            if not request.is_transfer or io.now() - request.active_at >= request.patience:
                self._abandon(request)

    async def _probe(self, peer: Peer, max_age: float) -> Message | None:
        current_route.set(Route(peer.ip, pinned=bool(peer.ip), max_age=max_age))
        try:
            return await self._send_probe(peer.node)
        except NETWORK_ERRORS:
            return None

    def _waiting_for(self, peer: Peer, since: float) -> list[Request]:
        """Returns the requests to a peer, unless the peer has responded since the given time."""
        if self._heard_at.get(peer, 0) >= since:
            return []
        return [request for request in self._requests if request.peer == peer]

    def _abandon_calls(self, requests: list[Request]) -> None:
        for request in requests:
            if not request.is_transfer:
                self._abandon(request)

    def _abandon(self, request: Request) -> None:
        if request not in self._requests or request.abandoned:
            return
        request.abandoned = True
        if task := self._requests[request]:
            task.cancel()
            return
        self._forget(request)
        if successor := self.failed(request):
            self._move_to(successor)

    def _forget(self, given_up: Request) -> None:
        del self._requests[given_up]
        self._given_up = None


def _is_leaderless(answer: Message) -> bool:
    """A gateway's response says nothing, and so does not count."""
    return bool(answer.get("last_contact_ms", 0) >= _LEADERLESS_MS)
