"""The slots of a map.

An item that has failed has freed its slot for later items. So when a continue withdraws that
failure, the item frees its slot at the same turn, and is held until it has one again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from .loop import Loop, Timer


@dataclass(eq=False)
class Item:
    slots: Slots
    digest: str = ""
    withdrawn_at: int = 0
    """The turn since which it lacks its slot, or 0."""
    timers: list[Timer] = field(default_factory=list)
    """These start again when it resumes."""

    @property
    def held(self) -> bool:
        outer = self.slots.outer
        return bool(self.withdrawn_at) or (outer is not None and outer.held)

    def with_outer(self) -> Iterator[Item]:
        yield self
        if self.slots.outer:
            yield from self.slots.outer.with_outer()

    def runs_in(self, slots: Slots) -> bool:
        """Reports whether it has one of these slots, or runs inside an item that has."""
        outer = self.slots.outer
        if self.slots is slots or outer is None:
            return self in slots.running
        return not self.withdrawn_at and outer.runs_in(slots)

    def hold(self, turn: int) -> None:
        if self in self.slots.running:
            self.withdrawn_at = turn
            self.slots.running.remove(self)
            self.slots.held[self] = None
            self.slots.fill()

    def resume(self) -> None:
        self.withdrawn_at = 0
        self.slots.running.add(self)
        while self.timers:
            restart_timer(self.slots.loop, self.timers.pop(0), self)

    def finish(self) -> None:
        self.resume()  # a task may outlive the item
        self.slots.running.remove(self)
        self.slots.held.pop(self, None)
        self.slots.fill()


def restart_timer(loop: Loop, timer: Timer, item: Item | None) -> None:
    """Starts a timer anew, as soon as no item around it is held."""
    while item and not item.withdrawn_at:
        item = item.slots.outer
    if item:
        item.timers.append(timer)
    else:
        loop.start_timer(timer)


class Slots:
    def __init__(
        self, loop: Loop, scope: str, limit: int, outer: Item | None, start: Callable[[Item], bool]
    ) -> None:
        """`start` begins the next item, and returns false if there is none."""
        self.loop = loop
        self.scope = scope
        self.outer = outer
        self.digests: set[str] = set()
        """Those of all items, even of those that have not started."""
        self.running: set[Item] = set()
        self.held: dict[Item, None] = {}
        """The items that wait for their continue."""
        self._queued: deque[Item] = deque()
        self._limit = limit
        self._start = start

    def fill(self) -> None:
        while len(self.running) < self._limit:
            if self.resume_next():
                continue
            item = Item(self)
            if not self._start(item):
                break
            self.running.add(item)
        if self.outer and self.held and not self.running:  # here the whole map had failed
            self.outer.hold(next(iter(self.held)).withdrawn_at)

    def requeue(self, turns: set[int]) -> None:
        """Applies a continue. All timers are about to be restarted."""
        for item in [*self.held, *self._queued]:
            item.timers.clear()
            if item.withdrawn_at in turns and item in self.held:
                del self.held[item]
                self._queued.append(item)

    @property
    def has_queue(self) -> bool:
        return bool(self._queued)

    def resume_next(self) -> bool:
        while self._queued:
            item = self._queued.popleft()
            if item.withdrawn_at:
                item.resume()
                return True
        return False
