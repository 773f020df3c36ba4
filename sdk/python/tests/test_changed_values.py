"""What happens to a job whose values change in their round trip through JSON."""

import json
import threading
import time
from collections import deque
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

import pytest
from pydantic import BaseModel, PlainSerializer, SecretStr, field_validator
from pydantic_core import to_json
from support import (
    await_suspension,
    both_modes,
    both_sorts,
    cli,
    eventually,
    failure,
    history,
    warnings_of,
)

from holdfast_sdk import Backoff, JobDefinition, JobFailedError
from holdfast_sdk._engine import run as _run
from holdfast_sdk._values import hints as _hints

NAN = float("nan")


@dataclass
class Approved:
    by: str


@dataclass
class Rejected:
    by: str


class Price(BaseModel):
    cents: int
    note: str = ""

    @field_validator("cents")
    @classmethod
    def from_euros(cls, euros):
        return euros * 100


class Payment(BaseModel):
    total: int


class CardPayment(Payment):
    last4: str


def review() -> tuple[Approved | Rejected, Price, set[str]]:
    return Rejected("ann"), Price(cents=5), {f"user{i}" for i in range(20)}


@both_modes
def test_a_step_result_is_corrected_in_the_first_run_and_the_replay(
    app, cluster, kind, start, replay_once, effects, version
):
    @app.job(kind, version=version)
    async def job(run, _):
        decision, price, users = await run.step("review", review)
        effects.append((decision, price.model_dump(exclude_unset=True), list(users)))
        await replay_once(run)
        return run._attempt.journal.calls["review"]["value"]

    submitted = start(job)
    *stored, users = app.sync.result(submitted, timeout=20)
    assert stored == [{"by": "ann"}, {"cents": 500, "note": ""}]
    assert effects == [(Rejected("ann"), {"cents": 500}, users)] * 2
    assert not warnings_of(cluster, submitted)


@pytest.mark.parametrize("size", [1, 2**20], ids=["small", "large"])
def test_hints_find_their_keys_in_the_replay(app, kind, result, replay_once, effects, size):
    value = {"z": Rejected("a" * size), "10": 1.0, "2": Approved("b")}

    @app.job(kind)
    async def job(run, _):
        returns = dict[str, Approved | Rejected | int | float]
        effects.append(repr(await run.step("review", lambda: value, returns=returns)))
        await replay_once(run)

    result(job)
    assert effects == [repr(value)] * 2


@pytest.mark.parametrize(
    ("version", "decision", "required"),
    [(None, Approved("ann"), False), (None, Rejected("ann"), True), (1, Approved("ann"), True)],
    ids=["set", "set and union", "strict"],
)
def test_the_order_of_a_set_is_an_optional_hint_without_a_version(
    app, cluster, kind, start, replay_once, effects, version, decision, required
):
    # Only the hint gives a set of numbers its stored order.
    descending = PlainSerializer(lambda numbers: sorted(numbers, reverse=True))
    returns = tuple[Approved | Rejected, Annotated[set[int], descending], set[str]]

    @app.job(kind, version=version)
    async def job(run, _):
        value = decision, {1, 2, 3}, set("abc")
        _, numbers, _ = await run.step("review", lambda: value, returns=returns)
        effects.append(list(numbers))
        await replay_once(run)

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    assert effects == [[3, 2, 1]] * 2
    [hints] = [each["hints"] for each in history(cluster.addrs[0], submitted.id) if "hints" in each]
    assert hints.get("required", False) == required


REJECTS_DEQUES = to_json(deque(), fallback=lambda _: None) != b"[]"
needs_untyped_deques = pytest.mark.skipif(REJECTS_DEQUES, reason="this pydantic rejects them")

wrong_values = pytest.mark.parametrize(
    ("annotation", "make"),
    [
        pytest.param(Any, lambda: {1: "a", "1": "b"}, id="keys"),
        pytest.param(
            tuple[Approved | Rejected, dict[int | str, int]],
            lambda: (Rejected("ann"), {1: 1, "1": 2}),
            id="keys beside a union",
        ),
        pytest.param(
            Annotated[int, PlainSerializer(lambda cents: cents // 100)],
            lambda: 120_000,
            id="serializer",
        ),
        pytest.param(Any, lambda: {"rows": deque([1, NAN])}, id="nan", marks=needs_untyped_deques),
        pytest.param(deque[SecretStr], lambda: deque([SecretStr("key")]), id="secret"),
        pytest.param(Payment, lambda: CardPayment(total=5, last4="0000"), id="subclass"),
        pytest.param(Any, lambda: frozendict(rate=NAN), id="frozen nan"),
        pytest.param(Any, lambda: [frozendict({1: "a", "1": "b"})], id="frozen keys"),
        pytest.param(
            frozendict[str, SecretStr], lambda: frozendict(key=SecretStr("key")), id="frozen secret"
        ),
        pytest.param(
            frozendict[str, Payment],
            lambda: frozendict(first=CardPayment(total=5, last4="0000")),
            id="frozen subclass",
        ),
    ],
)


@both_modes
@wrong_values
@pytest.mark.parametrize("place", ["step", "handler"])
def test_a_result_that_loses_data_fails_the_job(app, kind, start, version, place, annotation, make):
    @app.job(kind, version=version)
    async def job(run, _) -> annotation:
        if place == "handler":
            return make()
        await run.step("read", make, returns=annotation)
        raise AssertionError

    assert failure(app, start(job, attempts=1)).code == "output_refused"


@wrong_values
def test_an_input_that_loses_data_is_rejected(app, kind, result, annotation, make):
    @app.job(f"{kind}-child")
    async def child(run, input: annotation):
        pass

    def reject(submit, *args):
        with pytest.raises(ValueError, match=r"changes|nan|secret"):
            submit(*args, make())

    @app.job(kind)
    async def parent(run, _):
        reject(run.spawn, "child", child)

    result(parent, attempts=1)
    reject(app.sync.submit, child)
    reject(app.sync.submit, JobDefinition(f"{kind}-foreign", annotation, str))
    reject(app.schedule, "nightly", "0 3 * * *", child)


@both_sorts
def test_nan_is_rejected_in_progress_and_signals(app, kind, start, sort):
    @getattr(app, sort)(kind)
    async def job(run, _):
        run.progress(frozendict(rate=NAN))

    submitted = start(job)
    assert failure(app, submitted).code == "output_refused"
    with pytest.raises(ValueError, match="nan"):
        app.sync.signal(submitted, "samples", frozendict(rate=NAN))


def test_the_items_of_a_frozendict_are_corrected(app, kind, result, replay_once, effects):
    value = frozendict(first=Rejected("ann"), second=Approved("bob"))

    @app.job(kind)
    async def job(run, _):
        returns = frozendict[str, Approved | Rejected]
        effects.append(repr(await run.step("review", lambda: value, returns=returns)))
        await replay_once(run)

    result(job)
    assert effects == [repr(value)] * 2


def test_continue_as_new_refuses_a_wrong_input_without_a_version(app, kind, result):
    @app.job(kind)
    async def job(run, decision: Approved | Rejected):
        run.continue_as_new(Rejected("ann"))

    with pytest.raises(JobFailedError, match=r"output_refused.*Rejected"):
        result(job, Approved("ann"))


@both_sorts
def test_a_lenient_job_may_lose_fields(app, cluster, kind, start, sort):
    def pay() -> Payment:
        return CardPayment(total=5, last4="0000")

    @getattr(app, sort)(kind, version=1)
    async def job(run, _) -> Payment:
        await run.wait_for("go", bool)
        return await run.step("pay", pay)

    submitted = start(job)
    await_suspension(app, submitted)
    cli("job", "release", submitted.id, "--lenient", "--addrs", cluster.addrs[0])
    app.sync.signal(submitted, "go", True)
    assert app.sync.result(submitted, timeout=20) == Payment(total=5)
    [warning] = warnings_of(cluster, submitted)
    assert "CardPayment" in warning


@pytest.mark.parametrize(
    ("returns", "make", "named"),
    [
        (Approved | Rejected, lambda: Rejected("ann"), "Rejected"),
        (Price, lambda: Price(cents=5), "Price.cents"),
    ],
)
def test_a_handler_result_gets_no_corrections(app, kind, start, returns, make, named):
    @app.job(kind)
    async def job(run, _) -> returns:
        return make()

    error = failure(app, start(job))
    assert error.code == "output_refused"
    assert named in error.message


def test_a_result_that_does_not_decode_is_kept_for_the_next_deploy(app, kind, result, effects):
    def charge():
        effects.append("charged")
        return "ok"

    @app.job(kind)
    async def job(run, _):
        return await run.step("charge", charge, returns=int if run.attempt == 1 else str)

    assert result(job, backoff=Backoff(0.001)) == "ok"
    assert effects == ["charged"]


def test_an_input_that_would_be_converted_twice_is_rejected(app, kind, result):
    @app.job(f"{kind}-child")
    async def child(run, price: Price):
        return price.cents

    @app.job(kind)
    async def parent(run, _):
        with pytest.raises(ValueError, match=r"Price\.cents"):
            run.spawn("instance", child, Price(cents=5))
        with pytest.raises(ValueError, match="deque" if REJECTS_DEQUES else "nan"):
            run.spawn("nan", child, {"cents": 5, "samples": deque([NAN])})
        return await run.spawn("fields", child, {"cents": 5})

    with pytest.raises(ValueError, match=r"Price\.cents"):
        app.sync.submit(child, Price(cents=5))
    assert result(parent, attempts=1) == 500


def test_a_recorded_spawn_is_not_checked_again(app, kind, result, replay_once, monkeypatch):
    @app.job(f"{kind}-child", version=1)
    async def child(run, decision: Approved | Rejected):
        pass

    @app.job(kind)
    async def parent(run, _):
        with monkeypatch.context() as patch:
            if run.attempt == 1:  # under code that accepted the input
                patch.setattr(_run, "check_input", lambda *_: None)
            run.spawn("a/b", child, Rejected("ann"))
        await replay_once(run)

    result(parent)


def test_a_value_for_an_unknown_reader_is_checked_by_its_own_classes(app, kind):
    with pytest.raises(ValueError, match=r"Price\.cents"):
        app.sync.submit(kind, {"fees": [Price(cents=5)]})
    submitted = app.sync.submit(kind, {"fees": [Price(cents=5).model_dump()]})
    with pytest.raises(ValueError, match=r"Price\.cents"):
        app.sync.signal(submitted, "fee", Price(cents=5))
    app.sync.signal(submitted, "payment", CardPayment(total=5, last4="0000"))


def test_a_set_in_an_input_or_a_signal_has_its_stored_order(app, kind, start, monkeypatch):
    monkeypatch.setattr(_hints, "_FIXED_HASHES", False)  # whatever PYTHONHASHSEED is

    @app.job(kind)
    async def job(run, users: set[str]):
        return [list(users), list(await run.wait_for("more", frozenset[str]))]

    users = [f"user{i}" for i in range(20)]
    submitted = start(job, users)
    app.sync.signal(submitted, "more", users)
    assert app.sync.result(submitted, timeout=20) == [users, users]


@dataclass
class Page:
    rows: Iterable[int]


@pytest.mark.parametrize(
    ("wrap", "returns", "find"),
    [
        (lambda rows: rows, list[int], lambda found: found),
        (
            lambda rows: map(int, rows),
            Generator[int],
            lambda found: [next(found), *found],
        ),
        (lambda rows: {"pages": [rows]}, dict, lambda found: found["pages"][0]),
        (Page, Page, lambda found: list(found.rows)),
    ],
    ids=["generator", "map", "nested", "field"],
)
def test_an_iterator_runs_as_part_of_its_step(app, kind, result, effects, wrap, returns, find):
    def rows(run):
        effects.append((threading.current_thread(), run.idempotency_key))
        yield 1
        if len(effects) == 1:
            raise ConnectionError
        yield 2

    @app.job(kind)
    async def job(run, _):
        def read():
            return wrap(rows(run))

        found = await run.step("read", read, returns=returns, backoff=Backoff(0.001))
        assert threading.current_thread() not in [thread for thread, _ in effects]
        return find(found)

    assert result(job, attempts=2) == [1, 2]


def test_an_iterator_of_an_async_step_is_retried_and_corrected(app, kind, result, effects):
    def decisions():
        effects.append("ran")
        if len(effects) == 1:
            raise ConnectionError
        yield Rejected("ann")

    async def read() -> Iterable[Approved | Rejected]:
        return decisions()

    @app.job(kind)
    async def job(run, _):
        return list(await run.step("read", read, backoff=Backoff(0.001))) == [Rejected("ann")]

    assert result(job) is True


def test_a_step_may_be_declared_to_return_an_iterator(app, kind, result):
    def decisions() -> Iterator[Approved | Rejected]:
        yield Rejected("ann")

    @app.job(kind, version=1)
    async def job(run, _):
        return next(await run.step("read", decisions)) == Rejected("ann")

    assert result(job) is True


def test_a_generator_may_yield_one_object_repeatedly(app, kind, result):
    def totals():
        row = {"payments": [], "sum": Payment(total=0)}
        for amount in 1, 2:
            row["payments"].append(amount)
            row["sum"].total += amount
            yield row

    @app.job(kind)
    async def job(run, _):
        return [(row["payments"], row["sum"]["total"]) for row in await run.step("sum", totals)]

    assert result(job) == [[[1], 1], [[1, 2], 3]]


def test_an_endless_generator_times_out(app, kind, result):
    def poll():
        while True:
            yield time.sleep(0.01)

    @app.job(kind)
    async def job(run, _):
        await run.step("poll", poll, timeout=0.05, attempts=1)

    with pytest.raises(JobFailedError, match="step_timeout"):
        result(job)


def test_an_iterator_that_a_thread_returns_after_its_timeout_is_recorded(app, kind, result):
    def late(run):
        eventually(lambda: run._where.frame.interrupted)
        return map(str, range(2))

    @app.job(kind)
    async def job(run, _):
        return await run.step("late", late, run, timeout=0.05, attempts=1)

    assert result(job) == ["0", "1"]


def test_a_generator_handler_makes_its_steps(app, kind, result):
    @app.job(kind)
    def job(run, _):
        yield run.step("one", lambda: 1)

    assert result(job, attempts=1) == [1]


def test_nan_in_an_iterator_fails_the_job(app, kind, result):
    @app.job(kind)
    async def job(run, _):
        return await run.step("read", lambda: iter([1, NAN, 2]))

    with pytest.raises(JobFailedError, match=r"output_refused.*nan"):
        result(job)


def test_unneeded_annotations_may_name_missing_types(app, kind, result):
    @dataclass
    class Local:
        total: int

    def load(db: Missing | None, mode: json.Missing) -> list[Local]:  # noqa: F821
        return [Local(1)]

    @app.job(kind)
    async def job(run: Missing, payment: Payment) -> int:  # noqa: F821
        [found] = await run.step("load", load, None, None)
        return found.total + payment.total

    assert result(job, Payment(total=2), attempts=1) == 3


def test_a_result_that_does_not_decode_fails_a_strict_job_but_is_kept(app, kind, start, effects):
    types = [int]

    def weigh():
        effects.append("weighed")
        return 2.5

    @app.job(kind, version=1)
    async def job(run, _):
        return await run.step("weigh", weigh, returns=types[-1])

    submitted = start(job)
    with pytest.raises(JobFailedError, match=r"output_refused.*correct the type"):
        app.sync.result(submitted, timeout=20)
    types.append(float)
    app.sync.continue_job(submitted.id)
    assert (app.sync.result(submitted, timeout=20), effects) == (2.5, ["weighed"])
