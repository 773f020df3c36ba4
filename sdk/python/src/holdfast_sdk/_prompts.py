"""What a person sees of a question, and whether a replay asks the same. Spec 16.1."""

import contextlib
from collections import Counter
from collections.abc import Hashable, Mapping
from typing import Any, NamedTuple, get_args

from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue, JsonSchemaWarningKind

from ._job_rules import check_depth, check_text
from ._parts import parts_of
from ._values import Large, Message, adapter_for, dumps, encode

_MAX_TITLE_BYTES = 1 << 10
_MAX_PAYLOAD_BYTES = 256 << 10
_MAX_SCHEMA_BYTES = 64 << 10
# JSON can have 128 levels, and the journal entry needs two.
_MAX_DEPTH = 126


class Prompt(NamedTuple):
    """The options of `ask`. It is false if the handler has given none."""

    title: str = ""
    payload: object = None
    schema: Mapping[str, Any] | None = None
    validate: bool = False

    def __bool__(self) -> bool:
        return bool(self.title or self.validate) or not (self.payload is self.schema is None)


def encode_payload(payload: object) -> Any:
    """Raises ValueError rather than cut it, because a person must see all that they approve."""
    return None if payload is None else _encode("its payload", payload, _MAX_PAYLOAD_BYTES)


def prompt_message(prompt: Prompt, payload: Any, answer_type: Any) -> Message:
    """Returns the JobPrompt, given the encoded payload. Raises TypeError or ValueError."""
    message: Message = {}
    if prompt.title:
        check_text("its title", prompt.title, _MAX_TITLE_BYTES)
        message["title"] = prompt.title
    if payload is not None:
        message["payload"] = payload
    if prompt.validate:
        message["validated"] = True
    if prompt.schema is not None:
        if not isinstance(prompt.schema, Mapping):
            raise TypeError(f"its schema must be a JSON Schema in a dict, not {prompt.schema!r}")
        message["schema"] = _encode("its schema", dict(prompt.schema), _MAX_SCHEMA_BYTES)
    elif prompt.validate:
        message["schema"] = _schema_of(answer_type)
    else:
        with contextlib.suppress(ValueError):  # it would only draw a form
            message["schema"] = _schema_of(answer_type)
    return message


def _encode(what: str, value: object, limit: int) -> Any:
    try:
        data = encode(value, large=True)
    except Exception as error:
        raise ValueError(f"{what} cannot be stored: {error}") from error
    text = data.text if isinstance(data, Large) else dumps(data)
    if len(text) > limit:
        raise ValueError(f"{what} has {len(text)} bytes of JSON, and can have {limit}")
    check_depth(text, _MAX_DEPTH)
    return data


class _Generator(GenerateJsonSchema):
    ignored_warning_kinds = set(get_args(JsonSchemaWarningKind))  # noqa: RUF012 - as in the base

    def decimal_schema(self, schema: Any) -> JsonSchemaValue:
        """Some versions of pydantic add a pattern with a lookahead, which a node cannot compile."""
        derived = super().decimal_schema(schema)
        for choice in derived.get("anyOf", ()):
            choice.pop("pattern", None)
        return derived


def _schema_of(annotation: Any) -> Any:
    try:
        schema = adapter_for(annotation).json_schema(schema_generator=_Generator)
    except Exception as error:
        raise ValueError(f"the answer's type has no JSON Schema, so pass one: {error}") from error
    return _encode("the schema of the answer's type", schema, _MAX_SCHEMA_BYTES)


def is_same_payload(value: object, data: Any, recorded: Any) -> bool:
    """Compares `data`, the encoding of a value, with what was recorded.

    A set is encoded in another order in each process, so the order of its array does not count.
    """
    if _key(data, ordered=True) == _key(recorded, ordered=True):
        return True
    if _key(data, ordered=False) != _key(recorded, ordered=False):
        return False
    if isinstance(value, set | frozenset):
        members = [Counter(_key(item, ordered=True) for item in each) for each in (data, recorded)]
        return members[0] == members[1] or any(map(_has_set, value))
    parts = _parts(value)
    keys = set(data if isinstance(data, dict) else range(len(data)))
    if keys != parts.keys():  # an alias or a serializer hides where its sets are
        return _has_set(value)
    return all(is_same_payload(parts[key], data[key], recorded[key]) for key in keys)


def _key(data: Any, ordered: bool) -> Hashable:
    """Returns a form of JSON data in which true is not equal to 1."""
    if isinstance(data, dict):
        return dict, frozenset((name, _key(item, ordered)) for name, item in data.items())
    if isinstance(data, list):
        items = [_key(item, ordered) for item in data]
        return list, tuple(items) if ordered else frozenset(Counter(items).items())
    return isinstance(data, bool), data


def _parts(value: object) -> dict[Any, object]:
    parts = parts_of(value) or {}
    return {key: pair[1] for key, pair in parts.items()} if isinstance(value, dict) else parts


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
