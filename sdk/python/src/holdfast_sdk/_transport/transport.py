"""Calls the job API, with failover between nodes. Its coroutines run on the I/O thread."""

import asyncio
import contextlib
import json
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextvars import ContextVar
from http import HTTPStatus
from typing import TypeVar

import aiohttp
from yarl import URL

from .._errors import ClusterError, ProxyError
from .._runtime import io
from .._values.codec import Message, dumps, loads
from .credentials import Credentials
from .failover import NETWORK_ERRORS, Failover, Request, note_progress

T = TypeVar("T")

MAX_BATCH_BYTES = 1_800_000
"""Leaves room for the rest of a request, which has at most 2 MiB."""

TRANSIENT = ("Unavailable", "NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown")

CHECK_VARIABLE = "HOLDFAST_CHECK"
"""Has the URL of the `holdfast job check` that has started this process."""

PART_BYTES = 1 << 18
REQUEST_SECONDS = 5
MIN_REQUEST_SECONDS = 0.1
_REJECTION_SECONDS = 0.25
_LONGEST_RETRY_AFTER_SECONDS = 3600
_HISTORIES = 8
_TRY_AGAIN = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_EARLY, HTTPStatus.TOO_MANY_REQUESTS)
# What a call can handle in its response.
_ACCEPTED = {
    "PollJobs": "derived-keys, cached-journals",
    "ListProcesses": "view, large-values, without-locks",
    "SearchProcesses": "view, large-values, without-locks",
    "GetProcess": "large-values, without-locks",
    "GetProcessLease": "view",  # or the lock's queue would leave gaps for a client that polls
    "UpdateProcess": "large-values, without-locks",
    "ContinueProcess": "large-values, without-locks",
    "RaiseBudget": "without-locks",
}

error_codes: ContextVar[set[str] | None] = ContextVar("error_codes", default=None)
"""Collects the errors of a task's calls while they are still being retried."""


def backoffs(longest: float = 1) -> Iterator[float]:
    """Yields growing delays with jitter."""
    delay = 0.02
    while True:
        yield delay * random.uniform(0.5, 1)
        delay = min(longest, delay * 2)


def delay_after(error: ClusterError, delays: Iterator[float]) -> float:
    """Returns the next backoff, but at least what the node has asked for."""
    return max(next(delays), error._retry_after)


def retry_after_in(error: Message) -> float:
    return min(float(error.get("retry_after_ms", 0)) / 1000, _LONGEST_RETRY_AFTER_SECONDS)


async def parts(data: bytes) -> AsyncIterator[memoryview]:
    """Yields data in parts, between which heartbeats can be sent."""
    for i in range(0, len(data), PART_BYTES):
        yield memoryview(data)[i : i + PART_BYTES]
        await asyncio.sleep(0)


class Refusals:
    """Tells a proxy that refuses one request from one that is down, which would end the lease."""

    def __init__(self, lease_ttl: float) -> None:
        self._ttl, self._since = lease_ttl, math.inf

    def outlast_lease(self, error: ClusterError) -> bool:
        """Takes each error of the request in turn."""
        self._since = min(self._since, io.now()) if isinstance(error, ProxyError) else math.inf
        return io.now() >= self._since + self._ttl


class Transport:
    def __init__(self, nodes: str | Sequence[str], credentials: Credentials, cluster: str) -> None:
        listed = nodes.split(",") if isinstance(nodes, str) else nodes
        secure = bool(credentials.tls or credentials.token)
        self._nodes = [_node_url(node.strip(), secure) for node in listed if node.strip()]
        if not self._nodes:
            raise ValueError("the list of nodes is empty")
        self._credentials = credentials
        self._cluster = cluster
        self._current = 0
        self._failover: Failover | None = None
        self._cut_off = False
        """A long request has lost its connection, so the next one waits for an early response."""
        # With these, a cluster whose data was rolled back can tell that it has lost writes.
        self._revisions: dict[int, int] = {}
        self._fencing_token = 0
        self.checking = False
        """It leads to `holdfast job check` instead of a cluster."""

    @classmethod
    def for_check(cls, url: str) -> Transport:
        transport = cls(url, Credentials(), cluster="")
        transport.checking = True
        return transport

    def same_cluster(self, other: Transport) -> bool:
        """Compares the addresses, until both have learned the ID of their cluster."""
        if self._cluster and other._cluster:
            return self._cluster == other._cluster
        return any(node in other._nodes for node in self._nodes)

    async def call(self, method: str, request: Message, timeout: float) -> Message:
        """Repeats a request after transient errors, for `timeout` seconds besides its wait."""
        body, wait = dumps(request), request.get("wait_ms", 0) / 1000
        return await self.retry(lambda limit: self.send(method, body, limit, wait), timeout, wait)

    async def retry(
        self, send: Callable[[float], Awaitable[T]], timeout: float, wait: float = 0
    ) -> T:
        """Like `call`, for a function that takes the time limit of one request."""
        deadline = io.now() + wait + timeout
        definite, delays, strangers = True, backoffs(), 0
        is_first_poll = wait > 0
        while True:
            left = min(timeout, deadline - io.now())
            limit = wait + min(REQUEST_SECONDS, max(MIN_REQUEST_SECONDS, left))
            try:
                return await send(limit)
            except ClusterError as error:
                definite &= error.definite
                if is_first_poll:  # its repeat waits anew
                    deadline, is_first_poll = io.now() + wait + timeout, False
                if (codes := error_codes.get()) is not None:
                    codes.add(error.code)
                # One node may be misconfigured, but waiting does not help if all of them are.
                stranger = error.code == "OtherCluster" or isinstance(
                    error.__cause__, aiohttp.ClientConnectorCertificateError
                )
                strangers += stranger
                retry = strangers < len(self._nodes) if stranger else error.code in TRANSIENT
                delay = delay_after(error, delays)
                if not retry or io.now() + delay >= deadline:
                    final = type(error)(error.code, error.message, definite)
                    final._field, final._merged_into = error._field, error._merged_into
                    raise final from error.__cause__
            await asyncio.sleep(delay)

    async def send(self, method: str, body: bytes, timeout: float, wait: float = 0) -> Message:
        """Sends a request once. If the node is at fault, the next request goes to another.

        `wait` is the part of `timeout` that is a long poll.
        """
        limits = aiohttp.ClientTimeout(total=timeout)
        return await self.request(method, limits, self.parse, body, long_poll=wait > 0)

    async def request(
        self,
        method: str,
        limits: aiohttp.ClientTimeout,
        read: Callable[[aiohttp.ClientResponse], Awaitable[T]],
        body: bytes | None = None,
        query: Message | None = None,
        long_poll: bool = False,
    ) -> T:
        """Like `send`, for any HTTP request. `read` gets the response if it is a success."""
        index = self._current
        node = self._nodes[index]
        if not self._failover or self._failover.loop is not asyncio.get_running_loop():  # a fork
            self._failover = Failover(self._nodes, self._probe, self._move_to)
        failover, request = self._failover, Request(node, long_poll)
        self._credentials.refresh()
        token, headers = self._credentials.token, self._headers(method)
        if body is not None:
            media = "octet-stream" if method == "UploadValue" else "json"
            headers |= {"Content-Type": f"application/{media}", "Content-Length": str(len(body))}
        try:
            try:
                with contextlib.nullcontext() if self.checking else failover.watch(request):
                    async with io.session().request(
                        "GET" if body is None else "POST",
                        f"{node}/api/v1/{method}",
                        params=query,
                        data=self._stream(body) if body and len(body) > PART_BYTES else body,
                        headers=headers,
                        ssl=self._credentials.tls or True,
                        allow_redirects=False,
                        timeout=limits,
                    ) as response:
                        failover.responded(request.peer, self._answer_of(response))
                        note_progress()
                        if response.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                            raise _too_large(node, method, len(body or b""))  # never a node's
                        if response.status != 200:
                            await self.parse(response)  # raises its error
                        return await read(response)
            except NETWORK_ERRORS as error:
                unsent = isinstance(error, aiohttp.ClientConnectorError)
                self._cut_off |= not unsent and len(body or b"") > PART_BYTES
                reason = str(error) or f"no response within {limits.total:.1f} s"
                raise ClusterError("Unavailable", f"{node}: {reason}", unsent) from error
        except ClusterError as error:
            if error.code == "Unauthenticated" and self._credentials.has_replaced(token):
                # A node uses this code for an outdated certificate, and every caller retries it.
                reason = "the call began with a token that has since been replaced: retry it"
                raise ClusterError("NoLeader", reason, error.definite) from error
            following = (index + 1) % len(self._nodes)
            # Handshakes would add to an overload, but another node may reach the value store.
            if error.code in TRANSIENT and (error.code != "Overloaded" or method.endswith("Value")):
                successor = failover.failed(request)
                following = self._nodes.index(successor) if successor else following
            if error.code in (*TRANSIENT, "OtherCluster") and index == self._current:
                self._current = following
            raise

    def _move_to(self, node: str) -> None:
        self._current = self._nodes.index(node)

    async def _probe(self, node: str) -> Message:
        """Returns what a node knows about itself and the leader, or nothing for a rejection."""
        async with io.session().post(
            f"{node}/api/v1/DurabilityTier",
            json={},
            headers=self._headers("DurabilityTier"),
            ssl=self._credentials.tls or True,
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(total=REQUEST_SECONDS),
        ) as response:
            body = _object_in(await response.read())
            if response.status != 200:
                return {}
            return self._answer_of(response) | {"node_id": body.get("node_id")}

    def _answer_of(self, response: aiohttp.ClientResponse) -> Message:
        """Returns the metadata of a response, unless it comes from another cluster."""
        answer = _object_in(response.headers.get("Holdfast-Answer", "{}"))
        return answer if self._cluster in ("", answer.get("cluster_id")) else {}

    async def _stream(self, body: bytes) -> AsyncIterator[memoryview]:
        """A proxy may send its 413 and close, and a write that fails then discards the response."""
        pause, self._cut_off = self._cut_off, False
        async for part in parts(body):
            note_progress()
            yield part
            if pause:
                pause = False
                await asyncio.sleep(_REJECTION_SECONDS)

    async def parse(self, response: aiohttp.ClientResponse) -> Message:
        text = await response.read()
        try:
            message: Message = loads(text)
            if response.status != 200:
                raise error_of(message)
            if response.url.name == "GetProcessLease":
                message = message or {}  # it is null if there is no lease
            self._observe(json.loads(response.headers.get("Holdfast-Answer", "{}")), message)
        except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
            reason = f"unexpected response with HTTP status {response.status}: {text[:80]!r}"
            node = response.url.origin()
            # It may be only this node's proxy, so the code allows for a failover.
            refused = 300 <= response.status < 500 and response.status not in _TRY_AGAIN
            error_class = ProxyError if refused else ClusterError
            raise error_class("Unavailable", f"{node}: {reason}", False) from error
        return message

    def _headers(self, method: str) -> dict[str, str]:
        headers = {}
        if self._credentials.token:
            headers["Authorization"] = f"Bearer {self._credentials.token}"
        if self._cluster:
            headers["holdfast-cluster"] = self._cluster
        if method in _ACCEPTED:
            headers["holdfast-accept"] = _ACCEPTED[method]
        if method == "PollJobs" and self._revisions:
            positions = (f"{revision}.{word}" for word, revision in self._revisions.items())
            headers["holdfast-position"] = ",".join(positions)
        if method == "PollJobs" and self._fencing_token:
            headers["holdfast-fencing-token"] = str(self._fencing_token)
        return headers

    def _observe(self, answer: Message, response: Message) -> None:
        self._cluster = self._cluster or answer.get("cluster_id", "")
        if word := answer.get("word"):
            self._revisions[word] = max(answer["revision"], self._revisions.get(word, 0))
            if len(self._revisions) > _HISTORIES:
                del self._revisions[next(iter(self._revisions))]
        if isinstance(attempts := response.get("attempts"), list):
            for attempt in attempts:
                self._fencing_token = max(self._fencing_token, attempt["lease"]["fencing_token"])


def error_of(response: Message) -> ClusterError:
    error = ClusterError(response["code"], response["message"], response["definite"])
    error._field = response.get("field", "")
    error._merged_into = response.get("merged_into", "")
    error._retry_after = retry_after_in(response)
    return error


def _object_in(text: str | bytes) -> Message:
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return {}
    return value if isinstance(value, dict) else {}


def _too_large(node: str, method: str, size: int) -> ProxyError:
    limit = "64 MiB" if method == "UploadValue" else "2 MiB"
    problem = f"a proxy at {node} rejected {method} with {size} bytes (HTTP 413)"
    return ProxyError("TooLarge", f"{problem}: raise its limit on request bodies to {limit}")


def _node_url(node: str, secure: bool) -> str:
    url = URL(node if "://" in node else f"{'https' if secure else 'http'}://{node}")
    if url.scheme not in ("http", "https") or not url.host:
        raise ValueError(f"{node!r} is not the HTTP address of a node")
    if secure and url.scheme == "http":
        raise ValueError(f"{node} is not encrypted, but a token or TLS is configured: use https")
    return str(url).rstrip("/")
