"""Records what decoding generates, as by a default_factory, so that replays get it. Spec 9.1.

What to restore is partly a guess. Only the recorded digests decide whether a value is right.
"""

import contextlib
import functools
import itertools
import json
import re
from collections import Counter
from collections.abc import Hashable
from datetime import date, datetime, time
from time import time as unix_time
from typing import Any, Protocol

from .. import codes
from .._values.codec import Message, decode, dumps, encode, plain, shape_for
from .._values.comparison import is_equal
from .._values.leaves import Leaf, Place, all_parts, compare, digests_of, group_by_field, hash_of
from .._values.parts import SCALARS, rebuild
from .._values.shapes import ABSENT
from .journal import Journal

_Digests = dict[str, list[str]]

_MAX_RECORD_BYTES = 1000 << 10
_MAX_GUESSED = 1000
_MIN_TIMESTAMP = 1e9
_DAY_SECONDS = 86_400
_ISO_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_UNIX_SECONDS = re.compile(r"\d{10}")

_HAS_CHANGED = "has changed since the job first read it: undo a change of its type, or"
_VARIES = "is different each time that it is decoded, and cannot be recorded"


class Reader(Protocol):
    """The attempt that decodes a value."""

    journal: Journal
    strict: bool

    @property
    def lenient(self) -> bool: ...
    @property
    def defaults(self) -> dict[str, Message]:
        """The records that may not be stored yet, by path."""

    def record_defaults(self, path: str, result: Message) -> None: ...
    def fail(self, code: str, message: str) -> None: ...
    def warn(self, code: str, message: str) -> None: ...


def with_recorded_defaults(
    attempt: Reader,
    path: str,
    value: Any,
    data: Any,
    annotation: Any,
    hint: Message | None = None,
    replayed: bool = False,
) -> Any:
    """Returns `value`, which `data` has decoded to, with the generated parts that it had first.

    `path` is that of the call that has the value, or empty for the input. It may fail the attempt.
    Validators may have derived one part from another, so it restores either all parts or none.
    A value that an earlier attempt has accepted is `replayed`, and only a strict job rejects it.
    """
    shape = shape_for(annotation)
    if not shape.has_factories and not shape.has_validators:
        return value
    pins, sums, next_path, enforced = _recorded_for(attempt, path)
    again, leaves = value, []
    with contextlib.suppress(Exception):  # a validator or an __eq__ may raise anything
        again = decode(data, annotation, hint)
    value = _restore(value, pins)
    with contextlib.suppress(Exception):
        leaves = list(compare(value, again, plain(data), shape, (), set()))
    fields = group_by_field(leaves)

    for name, group in fields.items():
        if name in sums and set(sums[name]).isdisjoint(digests_of(group)):
            field = group[0].field if group[0].field == group[-1].field else ""
            lenient = attempt.lenient or not (enforced or attempt.strict)
            _report(attempt, codes.STEP_CHANGED, path, field, _HAS_CHANGED, lenient)
            return again if shape.has_validators else value

    news = {name: group for name, group in fields.items() if name not in sums}
    unchecked = [leaf for group in news.values() for leaf in group]
    # A validator may have changed nothing this time, as when a shuffle leaves a list in its order.
    is_first = shape.has_validators and not sums
    guards = is_first and (attempt.strict or (not path and any(_is_list(e.given) for e in leaves)))
    if not guards and not any(leaf.derived or leaf.varies for leaf in unchecked):
        return value
    hidden = next((leaf for leaf in leaves if leaf.hides), None)
    unrecorded = next((leaf for leaf in leaves if leaf.varies), None)
    if hidden and unrecorded:
        problem = f"{_VARIES}, because {hidden.field!r} may hold a copy:"
    else:
        problem = f"{_VARIES}:"
        digests = {name: digests_of(group) for name, group in news.items()}
        guessed = [] if hidden else _guess_generated(unchecked)
        varying = [leaf for leaf in unchecked if leaf.varies]
        unrecorded = _record(attempt, next_path, digests, varying, guessed)
    if unrecorded is None:
        return value
    lenient = attempt.lenient or (replayed and not attempt.strict)
    _report(attempt, codes.OUTPUT_REFUSED, path, unrecorded.field, problem, lenient)
    return again


def _guess_generated(leaves: list[Leaf]) -> list[Leaf]:
    """Returns where two decodings may agree by chance, but no constants, which may be secrets."""
    generated = {leaf.field for leaf in leaves if leaf.varies}
    moved = {leaf.field for leaf in leaves if leaf.varies and leaf.given not in (ABSENT, None)}
    siblings, others, sizes = [], [], Counter[str]()
    for leaf in leaves:
        if leaf.varies or leaf.value is ABSENT:
            continue
        if leaf.field in moved or (leaf.derived and leaf.field in generated):
            if all_parts(leaf.value) is None:
                siblings.append(leaf)
        elif _is_time(leaf.value) if leaf.given is ABSENT else _may_follow_hashes(leaf):
            others.append(leaf)
            sizes[leaf.field] += len(leaf.value) if _is_list(leaf.value) else 1
    return siblings + [leaf for leaf in others if sizes[leaf.field] <= _MAX_GUESSED]


def _is_list(value: object) -> bool:
    return type(value) is list and len(value) > 1


def _may_follow_hashes(leaf: Leaf) -> bool:
    """A validator such as `list(set(items))` gives another order only in the next process."""
    if _holds_objects(leaf.value):
        has_parts = any(all_parts(item) for item in leaf.value)
        return leaf.shape.converts or (not has_parts and _json_of(leaf.value) != leaf.given)
    if not _is_list(leaf.value) or not all(type(item) is str for item in leaf.value):
        return False
    return leaf.shape.converts or leaf.value != leaf.given


def _holds_objects(value: Any) -> bool:
    """Reports whether it is a list that a set could hold, but not JSON, such as one of enums."""
    if not _is_list(value) or all(type(item) in SCALARS for item in value):
        return False
    return all(isinstance(item, Hashable) for item in value)


def _is_time(value: object) -> bool:
    if isinstance(value, str):
        seconds = _UNIX_SECONDS.search(value)
        is_recent = seconds is not None and abs(int(seconds[0]) - unix_time()) < _DAY_SECONDS
        return is_recent or _ISO_DATE.match(value) is not None
    is_timestamp = isinstance(value, int | float) and value >= _MIN_TIMESTAMP
    return is_timestamp or isinstance(value, date | time)


def _recorded_for(attempt: Reader, path: str) -> tuple[dict[Place, Any], _Digests, str, bool]:
    """Also returns the path for the next record, which is needed if a deploy has added defaults."""
    pins, sums, enforced = dict[Place, Any](), _Digests(), True
    for number in itertools.count(1):
        record_path = f"holdfast.defaults/work.{hash_of(path)} {number}"
        recorded = attempt.journal.calls.get(record_path, {}).get("value")
        recorded = recorded or attempt.defaults.get(record_path)
        if not recorded:
            break
        pins |= {tuple(place): data for place, data, *_ in recorded["parts"]}
        sums |= recorded.get("python", {})  # another language decodes the value differently
        enforced &= "enforced" in recorded  # 0.7.0 has let a job without a version proceed
    return pins, sums, record_path, enforced


def _record(
    attempt: Reader, path: str, digests: _Digests, varying: list[Leaf], guessed: list[Leaf]
) -> Leaf | None:
    """Records all that varies, or else returns a leaf that cannot be. It may omit the guesses."""
    pins = []
    for leaf in varying + guessed:
        data = _json_of(leaf.value)
        if data is not ABSENT:
            pins.append([list(leaf.place), data])
        elif leaf.varies:
            return leaf
    if len(dumps(pins)) > _MAX_RECORD_BYTES:
        del pins[len(varying) :]
    if len(dumps(pins)) > _MAX_RECORD_BYTES:
        return next(iter(varying), None)
    attempt.record_defaults(path, {"parts": pins, "python": digests, "enforced": True})
    return None


def _json_of(part: Any) -> Any:
    """Returns ABSENT unless the JSON decodes to the same value."""
    with contextlib.suppress(Exception):  # pydantic may not support its class
        data = encode(part, type(part))
        if is_equal(part, _read_like(part, data)):
            return data
    return ABSENT


def _read_like(current: Any, data: Any) -> Any:
    if _holds_objects(current):
        return _reorder(current, data)
    value = decode(data, type(current))
    if isinstance(value, datetime) and value.tzinfo and current.tzinfo:
        return value.astimezone(current.tzinfo)  # JSON has only the offset
    return value


def _reorder(items: list[Any], data: list[Any]) -> list[Any]:
    """Puts items in the order of their recorded JSON. It raises an error if they are others."""
    if len(data) != len(items):
        raise ValueError("the list has another length")
    current, recorded = plain(encode(items, list)), plain(data)
    keys = _keys_in(current) & _keys_in(recorded)  # a deploy may have added or removed fields
    pools: dict[str, list[Any]] = {}
    for item, its_data in zip(items, current, strict=True):
        pools.setdefault(_text_with(keys, its_data), []).append(item)
    return [pools[_text_with(keys, each)].pop(0) for each in recorded]


def _keys_in(data: Any) -> set[str]:
    if isinstance(data, dict):
        return set(data) | _keys_in(list(data.values()))
    return set().union(*map(_keys_in, data)) if isinstance(data, list) else set()


def _text_with(keys: set[str], data: Any) -> str:
    def narrow(fields: dict[str, Any]) -> dict[str, Any]:
        return {key: fields[key] for key in fields.keys() & keys}

    return json.dumps(json.loads(json.dumps(data), object_hook=narrow), sort_keys=True)


def _restore(value: Any, pins: dict[Place, Any]) -> Any:
    if () in pins:
        with contextlib.suppress(Exception):  # a deploy may have given it another type
            value = _read_like(value, pins[()])
    parts = all_parts(value) if pins else None
    if parts is None:
        return value
    inner: dict[object, dict[Place, Any]] = {}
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


def _report(attempt: Reader, code: str, path: str, field: str, problem: str, lenient: bool) -> None:
    what = f"the value of {path!r}" if path else "the input"
    if field:
        what = f"the field {field!r} of {what}"
    message = f"{what} {problem} compute it in a step"
    if lenient:
        attempt.warn(codes.VALUE_CHANGED, message)
    else:
        attempt.fail(code, message)
