"""What a type declares for each place in a value, according to pydantic's core schema."""

from __future__ import annotations

import contextlib
import functools
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from pydantic import TypeAdapter
from pydantic_core import SchemaValidator, to_json

from .._runtime.lazy import Lazy

Schema = Mapping[str, Any]

ABSENT: Final[Any] = object()
"""Stands for a part that the stored JSON or a value does not have."""

_ANY: Schema = {"type": "any"}
_VALIDATORS = ("function-before", "function-after", "function-wrap", "function-plain")
# These schemas add nothing to the one under this key, as far as JSON is concerned.
_TRANSPARENT = {
    "custom-error": "schema",
    "default": "schema",
    "definitions": "schema",
    "json-or-python": "json_schema",
    "lax-or-strict": "lax_schema",
}
_CONSTANT_FACTORIES = (None, list, dict, set, frozenset, tuple)
_RECORDS = ("model", "dataclass")
_SEQUENCES = ("list", "set", "frozenset", "deque", "generator")
_MAPPINGS = ("dict", "ordered-dict", "counter", "frozendict")


class _Slot(NamedTuple):
    """The declaration of a part of a value."""

    owner: type
    """The class of a record, `dict` for any mapping, or `list` for any sequence."""
    key: object
    """A name or an index, or None for all other parts."""
    schema: Schema
    alias: str | None = None
    excluded: bool = False


class Part(NamedTuple):
    shape: Shape
    alias: str | None
    excluded: bool


class Shape:
    """All that may be at one place. The items of `list[A] | list[B]` have the shape of `A | B`."""

    def __init__(self, schemas: Iterable[Schema], outer: Shape | None = None) -> None:
        self._definitions: dict[str, Schema] = outer._definitions if outer else {}
        # Sharing shapes keeps their number finite for a recursive type.
        self._known: dict[tuple[int, ...], Shape] = outer._known if outer else {}
        self._schemas = list(schemas)
        self._members: list[Schema] = []
        """The alternatives without their validators."""
        self._layers: list[Schema] = []
        """Each member, and then that member with more and more of its validators."""
        self._validators: dict[int, Callable[[bytes], Any]] = {}
        self._converted: list[Schema] = []
        """The members that have a validator of the program's."""
        self.serializes = False
        """A serializer of the program's gets the value."""
        self._has_default = False
        self._generates = False
        """It has a default_factory that may have another result each time."""
        self._derives = False
        """It has a default_factory that reads other fields."""
        self._choices = [choice for each in self._schemas for choice in self._unwrap(each)]

    def _unwrap(self, schema: Schema) -> list[Schema]:
        """Notes the members and layers of a schema, and returns its complete alternatives."""
        kind = schema["type"]
        self._definitions.update({each["ref"]: each for each in schema.get("definitions", ())})
        self.serializes |= _is_programs(schema.get("serialization", {}).get("function"))
        self._has_default |= kind == "default"
        self._generates |= schema.get("default_factory") not in _CONSTANT_FACTORIES
        self._derives |= schema.get("default_factory_takes_data", False)
        if kind == "definition-ref":
            return self._unwrap(self._definitions[schema["schema_ref"]])
        if kind in _TRANSPARENT:
            return self._unwrap(schema[_TRANSPARENT[kind]])
        if branches := _branches_of(schema):
            return [choice for branch in branches for choice in self._unwrap(branch)]
        choices, first = [schema], len(self._members)
        if inner := _inner_of(schema):
            inner_choices = self._unwrap(inner)
            choices = inner_choices if len(inner_choices) > 1 else choices
        else:
            self._members.append(schema)
        self._layers.append(schema)
        if _runs_program(schema):
            self._converted += self._members[first:]
        return choices

    def _rebuilds_container(self) -> bool:
        """Reports whether pydantic makes another class of a dict or list, such as a defaultdict."""
        wrappers = (each for each in self._layers if each["type"] in _VALIDATORS)
        is_container = any(member["type"] in ("dict", "list") for member in self._members)
        return is_container and not all(map(_runs_program, wrappers))

    def _with_inner(self) -> set[Shape]:
        found, pending = set(), [self]
        while pending:
            shape = pending.pop()
            if shape not in found:
                found.add(shape)
                pending += (part.shape for part in shape._parts.values())
        return found

    @Lazy
    def kinds(self) -> set[str]:
        """The types of the members here and inside, and whether there are unions or serializers."""
        kinds = set()
        for shape in self._with_inner():
            kinds |= {member["type"] for member in shape._members}
            if len(shape._members) > 1:
                kinds.add("union")
            if shape.serializes:
                kinds.add("serializer")
            if shape._rebuilds_container():
                kinds.add("container")
        return kinds

    @Lazy
    def has_defaults(self) -> bool:
        return any(shape._has_default for shape in self._with_inner())

    @Lazy
    def has_factories(self) -> bool:
        return any(shape._generates for shape in self._with_inner())

    @Lazy
    def has_validators(self) -> bool:
        return any(shape.converts or shape._derives for shape in self._with_inner())

    @Lazy
    def has_sets(self) -> bool:
        return not self.kinds.isdisjoint(("set", "frozenset"))

    @Lazy
    def has_inner_sets(self) -> bool:
        return any(part.shape.has_sets for part in self._parts.values())

    @Lazy
    def is_plain(self) -> bool:
        """Whether it has only the types of JSON, with one for each place."""
        return self.kinds <= {"any", "none", "bool", "int", "float", "str", "list", "tuple", "dict"}

    @Lazy
    def has_typed_dict(self) -> bool:
        return any(member["type"] == "typed-dict" for member in self._members)

    @property
    def converts(self) -> bool:
        """Whether a validator of the program's may get the value here."""
        return bool(self._converted)

    def converts_to(self, value: object) -> bool:
        """Like `converts`, but ignores the validators of classes that the value does not have."""
        classes = (each["cls"] if each["type"] in _RECORDS else object for each in self._converted)
        return self.converts and isinstance(value, tuple(classes))

    def declares(self, value: object) -> bool:
        """Reports whether the value is None, a model, a dataclass or an enum that may be here."""
        if value is None:
            return any(member["type"] == "none" for member in self._members)
        named = (each for each in self._members if each["type"] in (*_RECORDS, "enum"))
        return any(isinstance(value, member["cls"]) for member in named)

    def part(self, owner: type, key: object) -> Part:
        """Returns the declaration of a part. That of a mapping is a pair of a key and a value."""
        parts = self._parts
        if owner not in (list, dict) and (owner, key) not in parts and (owner, None) not in parts:
            parts = _parts_of_class(owner)  # a validator may return any class
        return parts.get((owner, key)) or parts.get((owner, None)) or _UNDECLARED

    @Lazy
    def _parts(self) -> dict[tuple[type, object], Part]:
        slots: dict[tuple[type, object], list[_Slot]] = defaultdict(list)
        for member in {id(each): each for each in self._members}.values():
            for slot in _slots_of(member):
                slots[slot.owner, slot.key].append(slot)
        parts = {}
        for (owner, key), named in slots.items():
            others = [] if key is None or owner not in (list, dict) else slots.get((owner, None))
            schemas = {id(slot.schema): slot.schema for slot in [*named, *(others or [])]}
            identity = tuple(schemas)
            if identity not in self._known:
                self._known[identity] = Shape(schemas.values(), self)
            parts[owner, key] = Part(self._known[identity], named[0].alias, named[0].excluded)
        return parts

    def read_choices(self, data: Any) -> Iterator[Any]:
        """Yields what each alternative makes of the JSON, if it accepts it."""
        return self._read(self._choices, data)

    def read_layers(self, data: Any, bare: bool = False) -> Iterator[Any]:
        """Like `read_choices`, but first tries each alternative without its validators.

        If `bare` is set, it tries none of the program's validators.
        """
        layers = [layer for layer in self._layers if not (bare and _runs_program(layer))]
        return self._read(layers, data)

    def read_members(self, data: Any) -> list[Any]:
        """Returns the members of a set in their stored order, or none if that is unknown."""
        members: list[Any] = next(self._read(self._sets_as_lists, data), [])
        return members

    @Lazy
    def _sets_as_lists(self) -> list[Schema]:
        sets = [member for member in self._members if member["type"] in ("set", "frozenset")]
        return [{"type": "list", "items_schema": each.get("items_schema", _ANY)} for each in sets]

    def _read(self, schemas: list[Schema], data: Any) -> Iterator[Any]:
        if data is ABSENT:
            return
        text = to_json(data)
        for schema in schemas:
            with contextlib.suppress(Exception):  # a validator may raise anything
                yield self._validator_for(schema)(text)

    def _validator_for(self, schema: Schema) -> Callable[[bytes], Any]:
        if id(schema) not in self._validators:
            if schema["type"] == "model":  # only its own has those that set private attributes
                validator = schema["cls"].__pydantic_validator__
            else:
                whole: Any = {
                    "type": "definitions",
                    "schema": {key: value for key, value in schema.items() if key != "ref"},
                    "definitions": list(self._definitions.values()),
                }
                validator = SchemaValidator(whole)
            self._validators[id(schema)] = validator.validate_json
        return self._validators[id(schema)]


@functools.lru_cache(maxsize=1024)
def _parts_of_class(cls: type) -> dict[tuple[type, object], Part]:
    try:
        return Shape([TypeAdapter(cls).core_schema])._parts
    except Exception:  # pydantic does not support it
        return {}


def _branches_of(schema: Schema) -> list[Schema]:
    match schema["type"]:
        case "nullable":
            return [{"type": "none"}, schema["schema"]]
        case "union":  # a choice may have a label
            return [each[0] if isinstance(each, tuple) else each for each in schema["choices"]]
        case "tagged-union":
            return [each for each in schema["choices"].values() if isinstance(each, Mapping)]
    return []


def _inner_of(schema: Schema) -> Schema | None:
    """Returns the schema that a validator surrounds or replaces."""
    inner: Schema | None = None
    if schema["type"] == "chain":
        inner = schema["steps"][0]
    elif schema["type"] in (*_VALIDATORS, "json"):
        inner = schema.get("schema") or schema.get("serialization", {}).get("schema") or _ANY
    return inner


def _runs_program(schema: Schema) -> bool:
    """Reports whether validation calls a function other than pydantic's own."""
    if schema["type"] in _RECORDS:
        hooks = schema.get("post_init") or schema.get("custom_init")
        return bool(hooks) or _runs_program(schema["schema"])
    return schema["type"] in _VALIDATORS and _is_programs(schema["function"]["function"])


def _is_programs(function: object) -> bool:
    function = getattr(function, "func", function)  # of a partial
    package = (getattr(function, "__module__", None) or "").partition(".")[0]
    return function is not None and package not in ("pydantic", "collections")


def _slots_of(member: Schema) -> Iterator[_Slot]:
    kind = member["type"]
    if kind in _SEQUENCES:
        yield _Slot(list, None, member.get("items_schema", _ANY))
    elif kind in _MAPPINGS:
        pair = _pair(member.get("keys_schema", _ANY), member.get("values_schema", _ANY))
        yield _Slot(dict, None, pair)
    elif kind == "any":
        yield _Slot(list, None, _ANY)
        yield _Slot(dict, None, _ANY)
    elif kind == "tuple":
        variadic = member.get("variadic_item_index", len(member["items_schema"]))
        for index, item in enumerate(member["items_schema"]):
            yield _Slot(list, index if index < variadic else None, item)
    elif kind == "named-tuple":
        for index, field in enumerate(member["fields"]):
            yield _Slot(list, index, field["schema"])
    elif kind == "typed-dict":
        for slot in _fields_of(dict, member):
            yield slot._replace(schema=_pair({"type": "str"}, slot.schema))
    elif member.get("root_model"):
        yield _Slot(member["cls"], "root", member["schema"])
    elif kind in _RECORDS:
        yield from _fields_of(member["cls"], member["schema"])


def _fields_of(owner: type, schema: Schema) -> Iterator[_Slot]:
    while schema["type"] in _VALIDATORS and "schema" in schema:
        schema = schema["schema"]
    fields = schema.get("fields", {})
    if isinstance(fields, list):
        fields = {field["name"]: field for field in fields}
    for name, field in fields.items():
        alias, excluded = field.get("serialization_alias"), field.get("serialization_exclude")
        yield _Slot(owner, name, field["schema"], alias, bool(excluded))
    if "extras_schema" in schema:
        yield _Slot(owner, None, schema["extras_schema"])


def _pair(key: Schema, value: Schema) -> Schema:
    return {"type": "tuple", "items_schema": [key, value]}


_UNDECLARED = Part(Shape([_ANY]), None, False)
