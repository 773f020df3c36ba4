"""Finds the signals that a wait has taken, and that never got to the handler's code.

A wait that has lost an `asyncio.wait` keeps running, and takes the next signal. asyncio does not
record whether the result of a task was read, so the task of a wait has a class that does.
"""

import asyncio
from collections.abc import Generator
from typing import Any

from ._journal import Journal

# The coroutines that run none of the handler's code, so that a signal leaves them only as their
# result. `asyncio.ensure_future` puts a `Future` of the SDK into the last one.
_WAITS = ("Run.wait_for", "Run.select", "Run.all", "Run.settle", "_wrap_awaitable")


class WaitTask(asyncio.Task[Any]):
    was_read = False

    def result(self) -> Any:
        self.was_read = True
        return super().result()

    def __await__(self) -> Generator[Any, None, Any]:
        value = yield from super().__await__()
        self.was_read = True
        return value

    __iter__ = __await__


def task_class(coroutine: object) -> "type[asyncio.Task[Any]]":
    name = getattr(coroutine, "__qualname__", "")
    return WaitTask if name.endswith(_WAITS) else asyncio.Task


class UnreadSignals:
    """It belongs to one run of the handler."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._holders: dict[str, WaitTask | None] = {}
        """By the path of a wait, the task whose result has its signal, or None before that."""

    def note_wait(self, path: str) -> None:
        self._holders[path] = None

    def note_delivery(self, path: str) -> None:
        """Follows the return of a wait's outcome to the current task."""
        task = asyncio.current_task()
        # Without a value there is nothing to read, and it is enough to see that the task is done.
        has_value = self._journal.calls.get(path, {}).get("value") is not None
        if isinstance(task, WaitTask) and has_value:
            self._holders[path] = task
        else:
            self._holders.pop(path, None)

    def has_open_waits(self) -> bool:
        return not all(map(self._journal.done, self._holders))

    def paths(self) -> list[str]:
        journal = self._journal
        return [
            path
            for path, task in self._holders.items()
            if journal.done(path) and not journal.failed(path) and not (task and task.was_read)
        ]
