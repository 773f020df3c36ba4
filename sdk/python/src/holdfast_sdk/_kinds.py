"""What a worker knows about a kind of job, across its attempts."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ._io import log
from ._options import JobDefinition

_MAX_ABSENT_NAMES = 10_000


class Handler(NamedTuple):
    definition: JobDefinition[Any, Any]
    function: Callable[..., Any]
    version: int | None


@dataclass
class Kind:
    handler: Handler
    absent: set[str] = field(default_factory=set)
    """The names of recorded calls that the handler seems to make no longer."""
    warned: bool = False

    def note_absent(self, names: Iterable[str]) -> None:
        if len(self.absent) > _MAX_ABSENT_NAMES:
            self.absent.clear()
        self.absent.update(names)

    def warn_if_unversioned(self) -> None:
        if self.handler.version is None and not self.warned:
            self.warned = True
            log.warning(
                "the handler of %r has steps but declares no version, so a replay that takes"
                " another path is not stopped: pass version=1 to @app.job",
                self.handler.definition.kind,
            )
