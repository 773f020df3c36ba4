"""Sends the stream text of all of a worker's jobs, with one WriteStreams in flight.

It runs on the I/O thread, so text flows while a handler blocks the worker's event loop.
"""

import asyncio
from collections import deque
from collections.abc import Iterator

from .._errors import ClusterError, ProxyError
from .._runtime import io
from .._transport.transport import TRANSIENT, Refusals, Transport, backoffs, delay_after
from .text import TextQueue

_GATHER_SECONDS = 0.05
_MAX_WRITES = 1000
_MAX_REQUEST_BYTES = 1 << 20
# A credential may be about to be rotated, and the next node may be of the right cluster.
_RETRIED = (*TRANSIENT, "Unauthenticated", "OtherCluster")


class OutputSender:
    def __init__(self, transport: Transport, lease_ttl: float) -> None:
        self._transport = transport
        self._timeout = min(10, max(2, lease_ttl / 3))
        self._lease_ttl = lease_ttl
        self._request_bytes = _MAX_REQUEST_BYTES
        self._refusals = Refusals(lease_ttl)
        self._waiting: deque[TextQueue] = deque()
        self._added, self._hurried = asyncio.Event(), asyncio.Event()

    def add(self, output: TextQueue) -> None:
        """Queues an output for one write. Any thread may call this and `hurry`."""
        self._waiting.append(output)
        io.soon(self._added.set)

    def hurry(self) -> None:
        io.soon(self._hurried.set)

    async def run(self) -> None:
        while True:
            self._added.clear()
            if not self._waiting:
                await self._added.wait()
                continue
            self._hurried.clear()
            if not any(output.urgent for output in self._waiting.copy()):
                timer = asyncio.get_running_loop().call_later(_GATHER_SECONDS, self._hurried.set)
                await self._hurried.wait()
                timer.cancel()
            delays = backoffs()
            while (batch := self._take()) and not await self._send(batch, delays):
                self._waiting.extendleft(reversed(batch))
            self._request_bytes = _MAX_REQUEST_BYTES

    def _take(self) -> dict[TextQueue, bytes]:
        batch: dict[TextQueue, bytes] = {}
        room = self._request_bytes
        while self._waiting and len(batch) < _MAX_WRITES:
            if (write := self._waiting[0].next_write()) is None:
                self._waiting.popleft().settle()
            elif batch and len(write) > room:
                break
            else:
                batch[self._waiting.popleft()] = write
                room -= len(write)
        return batch

    async def _send(self, batch: dict[TextQueue, bytes], delays: Iterator[float]) -> bool:
        """Returns false if the writes have to be repeated."""
        outputs, body = list(batch), b'{"writes":[%b]}' % b",".join(batch.values())
        try:
            response = await self._transport.send("WriteStreams", body, self._timeout)
            for each in response["rejected"]:
                outputs[each["index"]].warn(f"{each['code']}: {each['message']}")
        except Exception as error:  # whatever it is, handlers must not wait for this text for ever
            if not (isinstance(error, ClusterError) and error.definite):
                for output in outputs:
                    output.note_unknown_outcome()
            if isinstance(error, ProxyError) and len(batch) > 1:
                self._request_bytes = len(body) // 2
                return False
            if isinstance(error, ProxyError) and error.code == "TooLarge" and outputs[0].split():
                return False
            if isinstance(error, ClusterError) and self._may_pass(error):
                io.log.debug("WriteStreams failed: %s", error)
                await asyncio.sleep(delay_after(error, delays))
                return False
            for output in outputs:
                output.warn(str(error))
            if isinstance(error, ProxyError) and outputs[0].replace_with_notices():
                return False
        for output in outputs:
            output.settle()
        self._refusals = Refusals(self._lease_ttl)
        return True

    def _may_pass(self, error: ClusterError) -> bool:
        return error.code in _RETRIED and not self._refusals.outlast_lease(error)
