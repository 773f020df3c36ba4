import asyncio
import functools
from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, SecretStr, create_model
from pydantic.dataclasses import dataclass

from holdfast_sdk import Backoff, JobDefinition, JobFailedError, Run
from holdfast_sdk._jobs.journal import idempotency_key
from holdfast_sdk._values.codec import decode, dumps, encode, loads


class Payment(BaseModel, strict=True):
    id: int = Field(alias="ID")
    at: datetime
    rate: float = 1


PAYMENT = Payment(ID=2**70 + 1, at=datetime(2030, 1, 1, tzinfo=UTC))


async def pay(payment: "NotImportedAtRuntime") -> "Payment":  # noqa: F821, UP037
    return payment


def test_values_decode_from_their_stored_json_in_the_first_run(app, kind, result):
    seen = []

    @app.job(kind)
    async def job(run: Run, payment: Payment) -> Payment:
        seen.append(await run.step("annotated", pay, payment))
        seen.append(await run.step("partial", functools.partial(pay, payment)))
        seen.append(await run.step("explicit", lambda: pay(payment), returns=Payment))
        seen.append(await run.step("untyped", lambda: (1, {2: 2**53 + 1})))
        return seen[0]

    assert result(job, PAYMENT) == PAYMENT
    assert seen == [PAYMENT] * 3 + [[1, {"2": 2**53 + 1}]]
    assert seen[0] is not PAYMENT


@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        (float("nan"), float),
        ({"a": [float("inf")]}, Any),
        (PAYMENT.model_copy(update={"rate": float("nan")}), Payment),
        (PAYMENT.model_copy(update={"rate": float("nan")}), Any),
        ("\ud800", str),
        (object(), Any),
        ({"password": SecretStr("hunter2")}, Any),
    ],
)
def test_what_json_cannot_represent_is_rejected(value, annotation):
    with pytest.raises(ValueError):  # noqa: PT011
        encode(value, annotation)


def model(config=None, **field):
    return create_model("Bill", __config__=config, total=(int, Field(0, **field)))


@pytest.mark.parametrize(
    "lossy",
    [
        model(serialization_alias="Total"),
        list[model(validation_alias="Total") | None],
        create_model(
            "Outer",
            __config__=ConfigDict(populate_by_name=True),
            bill=(model(validation_alias="T"), ...),
        ),
        dataclass(
            type(
                "Bill",
                (),
                {"__annotations__": {"total": int}, "total": Field(0, serialization_alias="T")},
            )
        ),
    ],
)
def test_a_type_that_would_lose_a_field_fails_before_its_step(app, kind, result, lossy):
    effects = []

    @app.job(kind, attempts=1)
    async def job(run, _):
        await run.step("bill", effects.append, "billed", returns=lossy)

    with pytest.raises(JobFailedError, match=r"step 'bill'.*'total' is written as"):
        result(job)
    assert not effects


@pytest.mark.parametrize(
    "bill",
    [
        model(alias="Total"),
        model(validation_alias=AliasChoices("Total", "total")),
        model(ConfigDict(populate_by_name=True), validation_alias="Total"),
    ],
)
def test_other_aliases_round_trip(bill):
    assert decode(encode(bill.model_validate({"Total": 500}), bill), bill).total == 500


def test_an_input_of_the_wrong_type_is_not_submitted(app, kind):
    with pytest.raises(ValueError, match="ID"):
        app.sync.submit(JobDefinition(kind, Payment, str), {"id": 1})


@pytest.mark.parametrize("value", [float("nan"), 2**26], ids=["nan", "large"])
def test_an_unstorable_result_fails_the_job_even_if_it_is_caught(app, kind, result, value):
    @app.job(kind)
    async def job(run, _):
        try:
            await run.step("bad", lambda: "x" * value if isinstance(value, int) else value)
        except BaseException:
            return "caught"

    with pytest.raises(JobFailedError, match="output_refused"):
        result(job)


def test_large_results_are_split_over_requests_and_journal_pages(app, kind, result):
    @app.job(kind)
    async def job(run, _):
        parts = await asyncio.gather(*(run.step(str(i), lambda: "é" * 450_000) for i in range(6)))
        if run.attempt == 1:
            raise RuntimeError("replay it \ud800")
        return sum(map(len, parts))

    assert result(job, backoff=Backoff(0.001)) == 2_700_000


def test_an_integer_that_python_cannot_parse_spoils_only_its_value():
    huge, exact = loads(b"[%b, 9007199254740993]" % (b"9" * 5000))
    assert decode(exact, int) == 2**53 + 1
    with pytest.raises(ValueError):  # noqa: PT011
        decode(huge, int)


@pytest.mark.parametrize(
    "text",
    [
        b'"\\ud800 \xc3\xa9 \xf0\x9f\x98\x80"',
        b"[" * 500 + b"]" * 500,
        b'{"z":[1.0,-0.0,1e+22,0.1],"a":18446744073709551617}',
        b'["\\udc00",%b]' % (b"9" * 4000),
    ],
    ids=["lone surrogate", "deep", "numbers", "long integer"],
)
def test_parsed_json_is_written_back_unchanged(text):
    assert dumps(loads(text)) == text


def test_a_signal_of_another_type_is_skipped(app, kind, start):
    @app.job(kind)
    async def job(run, _):
        return await run.wait_for("approve", bool)

    submitted = start(job)
    app.sync.signal(submitted, "approve", "yes")
    app.sync.signal(submitted, "approve", False)
    assert app.sync.result(submitted, timeout=10) is False


def test_the_idempotency_key_of_the_spec():
    key = idempotency_key("order-17", 42, "order/charge")
    assert key == "cddeab5a-731b-852b-8efd-31227d800c46"
