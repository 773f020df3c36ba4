"""Checks, where a value is written, that its readers will get the same value back."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any, NamedTuple

from .. import codes
from .._runtime.io import log
from .codec import MAX_VALUE_BYTES, Large, Message, Warn, decode, dumps, encode, plain, shape_for
from .comparison import Comparison, Place
from .hints import Source, pack
from .parts import SCALARS, is_record, objects_in
from .renames import COMPLETE, is_loose

# A journal entry has 256 KiB for hints. The rest is left for other keys and fields.
_MAX_HINT_BYTES = 250 << 10
_ENTRY_OVERHEAD_BYTES = 4 << 10


class Verdict(NamedTuple):
    problem: str = ""
    """How a reader's value differs, and what to do about it."""
    wrong: bool = False
    """The reader gets another value."""
    ambiguous: bool = False
    """It is wrong because its JSON is also that of another value, whoever reads it."""
    lossy: bool = False
    """The reader gets less of the value, which a program may intend."""
    hints: Message | None = None
    """What to store beside the value."""

    def enforce(self, what: str, warn: Warn, lenient: bool = False) -> None:
        """Raises ValueError if data would be lost, and warns of any other difference."""
        if self.ambiguous or ((self.wrong or self.lossy) and not lenient):
            raise ValueError(f"{what} changes: {self.problem}")
        if self.problem:
            warn(codes.VALUE_CHANGED, f"{what} changes: {self.problem}")


_SAME = Verdict()


def check(
    value: object, data: Any, annotation: Any, hinted: bool = False, versioned: bool = True
) -> Verdict:
    """Compares a value with what `data`, its encoding, decodes to.

    If `hinted` is set, the verdict has hints instead of the problems that those repair.
    The order of a set is a required hint only if the job is `versioned`.
    """
    if type(value) in SCALARS and (annotation is Any or annotation is type(value)):
        return _SAME
    found, shape = Comparison(), shape_for(annotation)
    if shape.is_plain:  # which spares it the decoding
        found.check_keys(objects_in(value))
        return Verdict(found.wrong[0], wrong=True, ambiguous=True) if found.wrong else _SAME
    try:
        decoded = _decode(data, annotation)
    except Exception:
        return _SAME  # its reader reports that, and a deploy can then correct the type
    try:
        stored = plain(data)
        hint = found.compare(value, decoded, Place(Source(stored, shape)))
    except Exception as error:
        return Verdict(f"it cannot be compared with its JSON: {error!r}")
    if found.sets:
        hint["sets"] = True
        found.required |= versioned
    # If the JSON has other values, as from a serializer that sorts, hints may hit the wrong ones.
    hints = _hints_for(hint, found, data) if hint and hinted and not found.altered else None
    if hints:
        found.flipped = found.recast = found.revalidated = found.zones = []
    changed = found.altered or found.revalidated
    if problems := found.wrong or found.flipped:
        return Verdict(problems[0], wrong=True, ambiguous=True)
    if changed and _keeps_changing(decoded, data, annotation):
        return Verdict(changed[0], wrong=True)
    losses = changed or found.lost or found.recast
    if hint and hinted and not hints and not losses:
        return Verdict("there is no room for its hints, such as unset fields: split the step")
    if hinted and shape.has_defaults and not is_loose(decoded, stored, shape):
        hints = {**hints, COMPLETE: True} if hints else _fitting({COMPLETE: True}, data)
    if losses:
        return Verdict(losses[0], lossy=True, hints=hints)
    problems = found.doubtful or found.zones
    return Verdict(problems[0] if problems else "", hints=hints)


def _decode(data: Any, annotation: Any) -> Any:
    return decode(data, annotation, {"sets": True} if shape_for(annotation).has_sets else None)


def _hints_for(hint: Message, found: Comparison, data: Any) -> Message | None:
    """Returns None if they do not fit into the journal entry."""
    hints: Message = {"python": pack(hint)}
    if found.required:
        hints["required"] = True  # which keeps the job from workers that would ignore them
    return _fitting(hints, data)


def _fitting(hints: Message, data: Any) -> Message | None:
    room = _MAX_HINT_BYTES
    # Optional hints must not be the reason to need a value store.
    if "required" not in hints and not isinstance(data, Large):
        room = min(room, MAX_VALUE_BYTES - _ENTRY_OVERHEAD_BYTES - len(dumps(data)))
    return hints if len(dumps(hints)) <= room else None


def _keeps_changing(decoded: object, data: Any, annotation: Any) -> bool:
    """Reports whether a conversion is applied twice.

    One that rounds, masks or normalizes changes nothing in a second round trip. One that sets a
    timestamp has another result even for the same JSON.
    """
    second = Comparison()
    with contextlib.suppress(Exception):
        twice = (decoded, _decode(data, annotation))
        again, repeated = (plain(encode(each, annotation, large=True)) for each in twice)
        if again == repeated:
            source = Source(again, shape_for(annotation))
            second.compare(decoded, _decode(again, annotation), Place(source))
    return bool(second.altered or second.revalidated)


class Conversion(NamedTuple):
    """A part of some JSON that a validator has changed, and would change again."""

    field: str
    """The keys that lead to it. It is the same for all items of a list."""
    input: Any
    output: Any

    def __str__(self) -> str:
        subject = f"its field {self.field!r}" if self.field else "it"
        return f"{subject} would be converted twice: move that from the validator into the handler"


def conversions_in(data: Any, annotation: Any) -> list[Conversion]:
    """Unlike `check`, it also finds those of plain data, which may be a validator's result too."""

    def recoded(source: Any) -> Any:
        return plain(encode(_decode(source, annotation), annotation, large=True))

    if shape_for(annotation).has_validators:
        with contextlib.suppress(Exception):  # if the type rejects its result, a reader says so
            once = recoded(data)
            leaves = _leaves_of(plain(data), once, recoded(data), recoded(once))
            return [
                Conversion(field, input, output)
                for field, (input, output, repeated, twice) in leaves
                if input != output == repeated != twice
            ]
    return []


def passed_on(conversions: list[Conversion], data: Any) -> Conversion | None:
    """Returns a conversion whose output a new input has in the same field."""
    outputs = {(each.field, dumps(each.output)): each for each in conversions}
    for each in conversions:
        outputs.pop((each.field, dumps(each.input)), None)
    leaves = _leaves_of(plain(data)) if outputs else ()
    found = (outputs.get((field, dumps(leaf))) for field, (leaf,) in leaves)
    return next(filter(None, found), None)


def _leaves_of(*versions: Any, field: str = "") -> Iterator[tuple[str, tuple[Any, ...]]]:
    """Yields the places without parts that all versions of some JSON have."""
    if all(isinstance(each, dict) for each in versions):
        for key in versions[0]:
            if all(key in each for each in versions):
                inner = f"{field}.{key}" if field else key
                yield from _leaves_of(*(each[key] for each in versions), field=inner)
    elif all(isinstance(each, list) for each in versions):
        for items in zip(*versions, strict=False):
            yield from _leaves_of(*items, field=field)
    else:
        yield field, versions


def check_foreign(value: object, data: Any, annotation: Any = Any) -> Verdict:
    """Checks a value whose reader is unknown, and may be in another language.

    Without a type, it assumes that the reader declares the classes which the value has.
    """
    found = check(value, data, annotation)
    if found.problem or annotation is not Any:
        return found
    for record in filter(is_record, objects_in(value)):
        with contextlib.suppress(Exception):  # pydantic can write more classes than it can read
            verdict = check(record, encode(record, type(record), large=True), type(record))
            if verdict.wrong or verdict.lossy:
                return verdict
            found = found if found.problem else verdict
    return found


@functools.lru_cache(maxsize=1024)
def log_once(code: str, message: str) -> None:
    """Logs the warning of a client, which has no job to show it on."""
    log.warning("%s: %s", code, message)
