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
        self._holders: dict[str, list[WaitTask]] = {}
        """By the path of a wait, the tasks whose results have its signal."""
        self._read: set[str] = set()
        self._skipped_until = 0
        """The sequence of the latest step that this run has replayed instead of running it."""

    def note_wait(self, path: str) -> None:
        if path not in self._read:
            self._holders.setdefault(path, [])

    def note_skipped_step(self, path: str) -> None:
        self._skipped_until = max(self._skipped_until, self._journal.calls[path]["sequence"])

    def note_delivery(self, path: str) -> None:
        """Follows the return of a wait's outcome to the current task."""
        task = asyncio.current_task()
        # Without a value there is nothing to read, and it is enough to see that the task is done.
        has_value = self._journal.calls.get(path, {}).get("value") is not None
        if not (isinstance(task, WaitTask) and has_value):
            self._read.add(path)
            self._holders.pop(path, None)
        elif path in self._holders:
            self._holders[path].append(task)

    def paths(self) -> list[str]:
        journal = self._journal
        taken = (path for path in self._holders if journal.done(path) and not journal.failed(path))
        return [path for path in taken if not any(task.was_read for task in self._holders[path])]

    def is_certain(self, path: str) -> bool:
        """Reports whether no step can have read the signal in an earlier run."""
        return bool(self._journal.calls[path]["sequence"] > self._skipped_until)
