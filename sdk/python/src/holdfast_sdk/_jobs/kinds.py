"""What a worker knows about a kind of job, across its attempts."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._runtime.io import log
from .options import JobDefinition

_MAX_ABSENT_NAMES = 10_000
_MAX_JOB_WARNINGS = 10_000


class Handler(NamedTuple):
    definition: JobDefinition[Any, Any]
    function: Callable[..., Any]
    version: int | None
    checkable: bool = False
    keep_in_memory: bool = False


@dataclass
class Kind:
    handler: Handler
    absent: set[str] = field(default_factory=set)
    """The names of recorded calls that the handler seems to make no longer."""
    _warned: set[str] = field(default_factory=set)
    _job_warnings: set[tuple[str, str, str]] = field(default_factory=set)

    def is_news(self, job_id: str, code: str, place: str) -> bool:
        """Reports whether a warning is new, so that not every replay logs it."""
        if (job_id, code, place) in self._job_warnings:
            return False
        if len(self._job_warnings) == _MAX_JOB_WARNINGS:
            self._job_warnings.clear()
        self._job_warnings.add((job_id, code, place))
        return True

    def note_absent(self, names: Iterable[str]) -> None:
        if len(self.absent) > _MAX_ABSENT_NAMES:
            self.absent.clear()
        self.absent.update(names)

    def warn_if_unversioned(self) -> None:
        if self.handler.version is None:
            self._warn_once(
                "the handler of %r has steps but declares no version, so a replay that takes"
                " another path is not stopped: pass version=1 to @app.job"
            )

    def warn_of_busy_step(self, step: str) -> None:
        self._warn_once(
            "a job of kind %r was suspended by a wait inside step %r, whose other work is lost and"
            " will run again: move the wait out of the step, or that work into an inner step",
            step,
        )

    def warn_of_invalid_backoff(self, error: Exception) -> None:
        self._warn_once("a step of kind %r uses the job's backoff instead of its own: %s", error)

    def warn_of_client_retries(self, model: str) -> None:
        self._warn_once(
            "in jobs of kind %r, the client of the model %r retries by itself, past the attempts"
            " and limits of its step: give the agent model_settings={'max_retries': 0}",
            model,
        )

    def _warn_once(self, message: str, *args: object) -> None:
        if message not in self._warned:
            self._warned.add(message)
            log.warning(message, self.handler.definition.kind, *args)
