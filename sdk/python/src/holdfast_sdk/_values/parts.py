"""Takes values apart, finds the stored JSON of their parts, and puts them together again."""

import copy
import dataclasses
import functools
from collections import deque
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Any
from uuid import UUID

from pydantic import BaseModel, RootModel
from pydantic_core import to_jsonable_python

from .sets import ordered
from .shapes import ABSENT, Part, Shape

Parts = dict[Any, Any]

SCALARS = frozenset({str, int, float, bool, type(None)})
DICTS = (dict, frozendict)
_CONTAINERS = (*DICTS, list, tuple)


def is_record(value: object) -> bool:
    """Reports whether a value is an instance of a model or a dataclass."""
    cls = type(value)
    return hasattr(cls, "__pydantic_fields_set__") or hasattr(cls, "__dataclass_fields__")


def objects_in(value: object) -> Iterator[Any]:
    """Yields a value and all that its dicts, lists and tuples hold, except scalars.

    It is much faster than a walk with `parts_of`, because it needs no declarations.
    """
    pending, seen = [value], set()
    while pending:
        each = pending.pop()
        yield each
        if isinstance(each, _CONTAINERS) and id(each) not in seen:
            seen.add(id(each))
            items = each.values() if isinstance(each, DICTS) else each
            pending += [item for item in items if type(item) not in SCALARS]


def has_colliding_keys(value: Any) -> bool:
    """Reports whether it is a dict with two keys that are the same in JSON, like 1 and "1"."""
    is_mixed = isinstance(value, DICTS) and len(set(map(type, value))) > 1
    return is_mixed and len(set(map(_json_key, value))) < len(value)


def parts_of(value: Any) -> Parts | None:
    """Returns fields by name, items by index, or pairs of a key and a value by the key's JSON.

    It returns None for a value without parts, and consumes an iterator.
    """
    if isinstance(value, DICTS):
        return {_json_key(pair[0]): pair for pair in value.items()}
    if is_record(value):
        return _fields_of(value)
    if isinstance(value, (list, tuple, set, frozenset, deque, Iterator)):
        return dict(enumerate(value))
    return None


def _json_key(key: object) -> str:
    if type(key) in (str, int):
        return str(key)
    try:
        return str(*to_jsonable_python({key: None}))
    except ValueError:  # only its own serializer can write it
        return repr(key)


def _fields_of(record: Any) -> Parts:
    names = _field_names(record.__class__)
    if not isinstance(record, BaseModel):
        return {name: getattr(record, name) for name in names if hasattr(record, name)}
    # Unlike getattr, this neither warns of a deprecated field nor loads one from a database.
    stored = vars(record)
    fields = {name: stored[name] for name in names if name in stored}
    return fields | (getattr(record, "__pydantic_extra__", None) or {})


@functools.lru_cache(maxsize=1024)
def _field_names(cls: Any) -> list[str]:
    if issubclass(cls, BaseModel):
        return list(cls.model_fields)
    return [field.name for field in dataclasses.fields(cls)]


def has_fixed_hash(value: object) -> bool:
    """Reports whether a value has the same hash in every process, unlike a string."""
    if isinstance(value, tuple) or (is_record(value) and type(value).__hash__ != object.__hash__):
        return all(map(has_fixed_hash, (parts_of(value) or {}).values()))
    return value is None or isinstance(value, int | float | Decimal | UUID)


def private_of(record: Any) -> Parts:
    """Returns the attributes of a record that are not fields."""
    if isinstance(record, BaseModel):
        return getattr(record, "__pydantic_private__", None) or {}
    cls = type(record)
    return {
        name: value
        for name, value in getattr(record, "__dict__", {}).items()
        # What the class has too is a cached property.
        if name not in cls.__dataclass_fields__ and not hasattr(cls, name) and name[:2] != "__"
    }


def locate(value: object, key: Any, data: Any, shape: Shape) -> tuple[Part, Any]:
    """Returns the declaration and the JSON of a part, given those of the value."""
    if isinstance(key, int):
        present = isinstance(data, list) and key < len(data)
        return shape.part(list, key), data[key] if present else ABSENT
    is_mapping = isinstance(value, DICTS)
    part = shape.part(dict if is_mapping else type(value), key)
    if key == "root" and isinstance(value, RootModel):
        return part, data
    found = data.get(part.alias or key, ABSENT) if isinstance(data, dict) else ABSENT
    return part, [key, found] if is_mapping and found is not ABSENT else found


def rebuild(value: Any, parts: Parts) -> Any:
    """Returns the value with other parts."""
    if is_record(value):
        _set_fields(value, parts)  # in place, because its parts or an ORM may refer to it
        return value
    items: Iterable[Any] = parts.values()
    if isinstance(value, Iterator):
        return iter(items)
    if isinstance(value, tuple):
        return tuple.__new__(type(value), items)
    if isinstance(value, set | frozenset):
        return ordered(frozenset(items) if isinstance(value, frozenset) else set(items), items)
    try:
        rebuilt = copy.copy(value)  # which keeps the factory of a defaultdict, for example
        rebuilt.clear()
    except AttributeError, TypeError:  # it is immutable, like a frozendict
        return type(value)(dict(items) if isinstance(value, dict) else items)
    if isinstance(value, dict):
        rebuilt.update(dict(items))
    else:
        rebuilt.extend(items)
    return rebuilt


def _set_fields(record: Any, fields: Parts) -> None:
    extra = getattr(record, "__pydantic_extra__", None) or {}
    for name, value in fields.items():
        if name in extra:
            extra[name] = value
        elif isinstance(record, BaseModel):
            vars(record)[name] = value
        else:
            object.__setattr__(record, name, value)  # it may be frozen
