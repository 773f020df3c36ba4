"""Converts between Python values and the JSON of the job API."""

import functools
import json
import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import GenericAlias
from typing import Any, get_args, get_origin

from pydantic import TypeAdapter

from .aliases import check_aliases
from .hints import Source, restore, unpack
from .parts import DICTS
from .shapes import Shape

Message = dict[str, Any]
"""A message of the job API."""

Duration = float | timedelta
"""A number is in seconds."""

Warn = Callable[[str, str], None]
"""Takes the code and the message of a warning."""

MAX_VALUE_BYTES = 1 << 20
_MAX_LARGE_BYTES = 64 << 20
_MAX_VERBATIM_LENGTH = MAX_VALUE_BYTES // 8
_COLLECTIONS = (*DICTS, list, tuple, set, frozenset, deque)


@dataclass(eq=False, repr=False)
class Large:
    """Takes the place of plain data for JSON over 1 MiB. A request gets its `reference`."""

    text: bytes
    sha256: str = ""
    upload_id: str = ""
    reference: Message | None = None


def field_for(name: str, data: Any) -> Message:
    """Returns the field of a request for an input or a result."""
    return {f"large_{name}" if isinstance(data, Large) else name: data}


def _reference_of(value: object) -> Message | None:
    if not isinstance(value, Large):
        raise TypeError(f"JSON cannot represent a {type(value).__name__}")
    return value.reference


_encoder = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_reference_of
)


def seconds(duration: Duration) -> float:
    if not isinstance(duration, int | float | timedelta):
        raise TypeError(f"a duration is a timedelta or a number of seconds, not {duration!r}")
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def milliseconds(duration: Duration) -> int:
    """Rounds up to at least 1, because the API reads 0 as "no limit" or "the default"."""
    return max(1, math.ceil(round(seconds(duration) * 1000, 3)))


def time_of(epoch_ms: int) -> datetime | None:
    return datetime.fromtimestamp(epoch_ms / 1000, UTC) if epoch_ms else None


def dumps(data: Any) -> bytes:
    # A lone surrogate has no UTF-8 form. Its backslash escape is also its JSON escape.
    return _encoder.encode(data).encode(errors="backslashreplace")


def _integer(digits: str) -> int | Decimal:
    """Python rejects thousands of digits. That must fail only their value, not the response."""
    try:
        return int(digits)
    except ValueError:
        return Decimal(digits)


# Pydantic's parser is faster, but rejects lone surrogates and deep nesting.
_decoder = json.JSONDecoder(parse_int=_integer)


def loads(text: bytes) -> Any:
    return _decoder.decode(text.decode())


def is_verbatim(value: object, annotation: Any) -> bool:
    """Reports whether a value is a small scalar that neither JSON nor its type can change."""
    if annotation is not Any and annotation is not type(value):
        return False
    if type(value) is str:
        return value.isascii() and len(value) <= _MAX_VERBATIM_LENGTH
    if type(value) is int:
        return value.bit_length() < 64
    return value is None or type(value) is bool


def encode(value: object, annotation: Any = Any, large: bool = False, stored: bool = False) -> Any:
    """Returns plain JSON data, or a Large if that is allowed. Raises ValueError if it cannot.

    A value that is already `stored` may have NaN and secrets, or its job could not replay.
    """
    if is_verbatim(value, annotation):
        return value
    adapter = writer_for(annotation)
    text = adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False)
    if len(text) > (limit := _MAX_LARGE_BYTES if large else MAX_VALUE_BYTES):
        size = f"{len(text)} bytes of JSON"
        raise ValueError(f"the value has {size}, over the limit of {limit >> 20} MiB")
    # This is what pydantic writes for a secret, and for NaN.
    masked = b'"**********"' in text
    if (masked or b"null" in text) and not stored:
        _reject_lost(adapter.dump_python(value, round_trip=True, warnings=False), masked)
    data = None
    if b"NaN" in text or b"Infinity" in text:
        data = json.loads(text, parse_constant=lambda name: _reject_lost(float(name), masked))
    elif len(text) <= MAX_VALUE_BYTES:
        data = json.loads(text.decode())  # an option would build a new decoder for each value
    return data if len(text) <= MAX_VALUE_BYTES else Large(text)


def _reject_lost(data: Any, masked: bool) -> None:
    if isinstance(data, float) and not math.isfinite(data):
        raise ValueError(f"JSON cannot represent {data}")
    if masked and hasattr(data, "get_secret_value"):
        raise ValueError("a secret would be stored as asterisks: store a reference to it instead")
    if isinstance(data, _COLLECTIONS) or hasattr(data, "__next__"):
        for item in data.values() if isinstance(data, DICTS) else data:
            _reject_lost(item, masked)


def plain(data: Any) -> Any:
    """Returns plain JSON data, also for a Large."""
    return loads(data.text) if isinstance(data, Large) else data


def decode(data: Any, annotation: Any, hint: Message | None = None) -> Any:
    """Validates plain JSON data or a Large as the type. Raises ValueError if it does not fit."""
    if not hint and is_verbatim(data, annotation):
        return data
    # A model has its own strictness. A bare bool would otherwise accept "yes", unlike in Go.
    strict = True if annotation in (bool, int, float, str) else None
    adapter = adapter_for(annotation)
    try:
        value = adapter.validate_json(
            data.text if isinstance(data, Large) else dumps(data), strict=strict
        )
        shape = _shape_of(adapter)
        if hint or shape.has_sets:
            hint = unpack(hint or {})
            try:
                return restore(value, Source(plain(data), shape, all_sets="sets" in hint), hint)
            except RecursionError:  # a validator has made a cycle
                if hint:
                    raise
        return value
    except (TypeError, RecursionError) as error:
        raise ValueError(str(error)) from error


def adapter_for(annotation: Any) -> TypeAdapter[Any]:
    """Raises an error if pydantic does not support the type."""
    try:
        hash(annotation)
    except TypeError:
        return TypeAdapter(annotation)
    # `A | B` equals `B | A` but decodes differently, whichever this process has used first.
    is_class = issubclass(type(annotation), type)  # a class is slow to say that it lacks a name
    spelling = repr(annotation) if not is_class and hasattr(annotation, "__args__") else ""
    return _cached_adapter(annotation, spelling)


@functools.lru_cache(maxsize=1024)
def _cached_adapter(annotation: Any, spelling: str) -> TypeAdapter[Any]:
    if Iterator in (annotation, get_origin(annotation)):
        # Pydantic does not know Iterator, but decodes an Iterable to one.
        annotation = GenericAlias(Iterable, get_args(annotation) or Any)
    return TypeAdapter(annotation)


def shape_for(annotation: Any) -> Shape:
    return _shape_of(adapter_for(annotation))


@functools.lru_cache(maxsize=1024)
def _shape_of(adapter: TypeAdapter[Any]) -> Shape:
    return Shape([adapter.core_schema])


def writer_for(annotation: Any) -> TypeAdapter[Any]:
    """Like `adapter_for`, but also rejects a type that would not read back what it writes."""
    return _checked(adapter_for(annotation))


@functools.lru_cache(maxsize=1024)
def _checked(adapter: TypeAdapter[Any]) -> TypeAdapter[Any]:
    check_aliases(adapter.core_schema)
    return adapter
