"""Copies and identifies the data among the arguments of a call.

Data is a scalar, a built-in collection, or a dataclass or model that holds nothing else. Any other
object, such as a client, is passed as it is, and does not count.

URLs, paths and other immutable values are data only for copying, because journals have digests that
do not count them.
"""

import copy
import dataclasses
import hashlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import date, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import chain, combinations, islice, repeat
from numbers import Number
from pathlib import PurePath
from re import Pattern
from typing import Any, NamedTuple
from uuid import UUID

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from .parts import DICTS

_LITERALS = frozenset([type(None), bool, int, float, str, bytes])
_SCALARS = (date, time, timedelta, Decimal, UUID)
_IMMUTABLE = (*_LITERALS, *_SCALARS, Enum, Number, Pattern, PurePath, tzinfo)
# These classes are private, or are missing from some installations.
_IMMUTABLE_BY_PACKAGE = {
    "httpx": ("URL",),
    "httpx2": ("URL",),
    "ipaddress": ("_IPAddressBase",),
    "pydantic": ("_BaseUrl", "_BaseMultiHostUrl", "_SecretBase", "NameEmail"),
    "pydantic_core": ("Url", "MultiHostUrl"),
    "typing": ("_GenericAlias",),  # an instance of a generic dataclass may have one
    "yarl": ("URL",),
}
_EMPTY = ("None", "False", "0", "0.0", "''", "[]", "{}")
MAX_SUBSETS = 256

Fields = set[tuple[type, str]]


class _Rules(NamedTuple):
    """What counts for a digest."""

    omits: Callable[[Any, str], bool] | None = None
    """Says whether a field of a dataclass or model does not count."""
    frozendicts: bool = True
    immutables: bool = False


_ARGUMENTS = _Rules()


def digest_of(args: tuple[object, ...], rules: _Rules = _ARGUMENTS) -> str:
    try:
        text = _describe(args, [], rules)
    except RecursionError:  # a cycle
        text = ""
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()


def item_digest(item: object) -> str:
    """Omits the fields that hold their defaults, so that a deploy can add one."""
    return digest_of((item,), _Rules(_holds_default, immutables=True))[:12]


def predates_frozendicts(args: tuple[object, ...], recorded: str) -> bool:
    """The digests that 0.7.0 has stored do not count a frozendict."""
    return digest_of(args, _Rules(frozendicts=False)).startswith(recorded)


def added_fields(args: tuple[object, ...], recorded: str, known: Fields, limit: int) -> Fields:
    """Returns fields that hold their defaults, and without which the digest begins with `recorded`.

    It tries those that are `known` from other calls, those that no model was given, and then
    `limit` small sets, starting with the fields that are declared last.
    """
    has_default: dict[tuple[type, str], bool] = {}
    given: Fields = set()

    def visit(record: Any, name: str) -> bool:
        field = type(record), name
        has_default[field] = has_default.get(field, True) and _holds_default(record, name)
        if isinstance(record, BaseModel) and name in record.model_fields_set:
            given.add(field)
        return False

    def matches(omitted: Fields) -> bool:
        digest = digest_of(args, _Rules(lambda record, name: (type(record), name) in omitted))
        return digest.startswith(recorded)

    digest_of(args, _Rules(visit))
    fields = [field for field in reversed(has_default) if has_default[field]]
    subsets = (set(each) for size in range(len(fields)) for each in combinations(fields, size + 1))
    tries = chain([set(fields) & known, set(fields) - given], islice(subsets, limit))
    return next((omitted for omitted in tries if omitted and matches(omitted)), set())


def _holds_default(record: Any, name: str) -> bool:
    """Only a constant counts, because a factory may have effects, or another result each time."""
    owner: Any = type(record)
    fields = owner.model_fields if isinstance(record, BaseModel) else owner.__dataclass_fields__
    value, default = getattr(record, name, None), fields[name].default
    if isinstance(default, FieldInfo):  # in a dataclass of pydantic
        default = default.default
    others: list[object] = []
    text = _describe(default, others)
    if others:  # a path, for example, or the marker for no default
        return value is default
    return text not in _EMPTY and text == _describe(value, [])


def _describe(value: Any, others: list[object], rules: _Rules = _ARGUMENTS) -> str:
    """Returns a text that is the same in every process. It adds what is no data to `others`."""
    if type(value) in _LITERALS:
        return ascii(value)
    if isinstance(value, list | tuple):
        if _LITERALS.issuperset(map(type, value)):
            return f"[{','.join(map(ascii, value))}]"
        return f"[{','.join([_describe(item, others, rules) for item in value])}]"
    is_dict = isinstance(value, DICTS if rules.frozendicts else dict)
    if is_dict or isinstance(value, set | frozenset):
        items = value.items() if is_dict else value
        return f"{{{','.join(sorted([_describe(item, others, rules) for item in items]))}}}"
    if isinstance(value, Enum):
        return str(value.name)  # an empty flag has none
    if isinstance(value, _SCALARS):
        return str(value)
    if rules.immutables and _is_immutable(value) and not isinstance(value, tzinfo):
        return str(value)  # that of a time zone may have its address
    if text := _describe_record(value, rules):
        return text
    others.append(value)
    return "?"


def _describe_record(value: object, rules: _Rules) -> str:
    """Empty fields do not count, so that a deploy can add an optional one."""
    if isinstance(value, BaseModel):
        names = list(type(value).model_fields)
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        names = [field.name for field in dataclasses.fields(value)]
    else:
        return ""
    if rules.omits:
        names = [name for name in names if not rules.omits(value, name)]
    others: list[object] = []
    texts = {name: _describe(getattr(value, name, None), others, rules) for name in sorted(names)}
    fields = [f"{name}={text}" for name, text in texts.items() if text not in _EMPTY]
    return "" if others else f"{{{','.join(fields)}}}"


def copy_of(args: tuple[object, ...], unshared: list[object] | None = None) -> tuple[object, ...]:
    """A step gets its arguments as they were at the call, however late or often it runs.

    `unshared` gets the copies of models and dataclasses, which a step may mistake for shared ones.
    """
    if _LITERALS.issuperset(map(type, args)):
        return args
    try:
        return tuple(map(_copy, args, repeat(unshared)))
    except RecursionError, TypeError:  # a cycle, or a private attribute such as a lock
        return args


def bound_to(function: object) -> tuple[Any, ...]:
    """A partial is the way to give a step keyword arguments, so its arguments count too."""
    return (function.args, function.keywords) if type(function) is partial else ()


def copy_bound(function: Any, unshared: list[object] | None = None) -> Any:
    if type(function) is not partial:
        return function
    bound: tuple[Any, ...] = copy_of(bound_to(function), unshared)
    return partial(function.func, *bound[0], **bound[1])


def _copy(value: Any, unshared: list[object] | None) -> Any:
    if type(value) in _LITERALS:
        return value
    if type(value) in (list, tuple):
        return type(value)(map(_copy, value, repeat(unshared)))
    if type(value) is partial:
        return copy_bound(value, unshared)
    if type(value) in DICTS:
        return type(value)({key: _copy(item, unshared) for key, item in value.items()})
    others: list[object] = []
    _describe(value, others)
    if not others:
        return copy.deepcopy(value)
    if others[0] is not value:  # a collection, whose copy could differ from its recorded digest
        return value
    with suppress(Exception):  # a cycle, for example, must not leave the other arguments uncopied
        leaves = {id(leaf): leaf for leaf in _leaves_of(value)}
        if all(map(_is_immutable, leaves.values())):
            copied = copy.deepcopy(value, memo=leaves)
            if unshared is not None and copied is not value:
                unshared.append(copied)
            return copied
    return value


def _leaves_of(value: object) -> Iterator[object]:
    """Also visits the attributes that are not fields, where a client may keep its connection."""
    if isinstance(value, list | tuple | dict | frozendict | set | frozenset):
        for item in value.items() if isinstance(value, DICTS) else value:
            yield from _leaves_of(item)
    elif _is_plain_record(value):
        yield from _leaves_of(object.__getstate__(value))
    else:
        yield value


def _is_plain_record(value: Any) -> bool:
    """One with private attributes may be a client that has yet to connect or log in."""
    if isinstance(value, BaseModel):
        names = list(value.__private_attributes__)
    elif dataclasses.is_dataclass(type(value)):
        names = [field.name for field in dataclasses.fields(value)]
        names += [name for name, default in vars(type(value)).items() if default is None]
    else:
        return False
    names += getattr(value, "__dict__", ())
    return not any(name.startswith("_") and not name.endswith("__") for name in names)


def _is_immutable(value: object) -> bool:
    return isinstance(value, _IMMUTABLE) or any(
        base.__name__ in _IMMUTABLE_BY_PACKAGE.get(base.__module__.partition(".")[0], ())
        for base in type(value).__mro__
    )
