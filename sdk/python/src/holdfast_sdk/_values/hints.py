"""Restores what decoding has changed in a value: the order of its sets, and what its hints name.

A hint is a JSON object that describes one place in the value. Journals have these keys:

    as       Read the JSON here as the class of this name, with as few validators as that needs.
    prefer   The same, unless the type no longer has that class.
    bare     Read the JSON here again, without the program's validators around it.
    ordered  This list or set has its stored order, whatever a validator does.
    unset    These fields of this model were not set.
    zone     This datetime is in the IANA time zone of this name.
    parts    The hints of its parts: an object by name, or a list by stored position.

Only the outermost hint has these:

    sets     Every set iterates in its stored order.
    zlib     The hint itself, compressed and in base64.
"""

import base64
import json
import sys
import zlib
from collections import defaultdict, deque
from collections.abc import Iterator
from datetime import datetime
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from pydantic import BaseModel

from .parts import DICTS, SCALARS, Parts, has_fixed_hash, is_record, locate, parts_of, rebuild
from .sets import class_of, ordered
from .shapes import ABSENT, Shape

Hint = dict[str, Any]

_COMPRESS_BYTES = 1024
_FIXED_HASHES = not sys.flags.hash_randomization


def pack(hint: Hint) -> Hint:
    """Compresses a long hint, which mostly repeats itself for each item of a list."""
    text = json.dumps(hint, separators=(",", ":")).encode()
    if len(text) < _COMPRESS_BYTES:
        return hint
    return {"zlib": base64.b64encode(zlib.compress(text)).decode()}


def unpack(hint: Hint) -> Hint:
    return json.loads(zlib.decompress(base64.b64decode(hint["zlib"]))) if "zlib" in hint else hint


def names_of(cls: type) -> tuple[str, str]:
    """The short name survives a move to another module. The long one tells namesakes apart."""
    return cls.__name__, f"{cls.__module__}.{cls.__qualname__}"


def read_as(name: str, data: Any, shape: Shape) -> Any:
    """Returns ABSENT unless the type declares a class of this name that accepts the JSON."""
    values = shape.read_layers(data)
    return next((value for value in values if name in names_of(class_of(value))), ABSENT)


def read_bare(value: Any, data: Any, shape: Shape) -> Any:
    """Returns what the JSON is before the validators that have made the value of it."""
    found = list(shape.read_layers(data, bare=True))
    same_class = [each for each in found if class_of(each) is class_of(value)]
    return [*same_class, *found, value][0]


class Source(NamedTuple):
    """What a part of a value was decoded from."""

    data: Any
    shape: Shape
    exposed: bool = False
    """A validator further out has had access to it."""
    all_sets: bool = True
    """Even a set whose own order is the same in every process gets its stored order."""


def stored_parts(value: Any, source: Source) -> Parts | None:
    """Like `parts_of`, but with each item's key or index in the JSON, even if it has been moved.

    The items that a validator has changed get the remaining keys in their order.
    """
    data, parts = source.data, parts_of(value)
    if not parts or is_record(value) or source.shape.has_typed_dict:
        return parts
    if isinstance(value, DICTS) and isinstance(data, dict):
        if not source.exposed and len(data) == len(parts):
            return dict(zip(data, parts.values(), strict=True))
        stored, found = list(data), [key if key in data else None for key in parts]
    elif isinstance(value, list | tuple) and isinstance(data, list) and source.exposed:
        stored, found = list(range(len(data))), _find_items(value, source)
    else:
        return parts
    taken = set(found)
    guesses = [key for key in stored if key not in taken]
    if len(guesses) != found.count(None):  # it has added or removed items too
        guesses = list(range(len(stored), len(stored) + found.count(None)))
    remaining = iter(guesses)
    keys = [next(remaining) if key is None else key for key in found]
    return dict(zip(keys, parts.values(), strict=True))


def _find_items(items: Any, source: Source) -> list[Any]:
    """Returns the stored position of each item, or None for one that a validator has changed."""
    bare, shape = read_bare(items, source.data, source.shape), source.shape.part(list, None).shape
    positions: dict[object, deque[int]] = defaultdict(deque)
    for position, item in enumerate(bare if isinstance(bare, list | tuple) else ()):
        positions[fingerprint(item, shape)].append(position)
    matches = (positions[fingerprint(item, shape)] for item in items)
    return [each.popleft() if each else None for each in matches]


def fingerprint(value: Any, shape: Shape) -> object:
    """It is hashable, and ignores set order and what is not stored, such as a link to a parent."""
    parts = None if type(value) in SCALARS or isinstance(value, Iterator) else parts_of(value)
    if parts is None:
        return repr(value)
    declared = ((item, locate(value, key, ABSENT, shape)[0]) for key, item in parts.items())
    found = [fingerprint(item, part.shape) for item, part in declared if not part.excluded]
    return class_of(value), frozenset(found) if isinstance(value, set | frozenset) else tuple(found)


def restore(value: Any, source: Source, hint: Hint) -> Any:
    """Raises ValueError if a hint needs a class that the type no longer has at that place.

    It ignores the hints of parts that are gone, because a deploy may remove fields.
    """
    data, shape = source.data, source.shape
    if name := hint.get("as") or hint.get("prefer"):
        member = read_as(name, data, shape)
        if member is ABSENT and "as" in hint:
            raise ValueError(f"it has a {name} where the type no longer accepts one")
        value = value if member is ABSENT else member
    if "bare" in hint:
        value = read_bare(value, data, shape)
    if "zone" in hint and isinstance(value, datetime):
        return in_zone(value, ZoneInfo(hint["zone"]))
    if isinstance(value, set | frozenset):
        value = _order_set(value, source)
    if "parts" in hint or "ordered" in hint or shape.has_inner_sets:
        value = _restore_parts(value, inside(value, source, hint), hint)
    if "unset" in hint and isinstance(value, BaseModel):
        value.model_fields_set.difference_update(hint["unset"])
    return value


def inside(value: object, source: Source, hint: Hint) -> Source:
    """Returns the source with `exposed` as it is for the parts of the value."""
    exposed = "bare" not in hint and (source.exposed or source.shape.converts_to(value))
    return source if exposed == source.exposed else source._replace(exposed=exposed)


def in_zone(value: datetime, zone: ZoneInfo) -> datetime:
    """Leaves a value alone that has another offset, as after a validator that converts to UTC."""
    # Unlike astimezone, this keeps a time that the clocks skip.
    candidates = (value.replace(tzinfo=zone, fold=fold) for fold in (0, 1))
    return next((each for each in candidates if each.utcoffset() == value.utcoffset()), value)


def _order_set(members: set[Any] | frozenset[Any], source: Source) -> Any:
    if len(members) < 2:
        return members
    # A journal without the hint may rely on an order that is the same in every process.
    if not source.all_sets and (_FIXED_HASHES or all(map(has_fixed_hash, members))):
        return members
    return ordered(members, source.shape.read_members(source.data))


def _restore_parts(value: Any, source: Source, hint: Hint) -> Any:
    hints = hint.get("parts", {})
    parts = stored_parts(value, source) if hint else parts_of(value)
    if not parts:
        return value
    if isinstance(hints, list):
        hints = dict(zip(stored_keys(source.data, parts), hints, strict=False))
    for key, item in parts.items():
        if key in hints or type(item) not in SCALARS:
            part, data = locate(value, key, source.data, source.shape)
            if part.excluded and not isinstance(item, set | frozenset):
                continue  # it may lead back to the value
            if hints.get(key) or part.shape.has_sets:
                inner = Source(data, part.shape, source.exposed, source.all_sets)
                parts[key] = restore(item, inner, hints.get(key, {}))
    if "ordered" in hint and isinstance(value, list | tuple):
        parts = dict(sorted(parts.items()))
    return rebuild(value, parts)


def stored_keys(data: Any, parts: Parts) -> list[Any]:
    """Returns the keys or indexes that a list of hints is for."""
    if isinstance(data, dict | list):
        return list(data if isinstance(data, dict) else range(len(data)))
    return list(parts)
