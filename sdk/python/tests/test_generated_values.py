"""Decoding may generate or convert a value, and must not do so anew for the same job."""

import dataclasses
import enum
import functools
import itertools
import json
import time
from datetime import date, datetime, timedelta
from typing import Annotated, Any
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from databases import on
from pydantic import AfterValidator, BaseModel, Field, PrivateAttr, SecretStr, create_model
from support import failure, proxy, running, warnings_of

from holdfast_sdk import Holdfast, JobFailedError, RetryableError, Run
from holdfast_sdk._engine.attempt import Attempt
from holdfast_sdk._jobs.defaults import _reorder
from holdfast_sdk._values.codec import shape_for
from holdfast_sdk._values.leaves import compare, digests_of, group_by_field


@dataclasses.dataclass(frozen=True)
class Line:
    id: UUID = dataclasses.field(default_factory=uuid4)


class Token(BaseModel):
    secret: SecretStr = Field(default_factory=lambda: SecretStr(uuid4().hex))


class Prices(BaseModel):
    how: Annotated[str, AfterValidator(str.lower)]
    cents: list[Annotated[int, AfterValidator(lambda euros: 100 * euros)]]


@pytest.mark.parametrize("version", [None, 1])
def test_generated_defaults_are_the_same_in_a_replay(
    app, cluster, kind, start, replay_once, version
):
    seen = []

    class Order(BaseModel, frozen=True):
        lines: dict[str, list[Line]]
        ref: str = Field(default_factory=lambda: uuid4().hex, alias="Ref")
        at: datetime = Field(default_factory=lambda: datetime.now(ZoneInfo("Europe/Berlin")))
        day: date = Field(default_factory=lambda: date(2030, 1, 1) + timedelta(len(seen)))
        _key: str = PrivateAttr()

        def model_post_init(self, _):
            self._key = f"<é\u2028 {self.ref}"

    sent = {"lines": {"a": [{}, {"id": str(uuid4())}]}}

    @app.job(kind, version=version)
    async def job(run: Run, order: Order) -> None:
        async def answer(number):
            await app.answer(run.job_id, sent, number=number)

        await run.step("send", app.signal, run.job_id, "signal", sent, returns=Any)
        orders = [
            order,
            await run.step("step", lambda: sent, returns=Order),
            await run.wait_for("signal", Order),
            await run.ask("question", Order, timeout=60, send=answer),
        ]
        seen.append([(each, each.at.tzinfo, each.model_fields_set) for each in orders])
        await run.step("stored", lambda: None)
        seen[-1].append(run._attempt.journal.fingerprint)  # SQL steps compare it after a restore
        await replay_once(run)

    submitted = start(kind, sent)
    app.sync.result(submitted, timeout=20)
    assert len(seen) > 1
    assert seen[-1] == seen[0]
    assert warnings_of(cluster, submitted) == []


class Index:
    def __init__(self, lines):
        self.by_id = {line.id: line for line in lines}


@pytest.mark.parametrize("index", ["dict", "object", "closure", "cached"])
def test_an_index_of_generated_ids_fits_its_value_or_is_refused(
    app, cluster, kind, start, replay_once, index
):
    class Cart(BaseModel):
        lines: list[Line]
        _index: Any = PrivateAttr(None)

        @functools.cached_property
        def cached(self):
            return Index(self.lines).by_id

        def model_post_init(self, _):
            by_id = self.cached if index == "cached" else Index(self.lines).by_id
            indexes = {"dict": by_id, "object": Index(self.lines), "closure": lambda: by_id}
            self._index = indexes.get(index)

        def ids(self):
            found = self._index() if index == "closure" else self._index or self.cached
            return list(getattr(found, "by_id", found))

    @app.job(kind, attempts=1)
    async def job(run: Run, cart: Cart) -> bool:
        await replay_once(run)
        return cart.ids() == [line.id for line in cart.lines]

    submitted = start(kind, {"lines": [{}, {}]})
    if index == "cached":
        assert app.sync.result(submitted, timeout=20) is True
        assert not warnings_of(cluster, submitted)
    else:
        assert failure(app, submitted).code == "output_refused"


@pytest.mark.parametrize("version", [None, 1])
@pytest.mark.parametrize("source", ["input", "step"])
def test_a_default_that_cannot_be_recorded_is_refused(app, kind, start, version, source):
    @app.job(kind, version=version)
    async def job(run: Run, _: Token | None) -> None:
        if source == "step":
            await run.step("token", dict, returns=Token)

    submitted = start(kind, {} if source == "input" else None)
    problem = "the field 'secret' of the .* is different each time"
    with pytest.raises(JobFailedError, match=problem) as failed:
        app.sync.result(submitted, timeout=20)
    assert failed.value.code == "output_refused"


def test_such_a_default_is_a_warning_if_an_earlier_attempt_has_accepted_it(
    app, cluster, kind, start, replay_once
):
    @app.job(kind)
    async def job(run: Run, _: None) -> None:
        await run.step("token", dict, returns=dict if run.attempt == 1 else Token)
        await replay_once(run)

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    [warning] = warnings_of(cluster, submitted)
    assert "is different each time" in warning


@pytest.mark.parametrize("version", [None, 1])
@pytest.mark.parametrize("field", ["arm", "people"])
def test_a_replay_reports_a_change_that_two_decodings_did_not_show(
    app, kind, start, replay_once, version, field
):
    seen = []

    def shuffle(people):
        return people[::-1] if seen and field == "people" else people

    class Trial(BaseModel):
        arm: str = Field(default_factory=lambda: "B" if seen and field == "arm" else "A")
        people: Annotated[list[dict[str, str]], AfterValidator(shuffle)]

    @app.job(kind, version=version)
    async def job(run: Run, trial: Trial) -> None:
        seen.append(trial)
        await replay_once(run)

    sent = {"people": [{"name": "ann"}, {"name": "bob"}]}
    submitted = start(kind, sent if field == "arm" else sent | {"arm": "A"}, attempts=1)
    problem = f"the field '{field}.*' of the input has changed"
    with pytest.raises(JobFailedError, match=problem):
        app.sync.result(submitted, timeout=20)


def test_a_strict_replay_reports_a_field_that_had_its_default(app, kind, start, replay_once):
    seen = []

    class Offer(BaseModel):
        expired: bool = False

        def model_post_init(self, _):
            self.expired = bool(seen)

    @app.job(kind, version=1, attempts=1)
    async def job(run: Run, offer: Offer) -> None:
        seen.append(offer)
        await replay_once(run)

    with pytest.raises(JobFailedError, match="'expired' of the input has changed"):
        app.sync.result(start(kind, {}, attempts=1), timeout=20)


def test_a_job_of_an_older_worker_keeps_its_id_when_another_default_changes(
    app, kind, start, replay_once, monkeypatch
):
    seen, record = [], Attempt.record_defaults

    def record_as_released(attempt, path, result):
        record(attempt, path, {"parts": result["parts"], "python": result["python"]})

    monkeypatch.setattr(Attempt, "record_defaults", record_as_released)

    class Order(BaseModel):
        id: UUID = Field(default_factory=uuid4)
        host: str = Field(default_factory=lambda: "b" if seen else "a")

    @app.job(kind)
    async def job(run: Run, order: Order) -> None:
        seen.append(order)
        await replay_once(run)

    app.sync.result(start(kind, {}), timeout=20)
    assert (seen[-1].id, seen[-1].host) == (seen[0].id, "b")


class Mail(BaseModel, frozen=True):
    to: str
    lang: str = "en"


class Sms(BaseModel, frozen=True):
    number: int


class NewSms(Sms, frozen=True):
    lang: str = "en"


@pytest.mark.parametrize(
    ("before", "after", "sent"),
    [
        ((list[str], []), (list[str], Field(default_factory=list)), {}),
        ((list[str], ["a"]), (list[str], Field(default_factory=lambda: ["a"])), {}),
        ((int, 1), (int, 2), {}),
        ((int, ...), (float, ...), {"x": 1}),
        ((frozenset[Sms], ...), (frozenset[NewSms], ...), {"x": [{"number": 1}]}),
        ((list[Mail | Sms], ...), (list[Mail | NewSms], ...), {"x": [{"to": "a"}, {"number": 1}]}),
    ],
)
def test_a_harmless_deploy_changes_no_digest(before, after, sent):
    def digests(field):
        model = create_model("Model", x=field)
        leaves = compare(model(**sent), model(**sent), sent, shape_for(model), (), set())
        return {name: set(digests_of(each)) for name, each in group_by_field(list(leaves)).items()}

    old, new = digests(before), digests(after)
    assert len(old.keys() & new.keys()) > 1
    assert all(old[name] & new[name] for name in old.keys() & new.keys())


@pytest.mark.parametrize(("before", "after"), [(Sms, NewSms), (NewSms, Sms)])
def test_a_recorded_order_survives_a_change_of_the_fields_of_its_items(before, after):
    recorded = [before(number=number).model_dump() for number in (2, 3, 1)]
    items = _reorder([after(number=number) for number in (1, 2, 3)], recorded)
    assert [item.number for item in items] == [2, 3, 1]


def test_ordinary_types_pass_a_strict_replay(app, cluster, kind, start, replay_once):
    seen, cache, counter = [], {}, itertools.count()

    class Row(BaseModel):
        created: int
        _at: datetime = PrivateAttr()

        def model_post_init(self, _):
            self._at = datetime.fromtimestamp(self.created, ZoneInfo("UTC"))

    class Channel(enum.Enum):
        MAIL = "mail"
        SMS = "sms"

    class Report(BaseModel):
        by: Annotated[list[Channel], AfterValidator(lambda by: by[::-1] if seen else by)]
        rows: list[Row]
        ref: str = Field(default_factory=lambda: f"order-{int(time.time()) + len(seen)}")
        tags: Annotated[list[str], AfterValidator(lambda tags: tags[::-1] if seen else tags)]
        labels: set[str] = {"a", "b"}
        max_bytes: int = 2**30
        _cache: Any = PrivateAttr(default_factory=lambda: cache)

    @app.job(kind, version=1, attempts=1)
    async def job(run: Run, report: Report) -> int:
        seen.append((report.ref, report.tags, report.by))
        cache["hits"] = next(counter)
        await replay_once(run)
        return len(str(run._attempt.journal.calls))

    rows = [{"created": 1_700_000_000 + index} for index in range(1500)]
    submitted = start(kind, {"rows": rows, "tags": ["x", "y"], "by": ["mail", "sms"]})
    assert app.sync.result(submitted, timeout=20) < 2000
    assert len(seen) > 1
    assert seen[-1] == seen[0]


@pytest.mark.parametrize("fails", [False, True])
def test_a_job_without_calls_stores_its_defaults_only_for_a_retry(app, kind, start, fails):
    seen = []

    @app.job(kind)
    async def job(run: Run, line: Line) -> None:
        seen.append((line.id, run._attempt.journal))
        if fails and len(seen) == 1:
            raise RetryableError("once", after=0.01)

    app.sync.result(start(kind, {}), timeout=20)
    assert seen[-1][0] == seen[0][0]
    assert len(seen[-1][1].calls) == int(fails)


@pytest.mark.parametrize(
    ("sent", "requests"), [({"id": str(UUID(int=1))}, [2, 2, 2]), ({}, [1, 1, 1, 1, 1, 1])]
)
def test_only_generated_fields_cost_a_request_before_a_step(
    cluster, kind, monkeypatch, sent, requests
):
    # On a slow machine, the worker would also store the trace before a step.
    monkeypatch.setattr("holdfast_sdk._engine.replay._DAWDLE_MS", float("inf"))
    records = []

    class Checked(BaseModel):
        id: Annotated[UUID, AfterValidator(lambda id: id)] = Field(default_factory=uuid4)

    def count(method, request):
        if method == "AdvanceJobs":
            records.extend(len(each["records"]) for each in json.loads(request)["attempts"])

    with proxy(cluster.urls[0], intercept=count) as url:
        app = Holdfast(url)

        @app.job(kind, version=1, attempts=1)
        async def job(run: Run, _: Checked) -> None:
            for name in "abc":
                await run.step(name, lambda: sent, returns=Checked)

        with running(app):
            app.sync.result(app.sync.submit(kind, sent), timeout=20)
    assert records == requests


@on("aiosqlite")
def test_digests_are_stored_before_a_sql_step(app, kind, start, db):
    fingerprints = []

    @app.job(kind, version=1, attempts=1)
    async def job(run: Run, _: Prices) -> None:
        def note():
            fingerprints.append(run._attempt.journal.fingerprint)

        await db.step(run, "book", lambda tx: note() or tx.book(1))
        note()

    app.sync.result(start(kind, {"how": "a", "cents": []}), timeout=20)
    assert fingerprints[0] == fingerprints[1] != 0


def test_a_handler_cannot_pass_on_an_input_that_would_be_converted_again(app, kind, start):
    @app.job(kind, version=1, attempts=1)
    async def job(run: Run, own: Prices) -> Any:
        following = own.model_dump() | {"how": "Done"}
        match own.how:
            case "continue":
                run.continue_as_new(following)
            case "normalize":
                run.continue_as_new(following | {"cents": []})
            case "spawn":
                return await run.spawn("child", kind, following | {"cents": own.cents[1:]})
            case "spawn another":
                return await run.spawn("child", kind, following | {"cents": [7]})
        return own.cents

    def result_of(how):
        return app.sync.result(app.sync.submit(kind, {"how": how, "cents": [5, 6]}), timeout=20)

    start(kind, {"how": "done", "cents": []})
    for how in "continue", "spawn":
        with pytest.raises(JobFailedError, match="'cents' would be converted twice"):
            result_of(how)
    assert [result_of("spawn another"), result_of("Normalize")] == [[700], []]
