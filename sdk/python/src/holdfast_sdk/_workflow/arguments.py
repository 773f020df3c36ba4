"""Copies and identifies the data among the arguments of a call.

Data is a scalar, a built-in collection, or a dataclass or model that holds nothing else. Any other
object, such as a client, is passed as it is, and does not count.

URLs, paths and other immutable values are data only for copying, because journals have digests that
do not count them.
"""

import copy
import dataclasses
import hashlib
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from functools import partial
from numbers import Number
from pathlib import PurePath
from re import Pattern
from typing import Any
from uuid import UUID

from pydantic import BaseModel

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


def digest_of(args: tuple[object, ...]) -> str:
    try:
        text = _describe(args, [])
    except RecursionError:  # a cycle
        text = ""
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()


def _describe(value: Any, others: list[object]) -> str:
    """Returns a text that is the same in every process. It adds what is no data to `others`."""
    if type(value) in _LITERALS:
        return ascii(value)
    if isinstance(value, list | tuple):
        if _LITERALS.issuperset(map(type, value)):
            return f"[{','.join(map(ascii, value))}]"
        return f"[{','.join([_describe(item, others) for item in value])}]"
    if isinstance(value, dict | set | frozenset):
        items = value.items() if isinstance(value, dict) else value
        return f"{{{','.join(sorted([_describe(item, others) for item in items]))}}}"
    if isinstance(value, Enum):
        return str(value.name)  # an empty flag has none
    if isinstance(value, _SCALARS):
        return str(value)
    if text := _describe_record(value):
        return text
    others.append(value)
    return "?"


def _describe_record(value: object) -> str:
    """Empty fields do not count, so that a deploy can add an optional one."""
    if isinstance(value, BaseModel):
        names = list(type(value).model_fields)
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        names = [field.name for field in dataclasses.fields(value)]
    else:
        return ""
    others: list[object] = []
    texts = {name: _describe(getattr(value, name, None), others) for name in sorted(names)}
    fields = [f"{name}={text}" for name, text in texts.items() if text not in _EMPTY]
    return "" if others else f"{{{','.join(fields)}}}"


def copy_of(args: tuple[object, ...]) -> tuple[object, ...]:
    """A step gets its arguments as they were at the call, however late or often it runs."""
    if _LITERALS.issuperset(map(type, args)):
        return args
    try:
        return tuple(map(_copy, args))
    except (RecursionError, TypeError):  # a cycle, or a private attribute such as a lock
        return args


def bound_to(function: object) -> tuple[Any, ...]:
    """A partial is the way to give a step keyword arguments, so its arguments count too."""
    return (function.args, function.keywords) if type(function) is partial else ()


def copy_bound(function: Any) -> Any:
    if type(function) is not partial:
        return function
    bound: tuple[Any, ...] = copy_of(bound_to(function))
    return partial(function.func, *bound[0], **bound[1])


def _copy(value: Any) -> Any:
    if type(value) in _LITERALS:
        return value
    if type(value) in (list, tuple):
        return type(value)(map(_copy, value))
    if type(value) is partial:
        return copy_bound(value)
    if type(value) is dict:
        return {key: _copy(item) for key, item in value.items()}
    others: list[object] = []
    _describe(value, others)
    if not others:
        return copy.deepcopy(value)
    if others[0] is not value:  # a collection, whose copy could have another digest than in 0.5.0
        return value
    with suppress(Exception):  # a cycle, for example, must not leave the other arguments uncopied
        leaves = {id(leaf): leaf for leaf in _leaves_of(value)}
        if all(map(_is_immutable, leaves.values())):
            return copy.deepcopy(value, memo=leaves)
    return value


def _leaves_of(value: object) -> Iterator[object]:
    """Also visits the attributes that are not fields, where a client may keep its connection."""
    if isinstance(value, list | tuple | dict | set | frozenset):
        for item in value.items() if isinstance(value, dict) else value:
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
