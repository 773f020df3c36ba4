"""Consumes the lazy iterators in a result while its function still counts as running.

Otherwise encoding would run their code: on the event loop, and without a timeout or a retry.
"""

from collections.abc import Callable, Iterator
from typing import Any

from ._parts import SCALARS, is_plain, is_record, locate, parts_of, rebuild
from ._shapes import ABSENT, Shape


class Drained(Iterator[Any]):
    """The items of an iterator, which start again after their end.

    A list would not do, because pydantic writes the items of an `Iterable[T]` as T only if it gets
    an iterator.
    """

    def __init__(self, items: list[Any]) -> None:
        self._items, self._rest = items, iter(items)

    def __next__(self) -> Any:
        item = next(self._rest, ABSENT)
        if item is ABSENT:
            self._rest = iter(self._items)
            raise StopIteration
        return item


def drain(value: Any, shape: Shape, check: Callable[[], None], outer: tuple[int, ...] = ()) -> Any:
    """Returns the value, or a copy with Drained iterators. It calls `check` after each item."""
    if not _may_be_lazy(value, shape) or id(value) in outer:  # encoding rejects a cycle
        return value
    outer = (*outer, id(value))
    if isinstance(value, Iterator):
        items = []
        for item in value:
            items.append(drain(item, shape.part(list, None).shape, check, outer))
            check()
        return Drained(items)
    parts, changed = parts_of(value) or {}, False
    for key, item in parts.items():
        if type(item) not in SCALARS:
            part, _ = locate(value, key, ABSENT, shape)
            parts[key] = item if part.excluded else drain(item, part.shape, check, outer)
            changed |= parts[key] is not item
    return rebuild(value, parts) if changed else value


def _may_be_lazy(value: Any, shape: Shape) -> bool:
    if type(value) in SCALARS or shape.serializes:
        return False  # a serializer may expect the object itself, such as a file
    if is_record(value):
        return "generator" in shape.kinds
    return isinstance(value, dict | list | tuple | Iterator) and not is_plain(value)
