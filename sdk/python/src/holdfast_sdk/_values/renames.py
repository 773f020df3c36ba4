"""Finds a field that a deploy has renamed, which would silently get its default.

Its sign is an object that has an unknown field, and also lacks a declared one. Either alone is a
field that was removed or added. docs/guides/deploying-new-code.md has the rules.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from pydantic import RootModel

from .codec import plain
from .parts import Parts, is_record, locate, parts_of
from .shapes import ABSENT, Shape

_RECORDS = ("model", "dataclass")

COMPLETE = "complete"
"""The hint for a result that was written with just the fields of its type.

A dict may have had others from the start, and so may any result of 0.3.0, which stored no hints.
"""


class _Mismatch(NamedTuple):
    record: object
    unknown: list[str]
    absent: Parts
    """The declared fields that the JSON lacks, with their defaults."""


def is_loose(value: object, data: Any, shape: Shape) -> bool:
    """Reports whether `data`, which has decoded to `value`, has other fields than its type."""
    return any(_mismatches(value, data, shape))


def find_renamed(value: object, data: Any, shape: Shape, complete: bool) -> str:
    """Describes the first renamed field, if there is one.

    `complete` means that `data` had all fields when it was written, even the optional ones.
    """
    if not shape.has_defaults:  # then a value that lacks a field does not decode
        return ""
    for record, unknown, absent in _mismatches(value, plain(data), shape):
        expected = [name for name, default in absent.items() if complete or default is not None]
        if unknown and expected and (complete or not _ignores_extra(record)):
            found = f"has the field {unknown[0]!r}, which its type lacks"
            return f"{found}, and lacks the field {expected[0]!r}"
    return ""


def reject_renamed_input(value: object, data: Any, shape: Shape) -> None:
    if found := find_renamed(value, data, shape, complete=False):
        raise ValueError(
            f"it {found}. If the field was renamed, keep the old name as an alias."
            ' To accept such inputs, give the class ConfigDict(extra="ignore")'
        )


def _ignores_extra(record: object) -> bool:
    """Ignoring is also pydantic's default, so only an explicit setting counts."""
    config = getattr(record, "model_config", None) or getattr(record, "__pydantic_config__", None)
    return bool(config and config.get("extra") == "ignore")


def _mismatches(value: object, data: Any, shape: Shape) -> Iterator[_Mismatch]:
    if not isinstance(data, dict | list) or isinstance(value, set | frozenset | Iterator):
        return
    # The program's own code may know the old name.
    if shape.serializes or shape.converts_to(value) or shape.kinds.isdisjoint(_RECORDS):
        return
    known, absent = set(), {}
    for key, item in (parts_of(value) or {}).items():
        part, stored = locate(value, key, data, shape)
        known |= {key, part.alias}
        if stored is not ABSENT:
            yield from _mismatches(item, stored, part.shape)
        elif not part.excluded and key not in data:
            absent[key] = item
    if isinstance(data, dict) and _reads_only(value, known):
        unknown = [key for key, item in data.items() if key not in known and item is not None]
        if unknown or absent:
            yield _Mismatch(value, unknown, absent)


def _reads_only(value: object, names: set[Any]) -> bool:
    """Reports whether a value is a record whose fields have no other aliases than these."""
    if not is_record(value) or isinstance(value, RootModel):
        return False
    cls = type(value)
    fields = getattr(cls, "model_fields", None) or getattr(cls, "__pydantic_fields__", {})
    aliases = [field.validation_alias for field in fields.values() if field.validation_alias]
    return all(isinstance(alias, str) and alias in names for alias in aliases)
