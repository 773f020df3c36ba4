"""Asks for the permits of an attempt's steps, and applies the node's responses. Spec 13.6."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable

from .._jobs.meter import Meter, Needs, release_record
from .._values.codec import Message
from .state import AttemptState
from .suspension import Waiter

# Every settlement repeats the waits, so a wide job sends only the oldest of those that are alike.
_MAX_ALIKE = 250


class Permits:
    def __init__(self, attempt: AttemptState) -> None:
        self._attempt = attempt
        self._numbers = itertools.count(1)
        self._asked: dict[str, tuple[Meter, int]] = {}
        """The latest requests with their numbers, by path."""
        self.deferred = False
        """Some waits were left out of those."""

    def meter(self, path: str, needs: Needs) -> Meter:
        return Meter(path, needs, self._numbers)

    def requests(self, waiters: Iterable[Waiter]) -> list[Message]:
        """Returns the JobWait messages of the waiters that need a permit."""
        attempt, waits = self._attempt, []
        alike: Counter[object] = Counter()
        self._asked, self.deferred = {}, False
        for waiter in waiters:
            if not (meter := waiter.meter) or attempt.hands_back(meter):
                continue
            cleanup = attempt.cancel_requested and waiter.where.cleanup is not None
            needs = meter.needs
            lane = waiter.where.frame, tuple(needs.limit_keys), tuple(needs.estimate), cleanup
            alike[lane] += 1
            if alike[lane] > _MAX_ALIKE and not meter.number:
                self.deferred = True
                continue
            permit = meter.request(cleanup, attempt.journal.latest_failure)
            self._asked[meter.path] = meter, meter.number
            waits.append({"path": meter.path, "permit": permit})
        return waits

    def answered(self, paths: Iterable[str]) -> list[Meter]:
        """Returns the runs that a response is about, unless they have been released meanwhile."""
        asked = (self._asked[path] for path in paths)
        return [meter for meter, number in asked if meter.number == number]

    def on_suspend(self) -> list[Message]:
        """Returns the releases of the steps that a suspension would cut off."""
        meters = (frame.meter for frame in self._attempt.unrecorded)
        releases = (meter.tentative_release() for meter in meters if meter and not meter.settled)
        return list(filter(None, releases))

    def release_instead(self, record: Message) -> Message:
        """Returns the release for a record with a settlement, whose outcome must not be stored."""
        settlement = record["settlement"]
        number = settlement["run"] or next(self._numbers)
        return release_record(record["path"], number, settlement["usage"], started=True)
