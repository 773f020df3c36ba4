"""Runs a function for each item of a list, with bounded concurrency."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeVar

from ._attempt import Attempt
from ._calls import claim
from ._errors import StepError
from ._frames import Position, at

T = TypeVar("T")
R = TypeVar("R")


async def map_items(
    attempt: Attempt,
    where: Position,
    name: str,
    items: Sequence[T],
    function: Callable[[T], Awaitable[R]],
    limit: int,
) -> list[R]:
    if limit < 1:
        raise ValueError(f"limit must be at least 1, got {limit}")
    where = where._replace(scope=claim(attempt, where, name, "scope")[1], in_map=True)
    results: list[Any] = [None] * len(items)
    errors: dict[int, BaseException] = {}
    # Items start in their order, even after an error, so that no timing decides which of them run.
    remaining = enumerate(items)

    async def work() -> None:
        canceled = False
        for index, item in remaining:
            if canceled and not attempt.replay.has_inner_calls(f"{where.scope}/{index}"):
                continue
            try:
                with at(where._replace(scope=claim(attempt, where, str(index), "scope")[1])):
                    results[index] = await function(item)
            except asyncio.CancelledError:
                if attempt.halted or attempt.cancel_reason is None or where.cleanup:
                    raise
                canceled = True  # an earlier run may have begun later items, which have to clean up
            except BaseException as error:  # in a task, SystemExit would stop the worker
                errors[index] = error
        if canceled:
            raise asyncio.CancelledError

    workers = [work() for _ in range(min(limit, len(items)))]
    for stop in await asyncio.gather(*workers, return_exceptions=True):
        if stop is not None:
            raise stop
    if errors:
        raise _first_of([errors[index] for index in sorted(errors)])
    return results


def _first_of(errors: list[BaseException]) -> BaseException:
    first = errors[0]
    if isinstance(first, StepError):  # so that one `holdfast job continue` resumes them all
        first._causes = [p for each in errors if isinstance(each, StepError) for p in each._causes]
    return first
