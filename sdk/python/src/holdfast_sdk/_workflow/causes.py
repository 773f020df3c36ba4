"""Finds the inputs that an error stands for, which a continue would withdraw."""

import asyncio
from collections.abc import Iterator

from .._errors import PermanentError, StepError, causes_of, is_final, members_of
from .tasks import TimedOut

_SIBLINGS = "_holdfast_siblings"


def is_timeout(error: BaseException) -> bool:
    """Workflow code has no I/O, so any TimeoutError is that of its own timer."""
    return any(isinstance(link, TimeoutError) for link in causes_of(error))


def ends_job(error: BaseException) -> bool:
    """Reports whether every replay would raise the error again, whatever is deployed."""
    return is_final(error) or is_timeout(error)


def add_siblings(error: BaseException, siblings: list[BaseException]) -> None:
    """Lets one error of a map stand for the others, so that one continue resumes them all."""
    vars(error).setdefault(_SIBLINGS, []).extend(siblings)


def inputs_of(error: BaseException | None) -> Iterator[str]:
    pending: list[object] = [error]
    seen = set()
    while pending:
        link = pending.pop()
        if not isinstance(link, BaseException) or id(link) in seen:
            continue
        seen.add(id(link))
        pending += vars(link).get(_SIBLINGS, ())
        if isinstance(link, StepError):
            yield from link._causes
        elif isinstance(link, asyncio.CancelledError):
            yield from (each.path for each in link.args if isinstance(each, TimedOut))
        elif isinstance(link, PermanentError):  # it may follow a fallback in the same except clause
            pending.append(link.__cause__)
        else:
            pending += members_of(link) or [link.__cause__ or link.__context__]
