"""What a worker records only for the person who debugs a job. Spec 16.4."""

import contextlib
import reprlib
from typing import Any, NamedTuple

from .._errors import text_of, truncate
from .._values.codec import Message
from .options import StepOptions

_MAX_TITLE_BYTES = 256
_MAX_ARGUMENTS_BYTES = 1 << 10


class Recording(NamedTuple):
    """The options of a worker."""

    tracebacks: bool
    arguments: bool


class _ShortRepr(reprlib.Repr):
    """Abbreviates a large string or collection without first formatting all of it."""

    def __init__(self) -> None:
        super().__init__()
        self.maxlevel = 3
        self.maxdict = self.maxlist = self.maxtuple = self.maxset = self.maxfrozenset = 10
        self.maxstring = self.maxlong = 200
        self.maxother = 500

    def repr_bytes(self, value: Any, level: int) -> str:
        return self.repr_str(value, level)

    repr_bytearray = repr_bytes


_short = _ShortRepr()


def step_details(recording: Recording, options: StepOptions, args: tuple[object, ...]) -> Message:
    """Returns the fields for the records of a step.

    They get one byte more than the node stores, so that it marks them as cut.
    """
    details = {}
    if title := options.get("title"):
        details["title"] = truncate(text_of(title), _MAX_TITLE_BYTES + 1)
    wanted = options.get("record_arguments")
    if args and (recording.arguments if wanted is None else wanted):
        shown = ", ".join(map(_repr_of, args))
        details["arguments"] = truncate(shown, _MAX_ARGUMENTS_BYTES + 1)
    return details


def _repr_of(value: object) -> str:
    with contextlib.suppress(Exception):
        return _short.repr(value)
    return f"<{type(value).__name__}>"
