"""Lets a workflow with many waits list only those that may be ready first.

See "Omitting waits" in docs/spec/job-api.md. Unlike a dict, an OrderedDict finds its first item at
once after many deletions.
"""

import heapq
import itertools
from collections import Counter, OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass, field
from urllib.parse import unquote

from .._jobs.journal import Journal
from .._values.codec import Message
from .calls import Call, Waiter

_MAX_OFFERS = 90
_MAX_SIGNAL_NAMES = 16


@dataclass(eq=False, slots=True)
class _Lane:
    """A group, or the single waits for one timer, child or signal name."""

    group: Waiter | None
    members: OrderedDict[tuple[Call, Waiter], int] = field(default_factory=OrderedDict)
    """Their numbers follow the order in which the waits began."""
    missing: int = 0
    ready_ms: int = 0
    divisible: bool = False
    serial: int = 0
    """That of its valid entry in the heap, or 0."""

    @property
    def first(self) -> Call:
        return next(iter(self.members))[0]


def _source_of(call: Call) -> str:
    """Returns the name of a signal, or the path of a timer or child."""
    return unquote(call.path.rpartition("/")[2]) if call.type == "signal" else call.path


def _decrement(counts: Counter[_Lane], lane: _Lane) -> None:
    counts[lane] -= 1
    if not counts[lane]:
        del counts[lane]


class WaitIndex:
    def __init__(self, journal: Journal, calls: Iterable[Call]) -> None:
        self.changed = False
        """The next listing would differ from the latest."""
        self._journal = journal
        self._numbers = itertools.count(1)
        self._lanes: dict[object, _Lane] = {}
        self._by_source: dict[str, OrderedDict[str, Counter[_Lane]]]
        self._by_source = {"signal": OrderedDict(), "child": OrderedDict(), "timer": OrderedDict()}
        self._with_children: Counter[_Lane] = Counter()
        self._child_paths: dict[str, set[str]] = {}
        self._dirty: OrderedDict[_Lane, None] = OrderedDict()
        """These are listed until an outlook has described them."""
        self._heap: list[tuple[str, int, int, _Lane]] = []
        """The key, the first member's number and the serial of the lanes that lack nothing."""
        self._rows: list[tuple[int, _Lane, Message]] = []
        """The waits of the request in flight, with their numbers."""
        self._cursor = ""
        for call in calls:
            for waiter in call.waiters:
                self.add(call, waiter)

    def add(self, call: Call, waiter: Waiter) -> None:
        source = _source_of(call)
        group = waiter if waiter.remaining > 1 else None
        lane = self._lanes.setdefault(group or (call.type, source), _Lane(group))
        lane.members[call, waiter] = next(self._numbers)
        self._by_source[call.type].setdefault(source, Counter())[lane] += 1
        if call.type == "child":
            self._with_children[lane] += 1
        self._touch(lane)

    def remove(self, call: Call, waiter: Waiter) -> None:
        source, sources = _source_of(call), self._by_source[call.type]
        lane_id = waiter if waiter in self._lanes else (call.type, source)
        lane = self._lanes[lane_id]
        del lane.members[call, waiter]
        _decrement(sources[source], lane)
        if not sources[source]:
            del sources[source]
        if call.type == "child":
            _decrement(self._with_children, lane)
        self._touch(lane)
        if not lane.members:
            del self._lanes[lane_id]
            del self._dirty[lane]

    def _touch(self, *lanes: _Lane) -> None:
        for lane in lanes:
            lane.serial = 0
            self._dirty[lane] = None
            self.changed = True

    def _earliest(self) -> _Lane | None:
        while self._heap:
            _, _, serial, lane = self._heap[0]
            if serial == lane.serial:
                return lane
            heapq.heappop(self._heap)
        return None

    def listing(self, now_ms: int) -> Message:
        """Returns the fields `waits` and `omitted` of a JobAdvance."""
        self._touch_earliest(now_ms)
        self.changed = False
        self._rows = []
        for group, lane in enumerate(self._dirty, 1):
            fields = {"group": group, "settle": lane.group.settle} if lane.group else {}
            count = (_MAX_OFFERS if lane.divisible else None) if lane.group else 1
            for (call, _), number in itertools.islice(lane.members.items(), count):
                self._rows.append((number, lane, {"path": call.path, **fields}))
        if self._earliest():
            key, number, _, lane = self._heap[0]
            self._rows.append((number, lane, {"path": lane.first.path, "not_before": key}))
        self._rows.sort(key=lambda row: row[0])
        listed_with_children = sum(lane in self._with_children for lane in self._dirty)
        omitted = {
            "cursor": self._cursor,
            "signals": list(itertools.islice(self._by_source["signal"], _MAX_SIGNAL_NAMES)),
            "children": listed_with_children < len(self._with_children),
        }
        return {"waits": [wait for _, _, wait in self._rows], "omitted": omitted}

    def _touch_earliest(self, now_ms: int) -> None:
        for _ in range(_MAX_OFFERS):
            lane = self._earliest()
            if lane is None or (lane.group and lane.ready_ms > now_ms):
                return  # the placeholder serves as the group's timer
            self._touch(lane)
            if lane.group or lane.first.type != "child":  # only children are offered in batches
                return

    def note(self, status: Message, rejected: bool = False) -> None:
        """Applies the response to the latest listing, before the workflow gets another input."""
        outlook = status.get("outlook")
        if outlook is None:
            return
        self._cursor = outlook.get("cursor", "")
        if not self._cursor:
            for lane in self._lanes.values():
                lane.divisible = False
                self._touch(lane)
            return
        for _, _, wait in self._rows:
            if child_id := self._journal.calls.get(wait["path"], {}).get("child_id"):
                self._child_paths.setdefault(child_id, set()).add(wait["path"])
        for wait in outlook.get("waits", ()):
            if wait.get("index", 0) < len(self._rows):
                self._note_wait(wait, rejected)
        self._note_arrivals("signal", outlook.get("signals", ()))
        for child_id in outlook.get("children", ()):
            self._note_arrivals("child", self._child_paths.get(child_id, ()))
        for child_id in outlook.get("failed_children", ()):
            self._note_arrivals("child", self._child_paths.get(child_id, ()), failed=True)
        if outlook.get("needs_children") and not self.changed:
            self._touch(*self._with_children)

    def _note_wait(self, wait: Message, rejected: bool) -> None:
        number, lane, _ = self._rows[wait.get("index", 0)]
        del self._dirty[lane]
        lane.missing = wait.get("missing", 0)
        lane.ready_ms = wait.get("ready_ms", 0)
        lane.divisible = wait.get("divisible", False) and not rejected
        if not lane.missing:
            lane.serial = next(self._numbers)
            heapq.heappush(self._heap, (wait["key"], number, lane.serial, lane))

    def _note_arrivals(self, type: str, sources: Iterable[str], failed: bool = False) -> None:
        for source in sources:
            for lane in self._by_source[type].get(source, ()):
                if not lane.missing:
                    continue
                lane.missing -= 1
                if not lane.missing or (failed and lane.group and not lane.group.settle):
                    self._touch(lane)
