"""What a person sees of a question, and whether a replay asks the same. Spec 16.1."""

import contextlib
import re
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, get_args

from pydantic.json_schema import GenerateJsonSchema, JsonSchemaWarningKind

from .._errors import text_of
from .._values.codec import Large, Message, adapter_for, dumps, encode
from .._values.parts import DICTS, has_colliding_keys, objects_in, parts_of
from .validation import check_depth, check_text

MAX_TITLE_BYTES = 1 << 10
_MAX_PAYLOAD_BYTES = 256 << 10
_MAX_SCHEMA_BYTES = 64 << 10
_MAX_APPROVERS = 32
_FULL_NAME = re.compile(r"(token|certificate|session|(oidc|group)/[^/]+)/.+")
# JSON can have 128 levels, and the journal entry needs two.
_MAX_DEPTH = 126
# The keywords of JSON Schema that hold a schema or a list of them, and those that name schemas.
_SUBSCHEMAS = {"items", "prefixItems", "additionalProperties", "propertyNames", "contentSchema"}
_SUBSCHEMAS |= {"allOf", "anyOf", "oneOf"}
_NAMED_SUBSCHEMAS = {"properties", "$defs"}
# It stands for a part of a payload in which any array may be a set.
_ANY_SETS: frozenset[object] = frozenset({frozenset()})


class Prompt(NamedTuple):
    """The options of `ask`."""

    title: str = ""
    payload: object = None
    schema: Mapping[str, Any] | None = None
    validate: bool = False
    approvers: Sequence[str] | None = None


def valid_approvers(names: object, option: str = "approvers") -> list[str] | None:
    """Returns a copy, or raises TypeError or ValueError. Only None lets any caller answer."""
    if names is None:
        return None
    if isinstance(names, str) or not isinstance(names, Sequence):
        raise TypeError(f'{option} must be a list such as ["token/finance"], not {names!r}')
    if not 1 <= len(names) <= _MAX_APPROVERS:
        raise ValueError(f"{option} has {len(names)} names, and needs 1 to {_MAX_APPROVERS}")
    for name in names:
        if not isinstance(name, str) or not _FULL_NAME.fullmatch(name):
            advice = "use a full name, such as oidc/ALIAS/NAME, group/ALIAS/GROUP or token/NAME"
            raise ValueError(f"{option} has {name!r}: {advice}")
    return list(names)


def encode_payload(payload: object, stored: bool = False) -> Any:
    """Raises ValueError rather than cut it, because a person must see all that they approve."""
    if not stored and any(map(has_colliding_keys, objects_in(payload))):
        raise ValueError('its payload has two keys that are the same in JSON, like 1 and "1"')
    return None if payload is None else _encode("its payload", payload, _MAX_PAYLOAD_BYTES, stored)


def prompt_message(prompt: Prompt, payload: Any, answer_type: Any) -> Message:
    """Returns the JobPrompt, given the encoded payload. Raises TypeError or ValueError."""
    message = schema_message(prompt, answer_type)
    if prompt.title:
        message["title"] = text_of(prompt.title).encode(errors="replace").decode()
        check_text("its title", message["title"], MAX_TITLE_BYTES)
    if payload is not None:
        message["payload"] = payload
    return message


def schema_message(prompt: Prompt, answer_type: Any) -> Message:
    """Returns the part of the JobPrompt that a later round replaces."""
    message: Message = {}
    if approvers := valid_approvers(prompt.approvers):
        message["approvers"] = approvers
    if prompt.validate:
        message["validated"] = True
    if prompt.schema is not None:
        if not isinstance(prompt.schema, Mapping):
            raise TypeError(f"its schema must be a JSON Schema in a dict, not {prompt.schema!r}")
        message["schema"] = _encode("its schema", dict(prompt.schema), _MAX_SCHEMA_BYTES)
    elif prompt.validate:
        message["schema"] = _schema_of(answer_type, validated=True)
    else:
        with contextlib.suppress(ValueError):  # it would only draw a form
            message["schema"] = _schema_of(answer_type, validated=False)
    return message


def _encode(what: str, value: object, limit: int, stored: bool = False) -> Any:
    try:
        data = encode(value, large=True, stored=stored)
    except Exception as error:
        raise ValueError(f"{what} cannot be stored: {error}") from error
    text = data.text if isinstance(data, Large) else dumps(data)
    if len(text) > limit:
        raise ValueError(f"{what} has {len(text)} bytes of JSON, and can have {limit}")
    check_depth(text, _MAX_DEPTH)
    return data


class _Generator(GenerateJsonSchema):
    ignored_warning_kinds = set(get_args(JsonSchemaWarningKind))  # noqa: RUF012 - as in the base


def _schema_of(annotation: Any, validated: bool) -> Any:
    try:
        schema = adapter_for(annotation).json_schema(schema_generator=_Generator)
    except Exception as error:
        raise ValueError(f"the answer's type has no JSON Schema, so pass one: {error}") from error
    return _encode("the schema of the answer's type", _relax(schema, validated), _MAX_SCHEMA_BYTES)


def _relax(schema: Any, validated: bool) -> Any:
    """Drops what cannot be stored, like an infinite default, and the patterns for a node.

    A node reads a pattern as RE2, and would reject answers that the type accepts.
    """
    if isinstance(schema, list):
        return [_relax(each, validated) for each in schema]
    if not isinstance(schema, dict):
        return schema
    relaxed = {}
    for keyword, value in schema.items():
        if keyword in _SUBSCHEMAS:
            relaxed[keyword] = _relax(value, validated)
        elif keyword in _NAMED_SUBSCHEMAS:
            relaxed[keyword] = {name: _relax(each, validated) for name, each in value.items()}
        else:
            with contextlib.suppress(ValueError):
                encode(value, large=True)
                relaxed[keyword] = value
    if validated:
        relaxed.pop("pattern", None)
        if relaxed.pop("patternProperties", None):
            relaxed.pop("additionalProperties", None)
        if "oneOf" in relaxed and "discriminator" not in relaxed:  # its choices may now overlap
            relaxed["anyOf"] = relaxed.pop("oneOf")
    return relaxed


def difference(path: str, value: object, data: Any, recorded: Any) -> str:
    """Returns the path at which `data`, the encoding of a value, first differs, or "".

    A field that only one side has does not count if it is empty, so that a deploy can add an
    optional field. Nor does the order of a set, which is another in each process.
    """
    parts = _parts(value)
    if isinstance(data, dict) and isinstance(recorded, dict):
        steps = {name: f"{path}.{name}" for name in sorted(data.keys() | recorded.keys())}
    elif isinstance(data, list) and isinstance(recorded, list) and len(data) == len(recorded):
        if not isinstance(value, list | tuple | deque) and _has_set(value):
            nested = not isinstance(value, set | frozenset) or any(map(_has_set, value))
            data = sorted(data, key=lambda item: _sort_key(item, nested))
            recorded = sorted(recorded, key=lambda item: _sort_key(item, nested))
            value, parts = _ANY_SETS if nested else None, {}
        data, recorded = dict(enumerate(data)), dict(enumerate(recorded))
        steps = {index: f"{path}[{index}]" for index in data}
    else:
        same = data == recorded and isinstance(data, bool) == isinstance(recorded, bool)
        return "" if same else path
    # An alias or a serializer hides which part a field comes from.
    hidden = _ANY_SETS if data.keys() - parts.keys() and _has_set(value) else None
    for key, inner in steps.items():
        if key not in data or key not in recorded:
            if not _is_empty(data.get(key, recorded.get(key))):
                return inner
        elif found := difference(inner, parts.get(key, hidden), data[key], recorded[key]):
            return found
    return ""


def _is_empty(data: Any) -> bool:
    return all(map(_is_empty, data.values())) if isinstance(data, dict) else not data


def _sort_key(data: Any, has_sets: bool) -> str:
    """Returns the same text for two members of a set that have no difference."""
    if isinstance(data, dict):
        names = sorted(name for name in data if not _is_empty(data[name]))
        return ",".join(f"{name}:({_sort_key(data[name], has_sets)})" for name in names)
    if isinstance(data, list):
        keys = [f"[{_sort_key(item, has_sets)}]" for item in data]
        return "".join(sorted(keys) if has_sets else keys)
    return repr(data)


def _parts(value: object) -> dict[Any, object]:
    parts = parts_of(value) or {}
    return {key: pair[1] for key, pair in parts.items()} if isinstance(value, DICTS) else parts


def _has_set(value: object) -> bool:
    pending = [value]
    seen = {}  # a field that is not encoded may be in a cycle
    while pending:
        each = pending.pop()
        if isinstance(each, set | frozenset):
            return True
        if id(each) not in seen:
            seen[id(each)] = each
            pending += _parts(each).values()
    return False
