# Applications still have types in the older spellings, so the cases keep those.
# ruff: noqa: UP037, UP040, UP042, UP046

"""What the check of a value's round trip corrects, reports and leaves alone."""

import copy
import dataclasses
import functools
import itertools
import json
import pickle
import random
import threading
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeAliasType, TypeVar
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo, available_timezones

import pytest
from pydantic import (
    AfterValidator,
    Base64Bytes,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    HttpUrl,
    Json,
    JsonValue,
    PlainSerializer,
    PlainValidator,
    PrivateAttr,
    RootModel,
    SerializeAsAny,
    WrapValidator,
    computed_field,
    create_model,
    model_serializer,
    model_validator,
)
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

from holdfast_sdk._values import hints as _hints
from holdfast_sdk._values.codec import decode, encode, shape_for
from holdfast_sdk._values.iterators import drain
from holdfast_sdk._values.round_trip import check, check_foreign

T = TypeVar("T")
NOON = datetime(2030, 1, 1, 12, 0, 0, 5, tzinfo=UTC)


@dataclass(frozen=True)
class Approved:
    by: str


@dataclass(frozen=True)
class Rejected:
    by: str


Decision = Approved | Rejected
Tree = TypeAliasType("Tree", "list[Tree] | tuple[Tree, ...] | dict[str, Tree] | Decision")


class Color(str, Enum):
    RED = "red"


class Size(Enum):
    BIG = "big"


class Point(NamedTuple):
    x: int


class Offset(NamedTuple):
    x: int


class Review(TypedDict):
    decision: Decision


@dataclass
class Box(Generic[T]):
    content: T


def cents(euros):
    return euros * 100


class Price(BaseModel, frozen=True):
    cents: Annotated[int, AfterValidator(cents)]


class Scaled(BaseModel):
    size: int

    @model_validator(mode="after")
    def double(self):
        self.size *= 2
        return self


@dataclass
class Doubled:
    size: int

    def __post_init__(self):
        self.size *= 2


class Patch(BaseModel, extra="allow"):
    name: str | None = None
    tags: list[str] = []
    id: UUID = Field(default_factory=uuid4)


class Payment(BaseModel):
    total: int


class CardPayment(Payment):
    last4: str


class Order(BaseModel, alias_generator=to_camel):
    unit_price: Price
    last_decision: Decision | None = None


class Session(BaseModel):
    user: str
    token: str = Field("", exclude=True)
    _visits: int = PrivateAttr(0)
    _lock = PrivateAttr(default_factory=threading.Lock)

    @computed_field
    @property
    def greeting(self) -> str:
        return f"hello {self.user}"

    @functools.cached_property
    def initial(self):
        return self.user[0]


class Enveloped(Price):
    @model_serializer
    def wrap(self):
        return {"data": self.cents}

    @model_validator(mode="before")
    @classmethod
    def unwrap(cls, fields):
        return {"cents": fields["data"]} if "data" in fields else fields


class Signed(BaseModel):
    by: str
    key: str = Field(exclude=True)


class Labeled(Price, frozen=False):
    _label: str

    def model_post_init(self, _):
        self._label = f"{self.cents} cents"


@dataclass
class Reviewed:
    decision: Decision

    def __post_init__(self):
        self.approved = isinstance(self.decision, Approved)


class Page(BaseModel, Generic[T]):
    items: list[T]


class Node(BaseModel):
    children: list["Node"] = []
    tags: set[str] = set()
    decision: Decision | None = None
    parent: "Node | None" = Field(None, exclude=True, repr=False)

    def model_post_init(self, _):
        for child in self.children:
            child.parent = self


class Refund(Payment):
    decision: Decision
    tags: set[str] = set()
    notes: dict[str, Any] = {}


def as_refunds(items):
    return [Refund(**item) if isinstance(item, dict) else item for item in items]


Refunds = Annotated[list[SerializeAsAny[Payment]], BeforeValidator(as_refunds)]
CHECKED = AfterValidator(lambda value: value)


class Opaque:
    """It has no __eq__."""


@pytest.fixture(autouse=True)
def _random_hashes(monkeypatch):
    monkeypatch.setattr(_hints, "_FIXED_HASHES", False)  # whatever PYTHONHASHSEED is


def held(annotation, value, **config):
    """Returns a model with one field, and an instance of it."""
    model = create_model("Holder", __config__=ConfigDict(**config), field=(annotation, ...))
    return model, model(field=value)


def defaulted(annotation, default, **config):
    model = create_model("Holder", __config__=ConfigDict(**config), field=(annotation, default))
    return model, model()


def changed(value, **attributes):
    for name, attribute in attributes.items():
        setattr(value, name, attribute)
    return value


def cached(session):
    assert session.initial
    return session


def namesakes():
    old, new = (create_model("Event", __module__=name, id=(int, ...)) for name in ("v1", "v2"))
    return old | new, new(id=1)


def cases(**named):
    return pytest.mark.parametrize(("annotation", "value"), named.values(), ids=named.keys())


def is_refused(verdict):
    return verdict.wrong or verdict.lossy


def round_trip(annotation, value, hinted=True):
    data = encode(value, annotation, large=True)
    verdict = check(value, data, annotation, hinted)
    hints = json.loads(json.dumps(verdict.hints or {}))
    return decode(data, annotation, hints.get("python")), verdict


@cases(
    union=(Decision, Rejected("a")),
    union_in_list=(list[Decision], [Approved("a"), Rejected("b")]),
    union_of_lists=(list[Approved] | list[Rejected], [Rejected("a")]),
    union_in_tuple=(tuple[int, Decision], (1, Rejected("a"))),
    union_in_dict=(dict[int, Decision | None], {1: Rejected("a"), 2: None}),
    union_in_typed_dict=(Review, {"decision": Rejected("a")}),
    union_in_generic=(Box[Decision], Box(Rejected("a"))),
    union_in_deque=(deque[Decision], deque([Rejected("a")])),
    union_in_sequence=(Sequence[Decision], [Rejected("a")]),
    union_in_set=(set[Decision], {Rejected("a")}),
    union_in_root=(RootModel[Decision], RootModel[Decision](Rejected("a"))),
    union_under_alias=(Order, Order(unitPrice=Price(cents=0), lastDecision=Rejected("a"))),
    recursive_union=(Tree, [{"a": (Rejected("a"), [Approved("b")])}]),
    namesakes=namesakes(),
    named_tuples=(Point | Offset, Offset(1)),
    model_or_dict=(dict[str, int] | Payment, Payment(total=1)),
    datetime_or_str=(str | date, date(2030, 1, 1)),
    str_or_date=(date | str, "2030-01-01"),
    decimal_or_str=(str | Decimal, Decimal("1.10")),
    enum_or_str=(str | Size, Size.BIG),
    path_or_str=(str | Path, Path("a")),
    bytes_or_str=(str | bytes, b"a"),
    tuple_or_list=(list[int] | tuple[int, ...], (1,)),
    keys=(dict[str | int, int], {1: 1, "a": 2}),
    after_validator=(Price, Price(cents=5)),
    before_validator=held(Annotated[int, BeforeValidator(cents)], 5),
    wrap_validator=held(Annotated[int, WrapValidator(lambda v, inner: inner(v) * 100)], 5),
    plain_validator=held(Annotated[int, PlainValidator(cents)], 5),
    model_validator=(Scaled, Scaled(size=1)),
    post_init=(Doubled, Doubled(1)),
    validator_of_items=held(list[Annotated[int, AfterValidator(cents)]], [1, 2]),
    validator_that_appends=held(Annotated[list[int], AfterValidator(lambda v: [*v, 0])], [1]),
    validator_of_keys=held(
        Annotated[dict[str, int], AfterValidator(lambda v: {f"x{k}": v[k] for k in v})], {"a": 1}
    ),
    validator_of_each_key=held(dict[Annotated[int, AfterValidator(cents)], int], {1: 1, 100: 2}),
    union_in_checked_dict=(Annotated[dict[str, Decision], CHECKED], {"a": Rejected("a")}),
    validator_in_checked_dict=(Annotated[dict[str, Price], CHECKED], {"a": Price(cents=5)}),
    union_in_undeclared_class=held(Refunds, [Refund(total=1, decision=Rejected("a"))]),
    validator_in_union=(Approved | Price, Price(cents=5)),
    validator_beside_another=(Scaled | list[Price], [Price(cents=5)]),
    validator_in_set=(frozenset[Price], frozenset({Price(cents=5)})),
)
def test_hints_correct_what_is_wrong_without_them(annotation, value):
    decoded, verdict = round_trip(annotation, value)
    assert (repr(decoded), decoded, verdict.problem) == (repr(value), value, "")
    decoded, unhinted = round_trip(annotation, value, hinted=False)
    # Which member of a union wins depends on the version of pydantic.
    differs = (repr(decoded), decoded) != (repr(value), value)
    assert is_refused(unhinted) == differs
    assert differs == (verdict.hints or {}).get("required", False)


@cases(
    classes=(Decision, Rejected("a")),
    validator=(Price, Price(cents=5)),
    moved=held(
        Annotated[list[Price], AfterValidator(lambda v: v[::-1])], [{"cents": 1}, {"cents": 2}]
    ),
)
def test_another_class_or_amount_is_wrong_without_hints(annotation, value):
    assert round_trip(annotation, value, hinted=False)[1].wrong


@cases(
    str_enum=(str | Color, Color.RED),
    int=(float | int, 1),
    float=(int | float, 1.0),
    path=(str | Path, Path("a")),
    tuple=(list[int] | tuple[int, ...], (1,)),
    model=(dict | Payment, Payment(total=1)),
)
def test_another_form_of_a_value_is_corrected_but_never_wrong(annotation, value):
    assert type(round_trip(annotation, value)[0]) is type(value)
    assert not round_trip(annotation, value, hinted=False)[1].wrong


@pytest.mark.parametrize(
    ("level", "writer"), [("field", 0), ("field", 1), ("model", 0), ("model", 1)]
)
def test_a_validator_may_reorder_differently_in_each_process(writer, level):
    orders = [[0, 1, 2], [0, 2, 1], [2, 0, 1]]
    process = 0

    def reorder(items):
        return [items[index] for index in orders[process]]

    class Team(BaseModel):
        users: Annotated[list[str], AfterValidator(lambda v: reorder(v) if level == "field" else v)]

        if level == "model":

            def model_post_init(self, _):
                self.users = reorder(self.users)

    team, process = Team(users=["a", "b", "c"]), writer
    data = encode(team, Team)
    assert not check(team, data, Team).problem
    hint, process = check(team, data, Team, hinted=True).hints["python"], 2
    assert decode(data, Team, hint) == team


def test_a_validator_that_sets_a_timestamp_is_never_wrong():
    clock = itertools.count()
    annotation, value = held(Annotated[float, AfterValidator(lambda _: next(clock))], 0)
    decoded, verdict = round_trip(annotation, value)
    assert (decoded, verdict.problem) == (value, "")
    assert not round_trip(annotation, value, hinted=False)[1].wrong


def test_unset_fields_stay_unset_and_keep_their_values():
    patch = Patch(name=None, other=1)
    patch.tags.append("a")
    [decoded], verdict = round_trip(list[Patch], [patch])
    assert decoded.model_dump(exclude_unset=True) == {"name": None, "other": 1}
    assert decoded.model_dump() == patch.model_dump()
    assert "required" not in verdict.hints
    assert not round_trip(Patch, patch, hinted=False)[1].problem


@pytest.mark.skipif("Europe/Berlin" not in available_timezones(), reason="needs tzdata")
@pytest.mark.parametrize("fold", [0, 1])
def test_a_time_zone_is_restored(fold):
    value = datetime(2030, 10, 27, 2, 30, fold=fold, tzinfo=ZoneInfo("Europe/Berlin"))
    decoded, verdict = round_trip(*held(datetime, value))
    assert (repr(decoded.field), verdict.problem) == (repr(value), "")
    unhinted = round_trip(*held(datetime, value), hinted=False)[1]
    assert ("only the offset" in unhinted.problem, is_refused(unhinted)) == (True, False)
    skipped = value.replace(month=3, day=31)
    assert repr(round_trip(datetime, skipped)[0]) == repr(skipped)
    assert round_trip(time, value.timetz())[1].lossy
    assert not round_trip(datetime, NOON.astimezone(ZoneInfo("UTC")), hinted=False)[1].problem
    assert repr(round_trip(Annotated[datetime, CHECKED], value)[0]) == repr(value)
    in_utc = Annotated[datetime, AfterValidator(lambda at: at.astimezone(UTC))]
    assert decode(encode(value), in_utc, {"zone": "Europe/Berlin"}).tzinfo is UTC


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (Any, {1: (Price(cents=5), Size.BIG, b"a")}, {"1": [{"cents": 500}, "big", "a"]}),
        (dict[str, Any], {"at": date(2030, 1, 1)}, {"at": "2030-01-01"}),
        (Price, {"cents": 5, "unknown": 1}, Price(cents=5)),
        (Scaled, {"size": 1}, Scaled(size=1)),
        (Order, {"unitPrice": {"cents": 5}}, Order(unitPrice=Price(cents=5))),
        (Order, {"unitPrice": Price(cents=5)}, Order(unitPrice=Price(cents=5))),
        (Box[Price], {"content": Price(cents=5)}, Box(Price(cents=5))),
        (list[Price], (Price(cents=5),), [Price(cents=5)]),
        (Annotated[int, AfterValidator(cents)], 5, 500),
        (
            Annotated[list[Approved], AfterValidator(lambda found: found[::-1])],
            [Approved("a"), Approved("b")],
            [Approved("b"), Approved("a")],
        ),
        (Annotated[Payment, AfterValidator(lambda p: p.total)], Payment(total=1), 1),
        (Annotated[str | int, AfterValidator(lambda v: Path(v))], "a", Path("a")),
        (
            Annotated[list[Decision], AfterValidator(lambda found: found[::-1])],
            [Rejected("a"), Approved("b")],
            [Approved("b"), Rejected("a")],
        ),
        (
            Annotated[list[Approved], AfterValidator(lambda found: [Approved("?") for _ in found])],
            [Approved("a")],
            [Approved("?")],
        ),
        (
            dict[Annotated[str, AfterValidator(lambda key: key.lower())], Decision],
            {"K": Rejected("a")},
            {"k": Rejected("a")},
        ),
        (Annotated[Review, CHECKED], {"decision": Rejected("a")}, {"decision": Rejected("a")}),
        (
            Annotated[Review, AfterValidator(lambda _: {"decision": Approved("?")})],
            {"decision": Rejected("a")},
            {"decision": Approved("?")},
        ),
        (Annotated[set[int], AfterValidator(lambda found: found - {1})], {1, 2}, {2}),
        (Path | None, "a", Path("a")),
        (set[int], [1, 1], {1}),
        (float, 1, 1.0),
        (str, Color.RED, "red"),
        (dict[str, int], Counter("a"), {"a": 1}),
        (Decision, {"by": "a"}, Approved("a")),
    ],
)
def test_documented_conversions_are_silent(annotation, value, expected):
    decoded, verdict = round_trip(annotation, value)
    assert (decoded, verdict.problem) == (expected, "")


@cases(
    scalars=held(tuple[Decimal, bytes, timedelta, UUID], (Decimal("1.10"), b"a", 1.5, uuid4())),
    url=held(HttpUrl, "https://example.com"),
    time=held(datetime, NOON),
    timestamp=held(
        Annotated[datetime, PlainSerializer(lambda at: at.timestamp())],
        datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1))),
    ),
    mappings=held(
        tuple[defaultdict[str, int], OrderedDict[int, int], Mapping[UUID, int]],
        ({"a": 1}, {2: 1, 1: 2}, {uuid4(): 1}),
    ),
    default_factory=(Box[defaultdict[str, list[int]]], Box(defaultdict(list, a=[1]))),
    counter=held(Counter[str], Counter("a")),
    json=held(Json[list[int]], "[1]"),
    json_value=held(JsonValue, {"a": [1, 1.0, None]}),
    base64=held(Base64Bytes, b"/w=="),
    untyped_field=held(dict[Any, Any], {1: NOON, "a": (Payment(total=1),)}),
    normalized=held(Annotated[str, AfterValidator(str.lower)], "A"),
    literal=held(Literal["a", 1], 1),
    lazy=held(Iterable[int], [1]),
    opaque=held(
        Annotated[Opaque, PlainValidator(lambda _: Opaque()), PlainSerializer(lambda _: 1)], 1
    ),
    validated_typed_dict=held(
        Annotated[Review, AfterValidator(lambda v: v)], {"decision": {"by": "a"}}
    ),
    generic=(Page, Page[int](items=[1])),
    parsed_items=held(Annotated[list[Any], AfterValidator(lambda v: [*map(Path, v)])], ["a", "b"]),
    scaled_items=held(
        Annotated[
            list[int],
            AfterValidator(lambda v: [*map(cents, v)]),
            PlainSerializer(lambda v: [each // 100 for each in v]),
        ],
        [1, 2],
    ),
    sorted_set=held(Annotated[set[str], PlainSerializer(sorted)], set("abcdef")),
    default_of_another_type=defaulted(float | None, 0),
    default_enum=defaulted(Size | None, Size.BIG, use_enum_values=True),
    untouched_private_fields=(Session, cached(Session(user="a"))),
)
@pytest.mark.parametrize("hinted", [True, False])
def test_ordinary_values_are_silent(annotation, value, hinted):
    verdict = round_trip(annotation, value, hinted)[1]
    assert not verdict.problem
    assert "required" not in (verdict.hints or {}) or "sets" in verdict.hints["python"]


@cases(
    subclass=(list[Payment], [CardPayment(total=1, last4="0000")]),
    excluded=(Session, Session(user="a", token="secret")),
    private=(Session, changed(Session(user="a"), _visits=1)),
    attribute=(Box[int], changed(Box(1), note="secret")),
    undeclared_key=(Review, {"decision": Approved("a"), "note": "secret"}),
    maxlen=(deque[int], deque([1], maxlen=3)),
    none_as_key=(dict[str | None, int], {None: 1}),
    masked=held(Annotated[str, PlainSerializer(lambda _: "***")], "secret"),
    rounded=held(Annotated[datetime, PlainSerializer(lambda at: f"{at:%F %T}Z")], NOON),
)
def test_lost_information_is_refused_unless_the_job_is_lenient(annotation, value):
    verdict = round_trip(annotation, value)[1]
    assert (verdict.wrong, verdict.lossy) == (False, True)
    assert "secret" not in str(verdict)


@cases(
    default_factory=(defaultdict[str, int], defaultdict(lambda: 100)),
    default_factory_in_field=(Box[defaultdict[str, int]], Box(defaultdict(lambda: 100))),
    counter=(Box[dict[str, int]], Box(Counter("a"))),
    fold=(datetime, NOON.replace(tzinfo=None, fold=1)),
)
def test_the_same_data_with_other_behavior_is_only_a_warning(annotation, value):
    verdict = round_trip(annotation, value)[1]
    assert (bool(verdict.problem), is_refused(verdict)) == (True, False)


def test_a_sender_without_a_type_learns_of_a_lost_field():
    value = [Session(user="a", token="secret")]
    assert "Session.token is excluded" in check_foreign(value, encode(value)).problem


@cases(
    lowered=defaulted(Annotated[str, AfterValidator(lambda v: v.lower())], "A"),
    filled_in=defaulted(Annotated[int | None, AfterValidator(lambda v: v or 1)], None),
)
def test_a_validator_that_only_normalizes_is_never_wrong(annotation, value):
    assert round_trip(annotation, value)[0] == value
    assert round_trip(annotation, value, hinted=False)[1].lossy


def test_a_corrected_instance_keeps_its_identity():
    class Parent(Patch):
        def model_post_init(self, _):
            self.__dict__["owner"] = weakref.ref(self)  # as SQLAlchemy has

    decoded, _ = round_trip(Parent, Parent())
    assert decoded.__dict__["owner"]() is decoded


def test_items_keep_what_the_validators_of_their_owner_have_given_them():
    class Child(Patch):
        _parent: Any = None

    class Parent(BaseModel):
        children: list[Child]

        def model_post_init(self, _):
            for child in self.children:
                child._parent = self

    decoded, verdict = round_trip(Parent, Parent(children=[Child(name="a"), Child()]))
    assert [child.model_fields_set for child in decoded.children] == [{"name"}, set()]
    assert all(child._parent is decoded for child in decoded.children)
    assert not verdict.problem


def test_an_excluded_link_to_the_parent_is_not_followed():
    tree = Node(children=[Node(decision=Rejected("a"), tags=set("ab")), Node()])
    decoded, verdict = round_trip(Node, tree)
    assert (decoded.children[0].decision, verdict.problem) == (Rejected("a"), "")
    assert decoded.children[0].parent is decoded


def test_a_cycle_that_a_validator_makes_can_be_read():
    class Linked(Node):
        children: list["Linked"] = []
        parent: "Linked | None" = None

    decoded = decode({"children": [{}]}, Linked)
    assert decoded.children[0].parent is decoded


def test_a_class_that_a_validator_chooses_keeps_its_fields_and_the_order_of_its_sets():
    refund = Refund(total=1, decision=Approved("a"), tags=set(USERS), notes={"at": NOON})
    decoded, verdict = round_trip(*held(Refunds, [refund]))
    assert (type(decoded.field[0]), verdict.problem) == (Refund, "")
    assert type(decoded.field[0].tags) is not set
    assert list(decoded.field[0].tags) == list(refund.tags)


def test_items_that_a_serializer_has_moved_get_no_hints():
    annotation = Annotated[list[Patch], PlainSerializer(lambda v: sorted(v, key=lambda p: p.tags))]
    verdict = round_trip(*held(annotation, [Patch(tags=["b"]), Patch(name="a")]))[1]
    assert (verdict.hints, verdict.lossy) == ({"complete": True}, True)


def test_a_generator_may_reuse_a_list_inside_an_immutable_item():
    class Pair(NamedTuple):
        rows: list[int]

    @dataclass(frozen=True)
    class Slotted:
        __slots__ = ("rows",)
        rows: list[int]

    def pages():
        rows = []
        for number in 1, 2:
            rows[:] = [number]
            yield Pair(rows), Slotted(rows)

    drained = drain(pages(), shape_for(Any), lambda: None)
    assert encode(drained) == [[[[1]], {"rows": [1]}], [[[2]], {"rows": [2]}]]


def test_a_value_with_lost_fields_is_still_corrected():
    subclass = dataclasses.make_dataclass("Vetoed", ["why"], bases=(Rejected,), frozen=True)
    decoded, verdict = round_trip(Decision, subclass("a", "b"))
    assert (decoded, verdict.lossy) == (Rejected("a"), True)


@cases(
    colliding_keys=(Any, [{1: "a", "1": "b"}]),
    colliding_members=(set[Decision], {Approved("a"), Rejected("a")}),
    colliding_nested_members=(set[tuple[Decision]], {(Approved("a"),), (Rejected("a"),)}),
    unreadable_member=(Approved | Signed, Signed(by="a", key="b")),
    derived_from_validated=(Labeled, Labeled(cents=5)),
    derived_from_union=(Reviewed, Reviewed(Rejected("a"))),
    serializer=held(Annotated[int, PlainSerializer(lambda cents: cents // 100)], 500),
    serializer_without_model=(Annotated[int, PlainSerializer(cents)], 5),
    validator_behind_serializer=(Enveloped, Enveloped(cents=5)),
)
def test_what_cannot_be_corrected_is_wrong(annotation, value):
    assert round_trip(annotation, value)[1].wrong


def test_an_enum_that_another_member_writes_is_never_changed_silently():
    decoded, verdict = round_trip(Path | Size, Size.BIG)  # pydantic may write "Size.BIG"
    assert decoded is Size.BIG or verdict.wrong


def test_the_hints_of_a_long_list_are_short():
    choose = random.Random(1).choice
    value = [choose([Approved, Rejected])("a") for _ in range(5000)]
    decoded, verdict = round_trip(list[Decision], value)
    assert decoded == value
    assert len(json.dumps(verdict.hints)) < len(value)


def test_optional_hints_without_room_cause_only_a_warning():
    verdict = round_trip(Patch, Patch(name="a" * (2**20 - 100)))[1]
    assert "no room" in verdict.problem
    assert (verdict.hints, is_refused(verdict)) == (None, False)


def test_hints_survive_a_deploy_that_keeps_their_classes():
    def stored_and_read(value, old, new):
        data = encode(value, old)
        return decode(data, new, check(value, data, old, hinted=True).hints["python"])

    moved = dataclasses.make_dataclass("Rejected", [("by", str)])
    assert stored_and_read(Rejected("a"), Decision, int | Approved | moved) == moved("a")
    smaller = create_model("Renamed", name=(str, ...))
    assert stored_and_read([Patch(name="a")], list[Patch], list[smaller]) == [smaller(name="a")]
    assert stored_and_read(Color.RED, str | Color, str) == "red"
    patches = [Patch(name="b"), Patch(tags=["a"])]
    reversing = Annotated[list[Patch], AfterValidator(lambda found: found[::-1])]
    fields = [each.model_fields_set for each in stored_and_read(patches, list[Patch], reversing)]
    assert fields == [{"tags"}, {"name"}]
    with pytest.raises(ValueError, match="Rejected"):
        stored_and_read(Rejected("a"), Decision, Approved)


def test_the_order_of_a_union_does_not_depend_on_earlier_uses():
    assert decode([{"by": "a"}], list[Approved | Rejected]) == [Approved("a")]
    assert decode([{"by": "a"}], list[Rejected | Approved]) == [Rejected("a")]


USERS = [f"user{i}" for i in range(20, 0, -1)]


@pytest.mark.parametrize(
    ("annotation", "data", "find"),
    [
        (set[str], USERS, lambda found: found),
        (set[str], USERS + USERS, lambda found: found),
        (frozenset[str] | None, USERS, lambda found: found),
        (dict[int, list[set[str]]], {"1": [USERS]}, lambda found: found[1][0]),
        (set[frozenset[str]], [USERS], lambda found: next(iter(found))),
        (set[Approved], [{"by": by} for by in USERS], lambda found: [each.by for each in found]),
        (held(set[str], [])[0], {"field": USERS}, lambda found: found.field),
        (
            Box[set[Annotated[str, AfterValidator(str.lower)]]],
            {"content": list(map(str.upper, USERS))},
            lambda found: found.content,
        ),
    ],
)
def test_a_set_iterates_in_its_stored_order(annotation, data, find):
    assert list(find(decode(data, annotation))) == USERS


def test_an_immutable_dict_may_hold_sets_and_iterators():
    class Frozen(dict):
        def clear(self):
            raise TypeError("it is immutable")

    decoded = decode({"a": USERS}, Annotated[dict[str, set[str]], AfterValidator(Frozen)])
    assert (type(decoded), list(decoded["a"])) == (Frozen, USERS)
    assert encode(drain(Frozen(a=iter([1])), shape_for(Any), lambda: None)) == {"a": [1]}


def test_a_set_that_is_not_stored_as_a_list_is_sorted():
    annotation = Annotated[set[str], BeforeValidator(lambda text: text.split())]
    assert list(decode(" ".join(USERS), annotation)) == sorted(USERS)


def test_a_set_keeps_its_order_when_it_is_used():
    users, rest = decode(USERS, set[str]), USERS[1:]
    assert isinstance(users, set)
    assert users == set(USERS)
    assert encode(users, set[str]) == encode(users) == USERS
    for same in users.copy(), copy.copy(users), copy.deepcopy(users):
        assert list(same) == USERS
    for smaller in users - {USERS[0]}, users & set(rest), set(rest) & users:
        assert list(smaller) == rest
    assert list(users & {USERS[9], USERS[3]}) == [USERS[3], USERS[9]]
    assert list(type(users)("ba")) == ["a", "b"]
    assert type(pickle.loads(pickle.dumps(users))) is set
    assert list(users | {"b", "a"}) == [*USERS, "a", "b"]
    users.discard(USERS[0])
    users.update({"b", "a"})
    assert list(users) == [*rest, "a", "b"]
    assert [users.pop() for _ in range(len(users))] == ["b", "a", *reversed(rest)]
    with pytest.raises(KeyError):
        users.pop()


def test_a_set_of_numbers_keeps_its_earlier_order_unless_it_has_a_hint():
    assert list(decode([3, 1, 2], set[int])) == [1, 2, 3]
    value = {3, 1, 2}
    annotation = list[Annotated[set[int], PlainSerializer(lambda _: [3, 1, 2])]]
    [decoded], verdict = round_trip(annotation, [value])
    assert (list(decoded), verdict.hints["required"]) == ([3, 1, 2], True)


def test_without_hash_randomization_a_set_keeps_its_earlier_order_unless_it_has_a_hint(monkeypatch):
    monkeypatch.setattr(_hints, "_FIXED_HASHES", True)
    assert type(decode(USERS, set[str])) is set
    value = set(USERS)
    assert list(round_trip(set[str], value)[0]) == list(value)
