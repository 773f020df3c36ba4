"""Records what decoding generates, as by a default_factory, so that replays get it. Spec 9.1."""

import contextlib
import functools
import hashlib
import itertools
import re
from collections.abc import Iterator
from datetime import date, datetime, time
from typing import Any

from ._attempt import Attempt
from ._comparison import is_equal
from ._parts import SCALARS, Parts, is_record, locate, parts_of, private_of, rebuild
from ._round_trip import CHANGED
from ._shapes import ABSENT, Shape
from ._values import Message, decode, dumps, encode, plain, shape_for

_Place = tuple[str | int, ...]
"""The keys that lead to a part of a value."""

_HIDDEN = object()
"""Stands for an object that cannot be compared, and may hold a copy of a generated part."""

_MAX_RECORD_BYTES = 1000 << 10
_MIN_TIMESTAMP = 1e9
_ISO_DATE = re.compile(r"\d{4}-\d\d-\d\d")


def with_recorded_defaults(
    attempt: Attempt, path: str, value: Any, data: Any, annotation: Any, hint: Message | None = None
) -> Any:
    """Returns `value`, which `data` has decoded to, with the generated parts that it had first.

    `path` is that of the call that has the value, or empty for the input. It may fail the attempt.
    Validators may have derived one part from another, so it restores either all parts or none.
    """
    shape = shape_for(annotation)
    if not shape.has_factories and not shape.has_validators:
        return value
    pins, next_path = _recorded_for(attempt, path)
    news: dict[_Place, Any] = {}
    hidden: list[_Place] = []
    with contextlib.suppress(Exception):  # a validator or an __eq__ may raise anything
        again = decode(data, annotation, hint)
        if shape.has_factories or value != again:
            for place, part in _generated_in(value, again, plain(data), shape, (), set()):
                if part is _HIDDEN:
                    hidden.append(place)
                elif place not in pins:
                    news[place] = part
    if not pins and not news:
        return value
    unrecorded = hidden[0] if hidden else _record(attempt, next_path, news)
    if unrecorded is None:
        return _restore(value, pins)
    _report(attempt, path, unrecorded)
    return value


def _generated_in(
    first: Any, second: Any, data: Any, shape: Shape, place: _Place, seen: set[int]
) -> Iterator[tuple[_Place, Any]]:
    """Leaves out constants. They are common, each record costs a write, and one may be a secret."""
    if isinstance(first, Iterator) or id(first) in seen:
        return
    parts, others = _all_parts(first), _all_parts(second)
    if parts is None or others is None or parts.keys() != others.keys():
        # The clock need not have advanced between the two.
        if _differ(first, second) or (data is ABSENT and _is_time(first)):
            yield place, first
        elif _may_hide_a_difference(first, second):
            yield place, _HIDDEN
        return
    if is_record(first):  # a validator may have linked its parts back to it
        seen.add(id(first))
    for key, item in parts.items():
        if type(item) in SCALARS and item == others[key] and not _is_time(item):
            continue
        part, stored = locate(first, key, data, shape)
        yield from _generated_in(item, others[key], stored, part.shape, (*place, key), seen)


def _all_parts(value: Any) -> Parts | None:
    """Like `parts_of`, but with private attributes. A set has no places, and counts as one."""
    if isinstance(value, set | frozenset | Iterator):
        return None
    parts = parts_of(value)
    return {**(parts or {}), **private_of(value)} if is_record(value) else parts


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


def _is_time(value: object) -> bool:
    if isinstance(value, str):
        return _ISO_DATE.match(value) is not None
    is_timestamp = isinstance(value, int | float) and value >= _MIN_TIMESTAMP
    return is_timestamp or isinstance(value, date | time)


def _recorded_for(attempt: Attempt, path: str) -> tuple[dict[_Place, Any], str]:
    """Also returns the path for the next record, which is needed if a deploy has added defaults."""
    journal, pins = attempt.journal, dict[_Place, Any]()
    digest = hashlib.sha256(path.encode()).hexdigest()[:16]
    for number in itertools.count(1):
        record_path = f"holdfast.defaults/work.{digest} {number}"
        recorded = journal.calls.get(record_path, {}).get("value")
        recorded = recorded or attempt.root.defaults.get(record_path)
        if not recorded:
            break
        pins |= {tuple(place): data for place, data, *_ in recorded}
    return pins, record_path


def _record(attempt: Attempt, path: str, parts: dict[_Place, Any]) -> _Place | None:
    """Records all parts, or else returns the place of one that cannot be recorded."""
    if not parts:
        return None
    pins = []
    for place, part in parts.items():
        data = _json_of(part)
        if data is ABSENT:
            return place
        pins.append([list(place), data])
    if not attempt.traced or len(dumps(pins)) > _MAX_RECORD_BYTES:
        return next(iter(parts))
    if not attempt.halted and not attempt.transport.checking:
        attempt.root.defaults[path] = pins
        attempt.advancer.record(
            {"path": path, "result": pins}
        )  # no step starts before it is stored
    return None


def _json_of(part: Any) -> Any:
    """Returns ABSENT unless the JSON decodes to the same value."""
    with contextlib.suppress(Exception):  # pydantic may not support its class
        data = encode(part, type(part))
        if is_equal(part, _read_like(part, data)):
            return data
    return ABSENT


def _read_like(current: Any, data: Any) -> Any:
    value = decode(data, type(current))
    if isinstance(value, datetime) and value.tzinfo and current.tzinfo:
        return value.astimezone(current.tzinfo)  # JSON has only the offset
    return value


def _restore(value: Any, pins: dict[_Place, Any]) -> Any:
    if () in pins:
        with contextlib.suppress(Exception):  # a deploy may have given it another type
            return _read_like(value, pins[()])
    parts = _all_parts(value) if pins else None
    if parts is None:
        return value
    inner: dict[object, dict[_Place, Any]] = {}
    for place, data in pins.items():
        if place and place[0] in parts:
            inner.setdefault(place[0], {})[place[1:]] = data
    for key, its_pins in inner.items():
        parts[key] = _restore(parts[key], its_pins)
    private = getattr(value, "__pydantic_private__", None) or {}
    for name in private:
        private[name] = parts.pop(name)
    for name in list(getattr(value, "__dict__", ())):
        if isinstance(getattr(type(value), name, None), functools.cached_property):
            del vars(value)[name]  # a validator has computed it from the parts that are replaced
    return rebuild(value, parts)


def _report(attempt: Attempt, path: str, place: _Place) -> None:
    what = f"the value of {path!r}" if path else "the input"
    if place:
        what = f"the field {'.'.join(map(str, place))!r} of {what}"
    problem = "is different each time that it is decoded, and cannot be recorded"
    message = f"{what} {problem}: compute it in a step"
    if attempt.strict:
        attempt.fail("output_refused", message)
    else:
        attempt.warn(CHANGED, message)
