"""Restores what decoding has changed in a value: the order of its sets, and what its hints name.

A hint is a JSON object that describes one place in the value. Journals have these keys:

    as       Read the JSON here as the class of this name, with as few validators as that needs.
    bare     Read the JSON here again, without the program's validators around it.
    ordered  This set of numbers iterates in its stored order.
    unset    These fields of this model were not set.
    zone     This datetime is in the IANA time zone of this name.
    parts    The hints of its parts: an object by name, or a list by position.
    zlib     The hint itself, compressed and in base64.
"""

import base64
import json
import zlib
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

from pydantic import BaseModel

from ._parts import SCALARS, locate, parts_of, rebuild
from ._sets import class_of, has_fixed_hash, ordered
from ._shapes import ABSENT, Shape

Hint = dict[str, Any]

_COMPRESS_BYTES = 1024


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


def in_stored_order(members: set[Any] | frozenset[Any], data: Any, shape: Shape) -> Any:
    return ordered(members, shape.read_members(data))


def restore(value: Any, data: Any, shape: Shape, hint: Hint) -> Any:
    """Raises ValueError if a hint names a class that the type no longer has at that place.

    It ignores the hints of parts that are gone, because a deploy may remove fields.
    """
    if "as" in hint:
        value = read_as(hint["as"], data, shape)
        if value is ABSENT:
            raise ValueError(f"it has a {hint['as']} where the type no longer accepts one")
    if "bare" in hint:
        value = read_bare(value, data, shape)
    if "zone" in hint and isinstance(value, datetime):
        return value.astimezone(ZoneInfo(hint["zone"]))
    if isinstance(value, set | frozenset):
        # Numbers have the same order in every process, and jobs from 0.3.0 have relied on it.
        if not hint and all(map(has_fixed_hash, value)):
            return value
        value = in_stored_order(value, data, shape)
    value = _restore_parts(value, data, shape, hint.get("parts", {}))
    if "unset" in hint and isinstance(value, BaseModel):
        value.model_fields_set.difference_update(hint["unset"])
    return value


def _restore_parts(value: Any, data: Any, shape: Shape, hints: Hint | list[Hint]) -> Any:
    parts = parts_of(value) if hints or shape.has_sets else None
    if not parts:
        return value
    by_key = dict(zip(parts, hints, strict=False)) if isinstance(hints, list) else hints
    for key, item in parts.items():
        hint = by_key.get(key, {})
        if not hint and type(item) in SCALARS:
            continue
        part, stored = locate(value, key, data, shape)
        if hint or part.shape.has_sets:
            parts[key] = restore(item, stored, part.shape, hint)
    return rebuild(value, parts)
