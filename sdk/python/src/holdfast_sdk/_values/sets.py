"""Sets that iterate in the same order in every process.

The hash of a string differs between processes, so a replay would visit a plain set in another
order than the first run.
"""

import copy
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

# A set with this many times fewer members than were stored is faster to sort than to filter.
_SPARSE = 8


def _deriving(name: str) -> Callable[..., Any]:
    """Returns a method whose result is ordered like the set, which the inherited one's is not."""

    def derive(self: Any, *others: Any) -> Any:
        members = getattr(super(_Ordered, self), name)(*others)
        if members is NotImplemented:
            return members
        return _ranked(members, self._ranks)

    return derive


class _Ordered:
    """Members that are added later come last."""

    _ranks: Mapping[Any, int] = {}
    """The positions of the stored members. Derived sets share it, so it never changes."""

    def __iter__(self) -> Iterator[Any]:
        ranks, members = self._ranks, super().__iter__()  # type: ignore[misc]
        if len(self) * _SPARSE < len(ranks):  # type: ignore[arg-type]
            yield from sorted(filter(ranks.__contains__, members), key=ranks.__getitem__)
        else:
            yield from filter(self.__contains__, ranks)  # type: ignore[operator]
        added = itertools.filterfalse(ranks.__contains__, super().__iter__())  # type: ignore[misc]
        yield from sorted(added, key=repr)

    def __reduce__(self) -> tuple[Any, ...]:
        return class_of(self), (list(self),)  # a pickle must not depend on a private class

    def __copy__(self) -> Any:
        return self.copy()

    def __deepcopy__(self, memo: dict[int, Any]) -> Any:
        members = [copy.deepcopy(member, memo) for member in self]
        return ordered(class_of(self)(members), members)

    copy = _deriving("copy")
    difference = _deriving("difference")
    intersection = _deriving("intersection")
    symmetric_difference = _deriving("symmetric_difference")
    union = _deriving("union")
    __and__ = _deriving("__and__")
    __or__ = _deriving("__or__")
    __sub__ = _deriving("__sub__")
    __xor__ = _deriving("__xor__")
    __rand__ = _deriving("__rand__")
    __ror__ = _deriving("__ror__")
    __rsub__ = _deriving("__rsub__")
    __rxor__ = _deriving("__rxor__")


class OrderedSet(_Ordered, set[Any]):
    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self))}}}" if self else "set()"

    def pop(self) -> Any:
        stack = vars(self).setdefault("_stack", [])  # so that emptying the set takes linear time
        while stack and stack[-1] not in self:
            stack.pop()
        if not stack:
            stack.extend(self)
        member = stack.pop() if stack else super().pop()
        self.discard(member)
        return member


class OrderedFrozenSet(_Ordered, frozenset[Any]):
    def __repr__(self) -> str:
        return f"frozenset({{{', '.join(map(repr, self))}}})" if self else "frozenset()"


def ordered(members: set[Any] | frozenset[Any], order: Iterable[Any]) -> Any:
    """Returns an equal set, which iterates first over those members that are in `order`."""
    return _ranked(members, dict(zip(dict.fromkeys(order), itertools.count())))


def _ranked(members: set[Any] | frozenset[Any], ranks: Mapping[Any, int]) -> Any:
    result = OrderedFrozenSet(members) if isinstance(members, frozenset) else OrderedSet(members)
    result._ranks = ranks
    return result


def class_of(value: object) -> type:
    """Like `type`, but an ordered set counts as a plain one."""
    if isinstance(value, _Ordered):
        return frozenset if isinstance(value, frozenset) else set
    return type(value)
