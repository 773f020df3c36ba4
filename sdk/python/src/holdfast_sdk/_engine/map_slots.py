"""Decides when the items of a map start. Spec 9.12.

An item that has failed outside its steps has left its slot to the later ones. If it gets further in
a strict replay, it has to wait for their recorded calls, so they start beyond the limit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass


class MapSlots:
    def __init__(
        self, scope: str, limit: int, outer: MapItem | None, add_lane: Callable[[], None]
    ) -> None:
        """`outer` is the item of the same function that has called the map."""
        self._scope, self._add_lane = scope, add_lane
        self.limit, self.outer = limit, outer
        self.started = 0
        self.running: set[MapItem] = set()
        self.held: set[MapItem] = set()
        """The running items with a new call that is held."""
        self.on_release: list[Callable[[], None]] = []
        """These are called once, when the next item returns."""
        self._lane_is_starting = False

    def acquire(self) -> MapItem:
        item = MapItem(self)
        self.running.add(item)
        self.started += 1
        self._lane_is_starting = False
        return item

    def release(self, item: MapItem) -> None:
        self.running.remove(item)
        self.held.discard(item)
        callbacks, self.on_release = self.on_release, []
        for callback in callbacks:
            callback()

    def unblock(self, missing: int, path: str) -> None:
        """Starts another item if a strict replay needs its call, and no slot can become free."""
        if self._lane_is_starting or len(self.running) < self.limit or not self._is_unstarted(path):
            return
        blocked = all(item.calls or item in self.held for item in self.running)
        if blocked and any(item.position > missing for item in self.running):
            self._lane_is_starting = True
            self._add_lane()

    def _is_unstarted(self, path: str) -> bool:
        index = path.removeprefix(f"{self._scope}/").partition("/")[0]
        inside = path.startswith(f"{self._scope}/")
        return inside and index.isdecimal() and int(index) >= self.started


@dataclass(eq=False)
class MapItem:
    """An item that has started."""

    slots: MapSlots
    calls: int = 0
    """How many of its calls have not returned."""
    position: int = 0
    """The position of its latest call in the trace."""


def items_around(item: MapItem | None) -> Iterator[MapItem]:
    """Yields an item, and then those around it."""
    while item:
        yield item
        item = item.slots.outer


def hold_items(innermost: MapItem | None) -> None:
    for item in items_around(innermost):
        if item in item.slots.running:
            item.slots.held.add(item)


def full_map(innermost: MapItem | None) -> MapSlots | None:
    """Returns a map that has no slot for a held item."""
    for item in items_around(innermost):
        slots = item.slots
        if item in slots.held and len(slots.running) - len(slots.held) >= slots.limit:
            return slots
    return None


def resume_items(innermost: MapItem | None) -> None:
    for item in items_around(innermost):
        item.slots.held.discard(item)
