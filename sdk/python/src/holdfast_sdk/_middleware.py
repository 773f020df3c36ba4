"""Lets tracing, metrics and logging surround submits, attempts and steps."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Literal

from ._io import log
from ._values import Message


@dataclass
class Operation:
    """What middleware surrounds. Replayed steps and children are not operations."""

    type: Literal["submit", "spawn", "run", "step"]
    """A run is an attempt at a job, and a step is one run of a step's function."""
    kind: str
    job_id: str
    """It is empty for a spawn, because the node chooses the IDs of children."""
    labels: dict[str, str]
    """The job's labels, which middleware may add to before a submit or spawn."""
    attempt: int = 0
    step: str = ""
    """The path of the step."""
    outcome: str = "interrupted"
    """Afterwards: completed, failed, snoozed, suspended, cancelled or interrupted."""
    error_code: str = ""
    """Why it failed."""


Middleware = Callable[[Operation], AbstractContextManager[object]]


def note_failure(operation: Operation, failure: Message) -> None:
    if failure.get("snooze"):
        operation.outcome = "snoozed"
    else:
        operation.outcome, operation.error_code = "failed", failure.get("code", "handler_failed")


@contextlib.contextmanager
def surround(middleware: Sequence[Middleware], operation: Operation) -> Iterator[Operation]:
    """Middleware only observes: it sees no exception, and its own cannot undo a step or a job."""
    entered = []
    for each in middleware:
        with _logging_errors():
            manager = each(operation)
            manager.__enter__()
            entered.append(manager)
    try:
        yield operation
    finally:
        for manager in reversed(entered):
            with _logging_errors():
                manager.__exit__(None, None, None)


@contextlib.contextmanager
def _logging_errors() -> Iterator[None]:
    try:
        yield
    except Exception:
        log.exception("middleware failed")
