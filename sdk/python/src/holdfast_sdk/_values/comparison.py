"""Compares a value with what its JSON decodes to, and finds the hint that restores it."""

import marshal
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime, time
from enum import Enum
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from pydantic import BaseModel
from pydantic_core import TzInfo

from .hints import (
    Hint,
    Source,
    fingerprint,
    inside,
    names_of,
    read_as,
    read_bare,
    restore,
    stored_keys,
    stored_parts,
)
from .iterators import Drained
from .parts import (
    DICTS,
    SCALARS,
    Parts,
    has_colliding_keys,
    has_fixed_hash,
    is_record,
    locate,
    objects_in,
    parts_of,
    private_of,
)
from .sets import class_of
from .shapes import ABSENT, Shape


class Place(NamedTuple):
    source: Source
    name: str = "the value"
    """The innermost field, for messages. They have no values, which may be confidential."""
    validated: bool = False
    """It is inside an instance, whose validators have already had their turn."""

    @property
    def converted(self) -> bool:
        """Whether a validator has had it for the first time, so that its changes are right."""
        return self.source.exposed and not self.validated


@dataclass
class Comparison:
    """Each field describes the differences of one sort."""

    wrong: list[str] = field(default_factory=list)
    """No hint can repair them."""
    lost: list[str] = field(default_factory=list)
    """They are not stored."""
    altered: list[str] = field(default_factory=list)
    """They are stored differently."""
    doubtful: list[str] = field(default_factory=list)
    """The data is the same, but may behave differently."""
    # The hint repairs the following.
    zones: list[str] = field(default_factory=list)
    flipped: list[str] = field(default_factory=list)
    """One of the program's classes has become another."""
    recast: list[str] = field(default_factory=list)
    """Another member of a union such as `UUID | str`, whose reader may well accept either."""
    revalidated: list[str] = field(default_factory=list)
    required: bool = False
    """A worker that ignored the hint would take another path."""
    sets: bool = False
    """A set has another order without a hint, at least in another process."""
    twins: set[tuple[int, int]] = field(default_factory=set)
    """The ids of the records that it has compared, to which their parts may link back."""

    def compare(self, original: Any, decoded: Any, place: Place) -> Hint:
        shape = place.source.shape
        if not shape.has_sets and not shape.converts and _is_identical(original, decoded):
            shuffled = place.validated and _may_be_shuffled(decoded, place.source)
            return {"ordered": True} if shuffled else {}
        if isinstance(original, Iterator) and not isinstance(original, Drained):
            return {}  # encoding has consumed it
        if shape.is_plain and not place.validated:
            self.check_keys(objects_in(original), place.name)  # all else is documented
            return {}
        if place.converted and _is_replaced(original, decoded, place.source):
            return {}
        hint: Hint = {}
        self._compare_behavior(original, decoded, place)
        if class_of(original) is not class_of(decoded):
            decoded = self._choose_member(original, decoded, place, hint)
        same_class = class_of(original) is class_of(decoded)
        if is_record(decoded) and isinstance(original, type(decoded)):
            return hint | self._compare_records(original, decoded, place)
        if is_record(original) and not is_record(decoded):
            return hint  # no class is declared for it
        if not place.validated or not same_class:
            converts = shape.converts_to(decoded)
            place = place._replace(validated=same_class and shape.serializes and not converts)
        if place.validated and not _is_alike(original, decoded):
            decoded = self._skip_validators(original, decoded, place, hint)
        if same_class and isinstance(decoded, datetime):
            return hint | self._zone_hint(original, decoded, place)
        self._compare_parts(original, decoded, place, hint)
        return hint

    def check_keys(self, values: Iterable[object], name: str = "the value") -> None:
        if any(map(has_colliding_keys, values)):
            self.wrong.append(f"two keys in {name} are the same in JSON: use keys of one type")

    def _compare_behavior(self, original: object, decoded: object, place: Place) -> None:
        """Finds what both JSON and == ignore."""
        advice = "set it in a validator"
        match original, decoded:
            case deque(maxlen=int(limit)), deque() if decoded.maxlen != limit:
                self.lost.append(f"{place.name} loses its maxlen: {advice}")
            case defaultdict(default_factory=factory), defaultdict(default_factory=other):
                if factory and factory != other:
                    self.doubtful.append(f"{place.name} gets another default_factory: {advice}")
            case Counter() | defaultdict(), dict() if type(decoded) is dict and place.validated:
                name = type(original).__name__
                self.doubtful.append(f"{place.name} decodes as a dict: declare it as a {name}")
            case time(tzinfo=zone), time(tzinfo=None) if zone:
                self.lost.append(f"{place.name} loses its time zone: store that in its own field")
            case datetime(fold=1, tzinfo=None), datetime(fold=0):
                self.doubtful.append(f"{place.name} loses its fold: give it a time zone")

    def _zone_hint(self, original: datetime, decoded: datetime, place: Place) -> Hint:
        """JSON has only the offset, with which adding a day would be wrong when clocks change."""
        zone = original.tzinfo
        if zone is None or not isinstance(decoded.tzinfo, TzInfo):
            return {}
        if original.utcoffset() != decoded.utcoffset():  # a serializer has converted it
            return {}
        key = zone.key if isinstance(zone, ZoneInfo) else None
        if zone.utcoffset(None) is None:  # it is no fixed offset
            change = f"{place.name} keeps only the offset of its time zone"
            advice = "store it in UTC, and the zone in its own field"
            (self.zones if key else self.doubtful).append(f"{change}: {advice}")
        return {"zone": key} if key else {}

    def _choose_member(self, original: Any, decoded: Any, place: Place, hint: Hint) -> Any:
        """Returns the JSON as the member of a union that the original was, if it was one."""
        found, source = class_of(decoded), place.source
        members = {class_of(each) for each in source.shape.read_choices(source.data)}
        if not place.validated and found not in members:
            members.clear()  # a validator has converted it
        wanted = next((cls for cls in type(original).__mro__ if cls in members | {found}), None)
        if wanted is found or (not wanted and _is_conversion(original, decoded, source.shape)):
            return decoded
        classes = f"is of type {class_of(original).__name__}, but decodes as {found.__name__}"
        change = f"{place.name} {classes}: make the members of its union differ in JSON"
        name, member = _read_member(wanted, source) if wanted else ("", ABSENT)
        if member is ABSENT:
            (self.lost if original is None else self.wrong).append(change)
            return decoded
        flipped = found in members and _has_own_class(original) and _has_own_class(decoded)
        if flipped:
            self.flipped.append(change)
        elif found in members:
            self.recast.append(change)
        else:
            self.revalidated.append(f"{place.name} {classes}: check its validators")
        hint["as" if flipped else "prefer"] = name
        self.required |= flipped or not is_equal(original, decoded)
        return member

    def _skip_validators(self, original: Any, decoded: Any, place: Place, hint: Hint) -> Any:
        source = place.source
        bare = restore(read_bare(decoded, source.data, source.shape), source, {})
        # The validators of a dict's keys are skipped when its parts are compared.
        stored = stored_parts(bare, source._replace(exposed=False)) if type(bare) in DICTS else None
        if not _is_alike(original, stored or bare):
            if not _is_same_instant(original, decoded):
                change = f"{place.name} is stored as another value"
                self.altered.append(f"{change}: check its serializer")
            return decoded
        hint["bare"] = self.required = True
        advice = "a validator must accept its own result unchanged"
        self.revalidated.append(f"decoding changes {place.name}: {advice}")
        return bare

    def _compare_records(self, original: Any, decoded: Any, place: Place) -> Hint:
        name, hint = type(decoded).__name__, Hint()
        self.twins.add((id(original), id(decoded)))
        flips, revalidations = len(self.flipped), len(self.revalidated)
        self._compare_parts(original, decoded, Place(place.source, place.name, True), hint)
        if type(original) is not type(decoded) and _origin_of(original) is not _origin_of(decoded):
            subclass = type(original).__name__
            self.lost.append(f"{subclass} decodes as its base class {name}: declare the subclass")
        for key, value in private_of(original).items():
            if self._is_kept(value, private_of(decoded).get(key, ABSENT)):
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

    def _is_kept(self, original: object, decoded: object) -> bool:
        return (id(original), id(decoded)) in self.twins or is_equal(original, decoded)

    def _compare_parts(self, original: Any, decoded: Any, place: Place, hint: Hint) -> None:
        source = inside(decoded, place.source, hint)
        place = place._replace(source=source)
        if isinstance(decoded, set | frozenset):
            if source.exposed and not all(map(has_fixed_hash, decoded)):  # it may be undeclared
                decoded, hint["ordered"] = restore(decoded, source, {}), True
            original = self._align_members(original, decoded, place)
        before, after = parts_of(original), stored_parts(decoded, source)
        if before is None or after is None:
            return
        if isinstance(original, DICTS):
            self.check_keys([original], place.name)
            dropped = isinstance(decoded, DICTS) and len(after) < len(before)
            if dropped and not place.validated and not source.exposed:
                self.lost.append(f"{place.name} has keys that its type drops: declare them")
            if is_record(decoded):
                before = _by_field(original, decoded, after, source.shape)
        elif isinstance(decoded, DICTS):
            return
        elif isinstance(decoded, list | tuple) and place.validated and len(after) > 1:
            moved = list(after) != sorted(after) or _may_be_shuffled(decoded, source)
            if moved or source.shape.converts:
                hint["ordered"] = True
        if hints := self._hints_of_parts(before, after, decoded, place):
            named = is_record(decoded) or (source.shape.has_typed_dict and type(decoded) is dict)
            keys = stored_keys(source.data, after)
            hint["parts"] = hints if named else [hints.get(key, {}) for key in keys]

    def _hints_of_parts(self, before: Parts, after: Parts, decoded: Any, place: Place) -> Parts:
        source, hints = place.source, {}
        owner = type(decoded).__name__ if is_record(decoded) else ""
        for key, item in before.items():
            other = after.get(key, ABSENT)
            if type(item) is type(other) and type(item) in SCALARS and item == other:
                continue  # as `compare` would find, but much sooner
            part, data = locate(decoded, key, source.data, source.shape)
            name = f"{owner}.{key}" if owner else place.name
            if part.excluded and not place.converted and not self._is_kept(item, other):
                self.lost.append(f"{name} is excluded, and so is not stored: remove `exclude=True`")
            elif not part.excluded and other is not ABSENT:
                inner = Place(Source(data, part.shape, source.exposed), name, place.validated)
                if hint := self.compare(item, other, inner):
                    hints[key] = hint
        return hints

    def _align_members(self, original: Any, decoded: Any, place: Place) -> Any:
        """Returns the original's members in the order of the decoded set, or None."""
        members = list(decoded)
        if len(members) > 1 and not self.sets:
            self.sets = not all(map(has_fixed_hash, members)) or members != list(set(members))
        if not isinstance(original, set | frozenset):
            aligned = isinstance(original, list | tuple) and len(original) == len(members)
            return original if aligned else None
        if original == decoded:  # a serializer may have sorted it
            twins = {member: member for member in original}
            return [twins[member] for member in members]
        if len(members) == len(original):
            return original
        # Strings may just be normalized.
        if not place.converted and not all(type(member) is str for member in original):
            self.wrong.append(f"two members of {place.name} decode to the same one: use a list")
        return None


def _is_conversion(original: object, decoded: object, shape: Shape) -> bool:
    """Reports whether it is intended that the JSON does not decode as the original's class.

    Otherwise its member of a union cannot read it, for example without an excluded field.
    """
    if isinstance(original, Enum) and is_equal(original.value, decoded):
        return True  # by use_enum_values
    return not shape.declares(original) or (shape.converts and not shape.declares(decoded))


def _by_field(
    original: Mapping[Any, Any], record: object, names: Iterable[str], shape: Shape
) -> Parts:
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


def _read_member(cls: type, source: Source) -> tuple[str, Any]:
    """Returns the name for a hint that gives a reader this class, and what it gets, or ABSENT."""
    for name in names_of(cls):
        member = read_as(name, source.data, source.shape)
        if class_of(member) is cls:
            return name, restore(member, source, {})
    return "", ABSENT


def _has_own_class(value: object) -> bool:
    return is_record(value) or isinstance(value, Enum) or hasattr(value, "_fields")  # a NamedTuple


def _origin_of(record: object) -> object:
    """Returns the class of a record, without the arguments of a generic model."""
    return getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)


def _may_be_shuffled(items: object, source: Source) -> bool:
    """A validator such as `list(set(items))` may move them only in the next process."""
    if not source.exposed or not isinstance(items, list | tuple) or len(items) < 2:
        return False
    return isinstance(items[0], Hashable) and not has_fixed_hash(items[0])


def _is_replaced(original: Any, decoded: Any, source: Source) -> bool:
    """Reports whether a validator further out has changed it, other than in its items."""
    if type(original) in (*DICTS, list, tuple) and type(decoded) is type(original):
        return False
    found = (fingerprint(each, source.shape) for each in source.shape.read_layers(source.data))
    return fingerprint(decoded, source.shape) not in found


def _is_same_instant(*values: object) -> bool:
    """A serializer may write a timestamp, or convert to UTC."""
    times = [each.timestamp() for each in values if isinstance(each, datetime) and each.tzinfo]
    return len(times) == 2 and times[0] == times[1]


def _is_alike(original: Any, decoded: Any) -> bool:
    """Reports whether two values are equal, except perhaps in their parts."""
    if class_of(original) is not class_of(decoded):
        return is_equal(original, decoded)
    if isinstance(original, list | tuple | set | frozenset):
        return len(original) == len(decoded)
    if isinstance(original, datetime):  # == ignores the offset, and fails when clocks go back
        return bool(original.isoformat() == decoded.isoformat())
    before, after = parts_of(original), parts_of(decoded)
    if before is None or after is None:
        return is_equal(original, decoded)
    return before.keys() == after.keys()


def is_equal(original: Any, decoded: Any) -> bool:
    """Two objects of a class that cannot compare them, such as locks, count as equal."""
    cls: Any = type(original)
    same_class = cls is type(decoded)
    if same_class and cls.__eq__ is object.__eq__ and not isinstance(original, Enum):
        return True
    try:
        return bool(original == decoded) or (same_class and repr(original) == repr(decoded))
    except Exception:  # as for an array, or for objects that refer to each other
        return same_class
