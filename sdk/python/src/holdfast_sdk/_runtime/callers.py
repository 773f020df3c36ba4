"""Tells the SDK's hooks in libraries which job is calling, whichever engine runs it."""

from collections.abc import Callable
from typing import Protocol


class Caller(Protocol):
    """One run of a handler, or of a step's function."""

    @property
    def job_id(self) -> str: ...

    @property
    def path(self) -> str:
        """That of the step. It is empty for a handler."""


finders: list[Callable[[], Caller | None]] = []
"""Each engine adds a function that reads its own context variable."""


def current() -> Caller | None:
    return next(filter(None, (find() for find in finders)), None)
