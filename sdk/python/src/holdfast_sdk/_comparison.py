"""Compares a value with what its JSON decodes to, and finds the hint that restores it."""

import marshal
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from pydantic import BaseModel

from ._hints import Hint, in_stored_order, names_of, read_as, read_bare, restore
from ._iterators import Drained
from ._parts import (
    SCALARS,
    Parts,
    has_colliding_keys,
    is_record,
    locate,
    objects_in,
    parts_of,
    private_of,
)
from ._sets import class_of
from ._shapes import ABSENT, Shape


class Place(NamedTuple):
    data: Any
    """The stored JSON."""
    shape: Shape
    name: str = "the value"
    """The innermost field, for messages. They have no values, which may be confidential."""
    validated: bool = False
    """It is inside an instance, whose validators have already had their turn."""
    exposed: bool = False
    """A validator further out has had access to it during decoding."""


@dataclass
class Comparison:
    """Each field describes the differences of one sort."""

    wrong: list[str] = field(default_factory=list)
    """No hint can repair them."""
    lost: list[str] = field(default_factory=list)
    """They are not stored."""
    altered: list[str] = field(default_factory=list)
    """They are stored differently."""
    # The hint repairs the following.
    flipped: list[str] = field(default_factory=list)
    """One of the program's classes has become another."""
    recast: list[str] = field(default_factory=list)
    """Another member of a union such as `UUID | str`, whose reader may well accept either."""
    revalidated: list[str] = field(default_factory=list)

    def compare(self, original: Any, decoded: Any, place: Place) -> Hint:
        exposed = place.validated and (place.exposed or place.shape.converts)
        if not exposed and not place.shape.has_sets and _is_identical(original, decoded):
            return {}
        if isinstance(original, Iterator) and not isinstance(original, Drained):
            return {}  # encoding has consumed it
        if place.shape.is_untyped and not place.validated:
            for each in objects_in(original):  # all else that can happen to it is documented
                self._check_keys(each, place)
            return {}
        hint: Hint = {}
        if class_of(original) is not class_of(decoded):
            decoded = self._choose_member(original, decoded, place, hint)
        same_class = class_of(original) is class_of(decoded)
        if is_record(decoded) and isinstance(original, type(decoded)):
            return hint | self._compare_records(original, decoded, place)
        if is_record(original) and not is_record(decoded):
            return hint  # no class is declared for it
        if not place.validated or not same_class:
            if place.shape.converts_to(decoded):
                return hint  # the validator runs for the first time, so its result is the right one
            place = place._replace(validated=same_class and place.shape.serializes)
        if place.validated and not _is_alike(original, decoded):
            decoded = self._skip_validators(original, decoded, place, hint)
        elif place.validated and exposed:
            decoded = self._fix_positions(original, decoded, place, hint)
        if same_class and isinstance(decoded, datetime):
            return hint | _zone_hint(original, decoded)
        if "bare" in hint:
            place = place._replace(exposed=False)
        return hint | self._compare_parts(original, decoded, place)

    def _choose_member(self, original: Any, decoded: Any, place: Place, hint: Hint) -> Any:
        """Returns the JSON as the member of a union that the original was, if it was one."""
        found = class_of(decoded)
        members = {class_of(each) for each in place.shape.read_choices(place.data)}
        if not place.validated and found not in members:
            members.clear()  # a validator has converted it
        wanted = next((cls for cls in type(original).__mro__ if cls in members | {found}), None)
        if wanted is found or (not wanted and _is_conversion(original, decoded, place.shape)):
            return decoded
        classes = f"is of type {class_of(original).__name__}, but decodes as {found.__name__}"
        change = f"{place.name} {classes}: make the members of its union differ in JSON"
        again = _read_again(wanted, place, hint) if wanted else ABSENT
        if again is ABSENT:
            (self.lost if original is None else self.wrong).append(change)
            return decoded
        if found not in members:
            self.revalidated.append(f"{place.name} {classes}: check its validators")
        elif _has_own_class(original) and _has_own_class(decoded):
            self.flipped.append(change)
        else:
            self.recast.append(change)
        return again

    def _skip_validators(self, original: Any, decoded: Any, place: Place, hint: Hint) -> Any:
        bare = _read_bare(decoded, place)
        if not _is_alike(original, bare):
            self.altered.append(f"{place.name} is stored as another value: check its serializer")
            return decoded
        hint["bare"] = True
        self._note_revalidation(place)
        return bare

    def _fix_positions(self, original: Any, decoded: Any, place: Place, hint: Hint) -> Any:
        """Keeps validators from a container, even if they have not changed it this time.

        One such as `list(set(items))` has another result in the next process, where the hints of
        the items would then reach the wrong ones.
        """
        if not isinstance(decoded, list | tuple | dict) or len(decoded) < 2:
            return decoded
        bare = _read_bare(decoded, place)
        if not _is_alike(original, bare) or _classes_in(bare) != _classes_in(decoded):
            return decoded  # the validator is needed to read it
        if _is_equal(bare, decoded):
            hint["bare"] = True
            return bare
        if _is_equal(original, decoded):
            return decoded  # the validator undoes a serializer
        hint["bare"] = True
        if isinstance(bare, dict) or sorted(map(repr, bare)) != sorted(map(repr, decoded)):
            self._note_revalidation(place)
        return bare

    def _note_revalidation(self, place: Place) -> None:
        advice = "a validator must accept its own result unchanged"
        self.revalidated.append(f"decoding changes {place.name}: {advice}")

    def _compare_records(self, original: Any, decoded: Any, place: Place) -> Hint:
        name = type(decoded).__name__
        flips, revalidations = len(self.flipped), len(self.revalidated)
        exposed = place.exposed or place.shape.converts_to(decoded)
        inside = place._replace(validated=True, exposed=exposed)
        hint = self._compare_parts(original, decoded, inside)
        if _origin_of(original) is not _origin_of(decoded):
            subclass = type(original).__name__
            self.lost.append(f"{subclass} decodes as its base class {name}: declare the subclass")
        kept = private_of(decoded)
        for key, value in private_of(original).items():
            if _is_equal(value, kept.get(key, ABSENT)):
                continue
            # Decoding may have derived it from a field before the hint has repaired that.
            if len(self.flipped) > flips:
                self.wrong.append(f"{self.flipped[-1]}, as {name}.{key} cannot be corrected")
            elif len(self.revalidated) > revalidations:
                self.altered.append(f"{self.revalidated[-1]}, as {name}.{key} cannot be corrected")
            else:
                self.lost.append(f"{name}.{key} is not stored: make it a field or a property")
        if isinstance(decoded, BaseModel) and (
            unset := decoded.model_fields_set - original.model_fields_set
        ):
            hint["unset"] = sorted(unset)
        return hint

    def _compare_parts(self, original: Any, decoded: Any, place: Place) -> Hint:
        hint: Hint = {}
        if isinstance(decoded, set | frozenset):
            original, decoded = self._align_sets(original, decoded, place, hint)
        before, after = parts_of(original), parts_of(decoded)
        if before is None or after is None:
            return hint
        if isinstance(original, dict):
            self._check_keys(original, place)
            if isinstance(decoded, dict) and len(after) < len(before) and not place.validated:
                self.lost.append(f"{place.name} has keys that its type drops: declare them")
            if is_record(decoded):
                before = _by_field(original, decoded, after, place.shape)
        elif isinstance(decoded, dict):
            return hint
        hints = self._hints_of_parts(before, after, decoded, place)
        if hints and (is_record(decoded) or (place.shape.has_typed_dict and type(decoded) is dict)):
            hint["parts"] = hints
        elif hints:
            hint["parts"] = [hints.get(key, {}) for key in after]
        return hint

    def _hints_of_parts(self, before: Parts, after: Parts, decoded: Any, place: Place) -> Parts:
        hints, owner = {}, type(decoded).__name__ if is_record(decoded) else ""
        for key, item in before.items():
            other = after.get(key, ABSENT)
            if type(item) is type(other) and type(item) in SCALARS and item == other:
                continue  # as `compare` would find, but much sooner
            part, data = locate(decoded, key, place.data, place.shape)
            name = f"{owner}.{key}" if owner else place.name
            if part.excluded and not _is_equal(item, other):
                self.lost.append(f"{name} is excluded, and so is not stored: remove `exclude=True`")
            elif part.excluded or other is ABSENT:
                continue
            else:
                inner = Place(data, part.shape, name, place.validated, place.exposed)
                if hint := self.compare(item, other, inner):
                    hints[key] = hint
        return hints

    def _check_keys(self, original: object, place: Place) -> None:
        if isinstance(original, dict) and has_colliding_keys(original):
            self.wrong.append(
                f"two keys in {place.name} are the same in JSON: use keys of one type"
            )

    def _align_sets(self, original: Any, decoded: Any, place: Place, hint: Hint) -> tuple[Any, Any]:
        """Returns two sequences in which each member has the position of its JSON."""
        members = in_stored_order(decoded, place.data, place.shape)
        if list(members) != list(decoded):
            hint["ordered"] = True
        if not isinstance(original, set | frozenset):
            return original if len(members) == len(place.data) else None, members
        if original == decoded:  # a serializer may have sorted it
            twins = {member: member for member in original}
            return [twins[member] for member in members], members
        if len(members) == len(original):
            return original, members
        if not all(type(member) is str for member in original):  # those may just be normalized
            self.wrong.append(f"two members of {place.name} decode to the same one: use a list")
        return None, members


def _is_conversion(original: object, decoded: object, shape: Shape) -> bool:
    """Reports whether it is intended that the JSON does not decode as the original's class.

    Otherwise its member of a union cannot read it, for example without an excluded field.
    """
    if isinstance(original, Enum) and _is_equal(original.value, decoded):
        return True  # by use_enum_values
    return not shape.declares(original) or (shape.converts and not shape.declares(decoded))


def _by_field(original: Parts, record: object, names: Iterable[str], shape: Shape) -> Parts:
    """Returns the values of a dict by the names of the fields that they have become."""
    keys = {shape.part(type(record), name).alias: name for name in names}
    return {keys.get(key, key): value for key, value in original.items()}


def _is_identical(original: object, decoded: object) -> bool:
    """Reports quickly whether two values are the same plain data, unlike 1 and 1.0."""
    if type(original) not in (dict, list, tuple, *SCALARS):
        return False
    try:  # Later versions of the format depend on which objects are shared.
        return marshal.dumps(original, 2) == marshal.dumps(decoded, 2)  # type: ignore[arg-type]
    except ValueError:
        return False


def _read_again(cls: type, place: Place, hint: Hint) -> Any:
    """Returns what the hint "as" gives a reader, and adds that hint. Returns ABSENT otherwise."""
    for name in names_of(cls):
        again = read_as(name, place.data, place.shape)
        if class_of(again) is cls:
            hint["as"] = name
            return restore(again, place.data, place.shape, {})
    return ABSENT


def _read_bare(decoded: object, place: Place) -> Any:
    """Returns what the hint "bare" gives a reader."""
    return restore(read_bare(decoded, place.data, place.shape), place.data, place.shape, {})


def _has_own_class(value: object) -> bool:
    return is_record(value) or isinstance(value, Enum) or hasattr(value, "_fields")  # a NamedTuple


def _origin_of(record: object) -> object:
    """Returns the class of a record, without the arguments of a generic model."""
    return getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)


def _classes_in(container: Any) -> set[type]:
    return set(map(class_of, container.values() if isinstance(container, dict) else container))


def _is_alike(original: Any, decoded: Any) -> bool:
    """Reports whether two values are equal, except perhaps in their parts."""
    if class_of(original) is not class_of(decoded):
        return _is_equal(original, decoded)
    if isinstance(original, list | tuple | set | frozenset):
        return len(original) == len(decoded)
    if isinstance(original, datetime):  # == ignores the offset, and fails when clocks go back
        return bool(original.isoformat() == decoded.isoformat())
    before, after = parts_of(original), parts_of(decoded)
    if before is None or after is None:
        return _is_equal(original, decoded)
    return before.keys() == after.keys()


def _is_equal(original: Any, decoded: Any) -> bool:
    """Two objects of a class that cannot compare them, such as locks, count as equal."""
    cls: Any = type(original)
    same_class = cls is type(decoded)
    if same_class and cls.__eq__ is object.__eq__ and not isinstance(original, Enum):
        return True
    try:
        return bool(original == decoded) or (same_class and repr(original) == repr(decoded))
    except (TypeError, ValueError):  # as for an array
        return same_class


def _zone_hint(original: datetime, decoded: datetime) -> Hint:
    """JSON has only the offset, with which adding a day would be wrong when clocks change."""
    zone = original.tzinfo
    if not isinstance(zone, ZoneInfo) or not zone.key or decoded.tzinfo is zone:
        return {}
    restored = decoded.astimezone(zone)
    return {"zone": zone.key} if restored.isoformat() == original.isoformat() else {}
