"""Takes a decoded value apart, compares it with a second one, and digests its fields. Spec 9.1."""

import hashlib
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from .comparison import is_equal
from .parts import SCALARS, Parts, is_record, locate, parts_of, private_of
from .shapes import ABSENT, Shape

Place = tuple[str | int, ...]
"""The keys that lead to a part of a value."""

_MAX_FIELDS = 100


class Leaf(NamedTuple):
    """A part that has no parts, or the outline of one that has."""

    place: Place
    value: Any
    """It is ABSENT for a constant default, which must not be recorded."""
    form: Any
    """What is digested. It is the same in every process."""
    given: Any
    """What the stored JSON has at its place."""
    shape: Shape
    derived: bool = False
    """Decoding has added or changed it."""
    varies: bool = False
    """The second decoding has another value."""
    hides: bool = False
    """It cannot be compared, and may hold a copy of a generated part."""
    constant: bool = False
    """It is a constant default, which a deploy may change."""

    @property
    def field(self) -> str:
        """Its place without indexes, which the items of a list have in common."""
        return ".".join(key for key in self.place if isinstance(key, str))


def compare(
    value: Any, other: Any, given: Any, shape: Shape, place: Place, seen: set[int]
) -> Iterator[Leaf]:
    """`other` is from the second decoding, or ABSENT if that has nothing to compare."""
    if isinstance(value, Iterator) or id(value) in seen:
        return
    parts = all_parts(value)
    if parts is None:
        form = _form_of(value)
        derived = form != (None if given is ABSENT else given)
        varies = other is not ABSENT and _differ(value, other)
        hides = other is not ABSENT and not varies and _may_hide_a_difference(value, other)
        yield Leaf(place, value, form, given, shape, derived, varies, hides)
        if isinstance(value, set | frozenset):
            yield from _members_of(value, shape, place, seen)
        return
    others = all_parts(other)
    if others is None or others.keys() != parts.keys():
        others = {}
    length = len(value) if isinstance(value, list) else None
    resized = length is not None and length != (len(given) if isinstance(given, list) else 0)
    varies = other is not ABSENT and not others and _differ(value, other)
    yield Leaf(place, value, length, given, shape, resized, varies)
    private = {}
    if is_record(value):
        seen.add(id(value))  # a validator may have linked its parts back to it
        private = private_of(value)
    for key, item in parts.items():
        twin = others.get(key, ABSENT)
        if key in private and item is twin and type(item) not in SCALARS:
            continue  # decoding has not made what both have, such as a cache
        part, stored = locate(value, key, given, shape)
        if stored is ABSENT and _is_constant_default(value, key, item):
            varies = twin is not ABSENT and _differ(item, twin)
            kept = item if varies else ABSENT
            for top in islice(compare(item, ABSENT, stored, part.shape, (*place, key), seen), 1):
                yield top._replace(value=kept, derived=False, varies=varies, constant=True)
        else:
            yield from compare(item, twin, stored, part.shape, (*place, key), seen)


def _members_of(members: Any, shape: Shape, place: Place, seen: set[int]) -> Iterator[Leaf]:
    """They have no order, so they share one place, at which nothing can be restored."""
    part, _ = locate(members, 0, ABSENT, shape)
    for member in members:
        for leaf in compare(member, ABSENT, ABSENT, part.shape, (*place, 0), seen):
            yield leaf._replace(value=ABSENT)


def group_by_field(leaves: list[Leaf]) -> dict[str, list[Leaf]]:
    """Names each group by its places, so that a digest is compared only for the same ones."""
    has_many = len({leaf.field for leaf in leaves}) > _MAX_FIELDS  # the keys may be data
    groups: dict[tuple[str, int], list[Leaf]] = {}
    for leaf in leaves:
        # The depth keeps the length of a list apart from its items.
        groups.setdefault(("" if has_many else leaf.field, len(leaf.place)), []).append(leaf)
    return {_hash_of_all(leaf.place for leaf in group): group for group in groups.values()}


def digests_of(leaves: list[Leaf]) -> list[str]:
    """Either must match: that of the values, or that which ignores constant defaults."""
    exact = _hash_of_all((leaf.place, leaf.form) for leaf in leaves)
    loose = _hash_of_all((leaf.place, ... if leaf.constant else leaf.form) for leaf in leaves)
    return sorted({exact, loose})


def _hash_of_all(items: Iterable[object]) -> str:
    return hash_of("\n".join(sorted(map(ascii, items))))


def hash_of(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]


def all_parts(value: Any) -> Parts | None:
    """Like `parts_of`, but with private attributes. A set has no places, and counts as one.

    So does a frozendict, because journals have digests of it as a whole.
    """
    if type(value) in SCALARS or isinstance(value, set | frozenset | frozendict | Iterator):
        return None
    parts = parts_of(value)
    return {**(parts or {}), **private_of(value)} if is_record(value) else parts


def _form_of(value: Any) -> Any:
    if type(value) is float and value.is_integer():
        return int(value)
    if type(value) in SCALARS:
        return value
    if isinstance(value, set | frozenset):
        return len(value)
    try:
        return to_jsonable_python(value, bytes_mode="base64")
    except Exception:  # its repr may have an address or a secret
        return type(value).__name__


def _is_constant_default(record: Any, key: Any, item: Any) -> bool:
    """A deploy may change such a default."""
    if isinstance(record, BaseModel):
        fields: Any = type(record).model_fields
    else:
        fields = getattr(record, "__dataclass_fields__", {})
    if key not in fields or type(item) is not type(fields[key].default):
        return False
    return not _differ(item, fields[key].default)


def _differ(first: Any, second: Any) -> bool:
    if hasattr(first, "get_secret_value"):  # `is_equal` accepts the same repr
        return bool(first != second)
    return not is_equal(first, second)


def _may_hide_a_difference(first: Any, second: Any) -> bool:
    cls: Any = type(first)
    if first is second or cls.__eq__ is not object.__eq__:
        return False
    if callable(first) or hasattr(cls, "__slots__"):
        return True
    return getattr(first, "__dict__", None) != getattr(second, "__dict__", None)
