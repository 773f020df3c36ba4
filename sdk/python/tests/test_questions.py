import asyncio
import json
import math
from collections import UserString
from collections.abc import Callable
from decimal import Decimal
from typing import Annotated, Literal

import pytest
from pydantic import BaseModel, Field
from support import eventually, proxy

from holdfast_sdk import ClusterError, Holdfast, JobFailedError
from holdfast_sdk._jobs.prompts import difference


class Decision(BaseModel):
    verdict: Literal["pay", "deny"]
    amount: Decimal = Field(Decimal(0), ge=0)


class Tagged(BaseModel):
    tags: set[str] = Field(serialization_alias="Tags")


@pytest.fixture
def asked(app):
    """Waits for a job's only question to be sent, and returns it."""

    def asked(job):
        (question,) = eventually(lambda: [q for q in app.sync.questions(job=job) if q.deadline])
        return question

    return asked


def test_a_listed_question_has_its_prompt_and_can_be_answered(app, kind, start):
    @app.job(kind, version=1)
    async def refund(run, cents: int) -> bool:
        payload = {"cents": cents}
        return await run.ask("approve", bool, timeout=600, title="Refund?", payload=payload)

    small = start(refund, 500, labels={"team": "a"})
    large = app.sync.submit(refund, 90_000, labels={"team": "b"})
    eventually(lambda: sum(bool(q.deadline) for q in app.sync.questions(kind=refund)) == 2)

    async def approve():
        (question,) = [q async for q in app.questions(kind=kind, labels={"team": "b"})]
        await app.answer(question, True)
        return question

    question = asyncio.run(approve())
    assert (question.job_id, question.kind, question.labels) == (large.id, kind, {"team": "b"})
    assert (question.name, question.title) == ("approve", "Refund?")
    assert (question.payload, question.schema) == ({"cents": 90_000}, {"type": "boolean"})
    assert question.asked_at < question.deadline
    assert app.sync.result(large, timeout=20) is True
    assert [q.job_id for q in app.sync.questions(kind=kind)] == [small.id]
    with pytest.raises(TypeError, match="not both"):
        app.sync.answer(question, True, name="approve")
    with pytest.raises(ValueError, match="must not be empty"):
        list(app.sync.questions(job=""))


def test_a_validated_question_stays_open_after_a_rejected_answer(app, kind, start, asked):
    @app.job(kind)
    def job(run, _) -> Decision:
        return run.ask("decide", Decision, timeout=600, validate=True)

    submitted = start(job)
    question = asked(submitted)
    assert question.validated
    with pytest.raises(ClusterError, match=r"PayloadRejected.*stays open.*verdict"):
        app.sync.answer(question, {"verdict": "maybe"})
    answer = Decision(verdict="pay", amount=Decimal("1.50"))
    app.sync.answer(question, answer)
    assert app.sync.result(submitted, timeout=20) == answer


def test_a_later_round_keeps_the_prompt_and_checks_the_payload(app, kind, start, asked):
    amounts = [500]

    @app.job(kind, attempts=1)
    async def job(run, _):
        await run.ask("count", int, timeout=600, payload=amounts, schema={"minimum": 1})

    submitted = start(job)
    first = asked(submitted)
    app.sync.answer(first, "no number")
    second = asked(submitted)
    assert second.number != first.number
    assert (second.payload, second.schema) == ([500], {"minimum": 1})
    eventually(lambda: app.sync.get(submitted).view.holder is None)
    amounts[0] = 90_000
    app.sync.answer(second, 1)
    eventually(lambda: app.sync.get(submitted).error_code == "step_changed")
    assert "another payload" in app.sync.get(submitted).error_message


def test_a_replay_may_have_another_title_and_order_of_a_set(app, kind, start, asked):
    @app.job(kind, version=1)
    async def job(run, _):
        members = set([0, 8] if run.attempt == 1 else [8, 0])  # they collide
        title = f"attempt {run.attempt}"
        await run.ask("ok", bool, timeout=600, title=title, payload={"ids": members})
        return list(members)

    submitted = start(job)
    question = asked(submitted)
    eventually(lambda: app.sync.get(submitted).view.holder is None)
    app.sync.answer(question, True)
    assert (question.payload["ids"], app.sync.result(submitted, timeout=20)) == ([0, 8], [8, 0])


@pytest.mark.parametrize(
    ("value", "data", "recorded", "same"),
    [
        ({"a": 1, "b": 2.0}, {"a": 1, "b": 2.0}, {"b": 2, "a": 1}, True),
        ([1], [1], [True], False),
        ([1, 2], [1, 2], [2, 1], False),
        ({1, 2}, [1, 2], [1, 3], False),
        ({(1, 2)}, [[1, 2]], [[2, 1]], False),
        ({frozenset({1, 2})}, [[1, 2]], [[2, 1]], True),
        ([{1, 2}, [3, 4]], [[1, 2], [3, 4]], [[2, 1], [3, 4]], True),
        ([{1, 2}, [3, 4]], [[1, 2], [3, 4]], [[1, 2], [4, 3]], False),
        ({(1, 2), (2, 1)}, [[1, 2], [2, 1]], [[2, 1], [1, 2]], True),
        ({1, 2}, [{"a": 0, "n": 2}, {"a": 0, "n": 1}], [{"n": 1}, {"n": 2}], True),
        (Tagged(tags={"a", "b"}), {"Tags": ["a", "b"]}, {"Tags": ["b", "a"]}, True),
    ],
)
def test_only_the_order_of_sets_is_ignored(value, data, recorded, same):
    assert (difference("payload", value, data, recorded) == "") is same


@pytest.mark.parametrize(
    ("before", "after", "path"),
    [
        (500, 90_000, "payload"),
        ({"items": [{"cents": 500}]}, {"items": [{"cents": 90_000}]}, "payload.items[0].cents"),
        ({"items": [1]}, {"items": [1, 0]}, "payload.items"),
        ({"cents": 500}, {"cents": 500, "fee": 100}, "payload.fee"),
        ({"cents": 500, "fee": 100}, {"cents": 500}, "payload.fee"),
        ({"cents": 0}, {"cents": None}, "payload.cents"),
        ({"cents": 500}, {"cents": 500, "to": {"name": "", "bank": 1}}, "payload.to"),
        ({"old": None}, {"note": "", "fee": 0.0, "gift": False, "tags": [], "to": {"n": 0}}, ""),
    ],
)
def test_only_an_empty_field_may_be_added_or_removed(before, after, path):
    assert difference("payload", after, after, before) == path


# Covers G24.
def test_the_payload_is_compared_after_the_answer(app, kind, start, asked):
    payload = {"cents": 500}

    @app.job(kind, attempts=1)
    async def job(run, _):
        await run.ask("ok", bool, timeout=600, payload=payload)
        await run.ask("next", bool, timeout=600)

    submitted = start(job)
    question = asked(submitted)
    eventually(lambda: app.sync.get(submitted).view.holder is None)
    payload["note"] = None
    app.sync.answer(question, True)
    question = asked(submitted)
    eventually(lambda: app.sync.get(submitted).view.holder is None)
    payload["cents"] = 90_000
    app.sync.answer(question, True)
    eventually(lambda: app.sync.get(submitted).error_code == "step_changed")
    assert "another payload.cents," in app.sync.get(submitted).error_message


def test_a_later_round_has_the_schema_of_the_new_type(app, kind, start, asked):
    types = [bool]

    @app.job(kind, version=1)
    async def job(run, _):
        return await run.ask("ok", types[-1], timeout=600, title="Pay?", payload=5, validate=True)

    submitted = start(job)
    first = asked(submitted)
    eventually(lambda: app.sync.get(submitted).view.holder is None)
    types.append(int)
    app.sync.answer(first, True)
    second = asked(submitted)
    assert (second.title, second.payload, second.schema) == ("Pay?", 5, {"type": "integer"})
    with pytest.raises(ClusterError, match="PayloadRejected"):
        app.sync.answer(second, True)
    app.sync.answer(second, 300)
    assert app.sync.result(submitted, timeout=20) == 300


def test_a_derived_schema_accepts_what_the_type_accepts(app, kind, start, asked):
    word = Annotated[str, Field(pattern=r"^\w+$")]

    class Form(BaseModel):
        pattern: word
        names: list[word | None]
        ages: dict[Annotated[str, Field(pattern=r"^\u00e0")], int]
        cap: float = math.inf

    @app.job(kind)
    async def job(run, _):
        title = UserString("Who\ud800")  # like a lazy translation, it is no str
        return (await run.ask("who", Form, timeout=600, title=title, validate=True)).pattern

    submitted = start(job)
    question = asked(submitted)
    assert question.title == "Who?"
    answer = {"pattern": "José", "names": ["José"], "ages": {"à": 1}}
    with pytest.raises(ClusterError, match="PayloadRejected"):
        app.sync.answer(question, answer | {"pattern": 1})
    app.sync.answer(question, answer)
    assert app.sync.result(submitted, timeout=20) == "José"


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"title": "é" * 513}, "its title has 1026 bytes"),
        ({"payload": [{1: "a", "1": "b"}]}, "two keys that are the same"),
        ({"payload": "x" * (256 << 10)}, "its payload has 262146 bytes"),
        ({"payload": object()}, "its payload cannot be stored"),
        ({"schema": "bool"}, "must be a JSON Schema"),
        ({"schema": {"type": 7}, "validate": True}, "cannot be validated"),
        ({"returns": Callable, "validate": True}, "has no JSON Schema"),
    ],
)
def test_an_invalid_prompt_fails_the_job(app, kind, result, options, problem):
    @app.job(kind)
    async def job(run, _):
        await run.ask("ok", timeout=600, **{"returns": bool, **options})

    with pytest.raises(JobFailedError, match=f"invalid_step.*{problem}"):
        result(job)


def test_a_type_without_a_schema_can_still_be_asked_for(app, kind, start, asked):
    @app.job(kind)
    async def job(run, _):
        await run.ask("ok", Callable, timeout=600)

    question = asked(start(job))
    assert (question.title, question.payload, question.schema) == ("", None, None)


def test_listing_follows_an_empty_page(cluster, kind):
    row = {"process_id": "other", "kind": kind, "name": "ok", "number": 1, "title": ""}
    row |= {"asked_at_ms": 1, "deadline_ms": 0, "validated": False}
    pages = {"": ([], "a"), "a": ([row], "b"), "b": ([], "c"), "c": ([row], "")}

    def paged(_, request):
        questions, token = pages[json.loads(request)["page"]["token"]]
        return 200, {"questions": questions, "next_page_token": token}

    async def listed(client):
        return [each async for each in client.questions()]

    with proxy(cluster.urls[0], intercept=paged) as url:
        client = Holdfast(url)
        assert [each.job_id for each in client.sync.questions()] == ["other"] * 2
        assert asyncio.run(listed(client)) == list(client.sync.questions())
