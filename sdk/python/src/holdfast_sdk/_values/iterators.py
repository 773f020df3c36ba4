"""Consumes the lazy iterators in a result while its function still counts as running.

Otherwise encoding would run their code: on the event loop, and without a timeout or a retry.
"""

import copy
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from .parts import DICTS, SCALARS, is_record, locate, objects_in, parts_of, rebuild
from .sets import ordered
from .shapes import ABSENT, Shape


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


def drain(value: Any, shape: Shape, check: Callable[[], None]) -> Any:
    """Returns the value with its iterators Drained. It calls `check` after each item."""
    # A serializer may expect the object itself, such as a file.
    if type(value) in SCALARS or shape.serializes or not _may_be_lazy(value, shape):
        return value
    if isinstance(value, Iterator) and not is_record(value):
        items, inner = [], shape.part(list, None).shape
        for item in value:
            items.append(_snapshot(drain(item, inner, check)))
            check()
        return Drained(items)
    parts, changed = parts_of(value) or {}, False
    for key, item in parts.items():
        part, _ = locate(value, key, ABSENT, shape)
        if not part.excluded:
            parts[key] = drain(item, part.shape, check)
            changed |= parts[key] is not item
    return rebuild(value, parts) if changed else value


def _snapshot(item: Any, outer: tuple[int, ...] = ()) -> Any:
    """Copies what a generator may change before it yields the same object again."""
    if type(item) in SCALARS or id(item) in outer:  # encoding rejects a cycle
        return item
    outer = (*outer, id(item))
    if isinstance(item, DICTS):
        return {key: _snapshot(each, outer) for key, each in item.items()}
    if isinstance(item, set):
        return ordered(item, item)
    if not is_record(item) and not isinstance(item, list | tuple | deque):
        return copy.copy(item) if isinstance(item, bytearray) else item
    parts = {key: _snapshot(each, outer) for key, each in (parts_of(item) or {}).items()}
    try:
        return rebuild(copy.copy(item) if is_record(item) else item, parts)
    except AttributeError, TypeError:  # a frozen dataclass with __slots__, or a built-in tuple
        return rebuild(object.__new__(type(item)), parts) if is_record(item) else item


def _may_be_lazy(value: object, shape: Shape) -> bool:
    """Looks into a model or a dataclass only if its type declares an iterator."""
    classes = set(map(type, objects_in(value)))
    return "generator" in shape.kinds or any(hasattr(cls, "__next__") for cls in classes)
