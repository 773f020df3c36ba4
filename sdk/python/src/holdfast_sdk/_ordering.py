"""Delivers the outcomes of concurrent calls in the order of the journal.

A gather or task group thus sees the same first result or error in every replay.
"""

import asyncio
import heapq
import itertools
from collections.abc import Collection
from typing import Any, NamedTuple

from ._io import now
from ._journal import Journal, is_interruption
from ._tasks import Tasks, start_untracked
from ._values import Message

_PATIENCE_SECONDS = 1
_DOWNLOAD_CHECK_SECONDS = 0.05


class _Turn(NamedTuple):
    sequence: int
    arrival: int
    deadline: float
    call: Message
    downloads: Collection["asyncio.Future[Any]"]
    come: "asyncio.Future[None]"


class Ordering:
    def __init__(self, journal: Journal, tasks: Tasks) -> None:
        self._journal, self._tasks = journal, tasks
        self._ready: list[_Turn] = []
        self._arrivals = itertools.count()
        self._dispatcher: asyncio.Task[None] | None = None
        self.stalled = False
        """A download is delaying the next outcome, and so all those after it."""

    @property
    def pending(self) -> bool:
        return self._dispatcher is not None

    async def turn(self, call: Message, downloads: Collection["asyncio.Future[Any]"]) -> None:
        """Returns when the outcome of a call that is done may be delivered."""
        if not self._tasks.concurrent and all(each.done() for each in downloads):
            return
        turn = asyncio.get_running_loop().create_future()
        deadline = now() + _PATIENCE_SECONDS
        entry = _Turn(call["sequence"], next(self._arrivals), deadline, call, downloads, turn)
        heapq.heappush(self._ready, entry)
        self._dispatcher = self._dispatcher or start_untracked(self._dispatch())
        with self._tasks.parked(asyncio.current_task(), turn):
            await turn

    async def _dispatch(self) -> None:
        while self._ready:
            # The task that got the previous outcome may now reach an earlier one, or cancel others.
            await self._tasks.settle()
            while self._ready and self._ready[0].come.done():
                heapq.heappop(self._ready)
            if not self._ready:
                break
            _, _, deadline, call, downloads, turn = self._ready[0]
            self.stalled = not all(each.done() for each in downloads)
            if self.stalled:  # an earlier outcome may arrive meanwhile
                await asyncio.wait(downloads, timeout=_DOWNLOAD_CHECK_SECONDS)
            elif "error" in call and now() < deadline and self._premature(call):
                await asyncio.sleep(0.005)
            else:
                turn.set_result(None)
        self._dispatcher, self.stalled = None, False

    def _premature(self, failure: Message) -> bool:
        if self._tasks.idle():
            return False
        if is_interruption(failure):
            return True  # whichever task canceled the call may be about to do so again
        journal = self._journal
        return any(
            journal.failed(path) and journal.calls[path]["sequence"] < failure["sequence"]
            for path in journal.unreached()
        )
