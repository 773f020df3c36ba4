"""What one run of a step's function reserves and uses, and the messages that say so. Spec 13.6."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from .. import codes
from .._errors import PermanentError
from .._values.codec import Message
from .amounts import MAX_AMOUNT, MAX_UNITS, valid_amounts, valid_flag, valid_keys
from .options import StepOptions

# A step may report from several threads, while the event loop settles it.
_lock = threading.Lock()


class Needs(NamedTuple):
    """The options for which a step needs a permit. It is false if there are none."""

    limit_keys: Sequence[str] = ()
    estimate: Mapping[str, int] = {}
    once: bool = False

    def __bool__(self) -> bool:
        return any(self)


def needs_of(options: StepOptions) -> Needs:
    """Raises TypeError or ValueError for an invalid option."""
    keys, estimate = options.get("limit_keys"), options.get("estimate")
    once = valid_flag("once", options.get("once"))
    if once and options.get("attempts") not in (None, 1):
        raise ValueError("a step with once=True has one attempt: leave out attempts")
    return Needs(
        () if keys is None else valid_keys(keys),
        {} if estimate is None else valid_amounts("estimate", estimate),
        once,
    )


class Meter:
    def __init__(self, path: str, needs: Needs, numbers: Iterator[int]) -> None:
        """`numbers` counts the requests and releases of the attempt."""
        self.path, self.needs, self._numbers = path, needs, numbers
        self.number = 0
        """That of the request which the node may know, or 0."""
        self.granted = False
        self.started = False
        """The function has been called."""
        self._cleanup = False
        self._reported: dict[str, int] = {}
        self.settled = False

    def request(self, cleanup: bool, after: str) -> Message:
        """Returns the JobPermit. It is numbered as late as possible, or it might be stale."""
        if not self.number or cleanup != self._cleanup:
            self.number, self._cleanup = next(self._numbers), cleanup
        fields = self.needs._asdict() | {"run": self.number, "cleanup": cleanup, "after": after}
        return {name: value for name, value in fields.items() if value}

    def report(self, units: Mapping[str, int]) -> bool:
        """Adds usage, and returns False if that comes too late. It is thread-safe.

        If there are too many units, it adds those that fit and raises PermanentError.
        """
        with _lock:
            for unit, amount in units.items():
                if unit in self._reported or len(self._reported) < MAX_UNITS:
                    self._reported[unit] = min(self._reported.get(unit, 0) + amount, MAX_AMOUNT)
            if excess := ", ".join(unit for unit in units if unit not in self._reported):
                message = f"step {self.path!r} reports more than {MAX_UNITS} units"
                raise PermanentError(codes.INVALID_STEP, f"{message}: leave out {excess}")
            return not self.settled

    def waive_estimate(self) -> None:
        """Makes the run free, unless it has reported usage."""
        with _lock:
            self._reported = self._reported or dict.fromkeys(self.needs.estimate, 0)

    def _usage(self) -> dict[str, int]:
        with _lock:
            return {**self.needs.estimate, **self._reported}

    def settle(self, pause: Message | None = None) -> Message:
        """Returns the fields for the record of the run's outcome, if it needs any."""
        self.settled = True
        usage = self._usage()
        if not self.number and not usage:
            return {}
        settlement = {"run": self.number, "usage": usage, "once": self.needs.once}
        return {"settlement": settlement | (pause or {})}

    def release(self) -> Message | None:
        """Returns the record that ends a run without an outcome, if it needs one.

        A run that has not started can ask for its permit again.
        """
        if self.settled:
            return None
        self.settled = self.started
        record = self.tentative_release()
        self.number, self.granted = 0, False
        return record

    def tentative_release(self) -> Message | None:
        """Like `release`, but the run continues, as it does unless its job is suspended."""
        usage = self._usage() if self.started else {}
        if not self.number and not usage:
            return None
        return release_record(self.path, self.number or next(self._numbers), usage, self.started)


def release_record(path: str, number: int, usage: Mapping[str, int], started: bool) -> Message:
    settlement = {"run": number, "usage": usage}
    return {"path": path, "release": {"unused": not started}, "settlement": settlement}
