"""Sets that iterate in the same order in every process.

The hash of a string differs between processes, so a replay would visit a plain set in another
order than the first run.
"""

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from typing import Any
from uuid import UUID


def _deriving(name: str) -> Callable[..., Any]:
    """Returns a method whose result is ordered like the set, which the inherited one's is not."""

    def derive(self: Any, *others: Any) -> Any:
        members = getattr(super(_Ordered, self), name)(*others)
        if members is NotImplemented:
            return members
        return ordered(members, self._order)

    return derive


class _Ordered:
    """Members that are added later come last."""

    _order: dict[Any, None]

    def __iter__(self) -> Iterator[Any]:
        yield from filter(self.__contains__, self._order)  # type: ignore[operator]
        members = super().__iter__()  # type: ignore[misc]
        yield from sorted((member for member in members if member not in self._order), key=repr)

    def __reduce__(self) -> tuple[Any, ...]:
        members = list(self)
        return _restored, (isinstance(self, frozenset), members)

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
        # From the end, so that emptying the set takes linear time.
        while self._order:
            member, _ = self._order.popitem()
            if member in self:
                self.remove(member)
                return member
        self._order = dict.fromkeys(self)
        return self.pop() if self else super().pop()


class OrderedFrozenSet(_Ordered, frozenset[Any]):
    def __repr__(self) -> str:
        return f"frozenset({{{', '.join(map(repr, self))}}})" if self else "frozenset()"


def ordered(members: set[Any] | frozenset[Any], order: Iterable[Any]) -> Any:
    """Returns an equal set, which iterates first over those members that are in `order`."""
    result = OrderedFrozenSet(members) if isinstance(members, frozenset) else OrderedSet(members)
    result._order = dict.fromkeys(order)
    return result


def _restored(frozen: bool, members: list[Any]) -> Any:
    return ordered(frozenset(members) if frozen else set(members), members)


def class_of(value: object) -> type:
    """Like `type`, but an ordered set counts as a plain one."""
    if isinstance(value, _Ordered):
        return frozenset if isinstance(value, frozenset) else set
    return type(value)


def has_fixed_hash(member: object) -> bool:
    if isinstance(member, tuple):
        return all(map(has_fixed_hash, member))
    return isinstance(member, int | float | Decimal | UUID)
