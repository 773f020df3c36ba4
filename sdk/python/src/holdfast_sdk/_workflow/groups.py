"""Futures, and the ways to wait for several calls."""

import asyncio
import contextvars
import zlib
from collections.abc import Awaitable, Callable, Generator, Iterable
from typing import Any

from .. import codes
from .._errors import StepError
from .._values.arguments import item_digest
from .calls import Call
from .causes import add_siblings, ends_job
from .items import Item, Slots
from .tasks import cleanups
from .values import error_of, value_of
from .workflow import Workflow, position


class WorkflowFuture:
    """A timer, signal wait or child that has been started."""

    def __init__(self, workflow: Workflow, call: Call) -> None:
        self._workflow = workflow
        self._call = call

    def __repr__(self) -> str:
        return f"<Future of {self._call.type} {self._call.path!r}>"

    def __hash__(self) -> int:
        """Is the same in every replay, and so is the order of a set of futures."""
        return zlib.crc32(self._call.path.encode())

    def add_done_callback(self, *_: object) -> None:
        raise TypeError("asyncio.wait takes only tasks: use run.select, or asyncio.ensure_future")

    def __await__(self) -> Generator[Any, None, Any]:
        self._workflow.unawaited.pop(self._call, None)
        if self._call.outcome is None:
            yield from self._workflow.wait([self._call]).__await__()
        return value_of(self._workflow, self._call)


def _calls_of(workflow: Workflow, futures: Iterable[object]) -> list[Call]:
    calls = []
    for future in futures:
        if not isinstance(future, WorkflowFuture) or future._workflow is not workflow:
            message = (
                "select, all and settle take the futures of run.timer, run.signal and run.spawn"
            )
            workflow.abort(codes.INVALID_STEP, f"{message}: use asyncio.gather for steps")
        calls.append(future._call)
        workflow.unawaited.pop(future._call, None)
    return calls


def _delivered(calls: Iterable[Call]) -> list[Call]:
    return sorted((call for call in calls if call.outcome), key=lambda call: call.turn or 0)


async def select(workflow: Workflow, futures: tuple[WorkflowFuture, ...]) -> WorkflowFuture:
    if not futures:
        raise ValueError("select needs at least one future")
    members = dict(zip(_calls_of(workflow, futures), futures, strict=True))
    delivered = _delivered(members)
    return members[delivered[0] if delivered else await workflow.wait(list(members))]


async def join(workflow: Workflow, futures: Iterable[WorkflowFuture], settle: bool) -> list[Any]:
    """Waits for all futures or, unless `settle` is set, for the first failure."""
    calls = _calls_of(workflow, futures)
    missing = [call for call in dict.fromkeys(calls) if call.outcome is None]
    if missing and (settle or not any(call.failed for call in calls)):
        await workflow.wait(missing, len(missing), settle)
    if not settle and (failed := [call for call in _delivered(calls) if call.failed]):
        error = error_of(failed[0])
        error._causes = [call.path for call in failed]
        raise error
    return [error_of(call) if call.failed else value_of(workflow, call) for call in calls]


class Map:
    """Runs each item in a task, which begins when the item has a slot."""

    def __init__(
        self,
        workflow: Workflow,
        name: str,
        items: list[Any],
        function: Callable[[Any], Awaitable[Any]],
    ) -> None:
        where = workflow.locate(name)
        self._where = where._replace(scope=workflow.claim(where, name, is_scope=True))
        self._workflow = workflow
        self._function = function
        self._unstarted = iter(enumerate(items))
        self._digests = list(map(item_digest, items))
        self._results: list[Any] = [None] * len(items)
        self._errors: dict[int, BaseException] = {}
        self._tasks = asyncio.TaskGroup()

    async def run(self, limit: int) -> list[Any]:
        workflow = self._workflow
        self._context = contextvars.copy_context()
        slots = Slots(workflow.loop, self._where.scope, limit, self._where.item, self._start)
        slots.digests = set(self._digests)
        workflow.maps.append(slots)
        try:
            async with self._tasks:
                slots.fill()
        finally:
            workflow.maps.remove(slots)
        if self._errors:
            raise self._first_error()
        return self._results

    def _start(self, item: Item) -> bool:
        for index, value in self._unstarted:
            item.digest = self._digests[index]
            coroutine = self._run_item(item, index, value)
            try:
                self._context.copy().run(self._tasks.create_task, coroutine)
            except RuntimeError:  # the map has been canceled
                coroutine.close()
                break
            self._workflow.loop.rounds = 0  # any number of items may have nothing to wait for
            return True
        return False

    async def _run_item(self, item: Item, index: int, value: object) -> None:
        try:
            scope = self._workflow.claim(self._where, str(index), is_scope=True)
            position.set(self._where._replace(scope=scope, item=item))
            self._results[index] = await self._function(value)
        except BaseException as error:  # all items run, even if one fails
            self._errors[index] = error
            if isinstance(error, Exception) and not ends_job(error):
                await self._retry_job(error)
        item.finish()

    async def _retry_job(self, error: Exception) -> None:
        """Later items would record a path that the corrected code does not take."""
        workflow, task = self._workflow, asyncio.current_task()
        unwinds = cleanups.get() or (task and task.cancelling())
        if not unwinds and workflow.ended_at is None and workflow.cancel_reason is None:
            error.add_note("This retries the job, unless the item of run.map itself catches it.")
            workflow.error = error
            workflow.ended_at = workflow.loop.turn
            workflow.done = True
            await workflow.loop.create_future()

    def _first_error(self) -> BaseException:
        """Prefers an error that is retried, and then any that `except StepError` would not hide."""
        errors = [self._errors[index] for index in sorted(self._errors)]
        first = min(errors, key=lambda each: (ends_job(each), isinstance(each, StepError)))
        add_siblings(first, errors)
        return first
