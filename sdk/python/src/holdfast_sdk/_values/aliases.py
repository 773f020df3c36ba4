"""Finds fields that pydantic writes under one name and reads under another.

Such a field would silently come back from the journal with its default value.
"""

from collections.abc import Mapping
from typing import Any

# The keys of a core schema that hold the user's values instead of further schemas.
_VALUES = ("default", "metadata", "expected", "members", "config")


def check_aliases(schema: object, by_name: bool = False) -> None:
    """Raises ValueError if a core schema has such a field."""
    if isinstance(schema, list | tuple):
        for part in schema:
            check_aliases(part, by_name)
    if not isinstance(schema, Mapping):
        return
    parts = [part for key, part in schema.items() if key not in (*_VALUES, "fields")]
    if schema.get("type") in ("model", "dataclass", "typed-dict"):
        config = schema.get("config", {})
        by_name = bool(config.get("populate_by_name") or config.get("validate_by_name"))
    for name, field in _fields_of(schema).items():
        if not field.get("serialization_exclude"):
            _check_field(name, field, by_name)
            parts.append(field["schema"])
    check_aliases(parts, by_name)


def _fields_of(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    if schema.get("type") in ("model-fields", "typed-dict"):
        return dict(schema["fields"])
    if schema.get("type") == "dataclass-args":
        return {field["name"]: field for field in schema["fields"]}
    return {}


def _check_field(name: str, field: Mapping[str, Any], by_name: bool) -> None:
    written, read = field.get("serialization_alias", name), field.get("validation_alias", name)
    # A validation alias is a name, a path, or a list of paths.
    if read in (written, [written]) or [written] in list(read) or (by_name and written == name):
        return
    message = f"the field {name!r} is written as {written!r}, but read as {read!r}"
    raise ValueError(f"{message}: use Field(alias=...) to set both")
