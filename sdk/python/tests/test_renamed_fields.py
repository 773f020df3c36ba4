"""A field that a deploy has renamed must not silently get its default."""

import dataclasses

import pytest
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, with_config
from support import both_sorts, cli, eventually, failure, warnings_of

from holdfast_sdk import Holdfast
from holdfast_sdk._engine import steps as _steps
from holdfast_sdk._values import round_trip as _round_trip
from holdfast_sdk.testing import replay


class Old(BaseModel):
    id: str
    cents: int = 0


class Renamed(BaseModel):
    id: str
    amount: int = 0


@dataclasses.dataclass
class RenamedOptional:
    id: str
    amount: int | None = None


class Added(Old):
    tip: int = 0


class Removed(BaseModel):
    id: str


class Aliased(BaseModel):
    id: str
    amount: int = Field(0, validation_alias=AliasChoices("amount", "cents"))
    tip: int = 0


PAID = Old(id="p", cents=500)
FOUND = "has the field 'cents', which its type lacks, and lacks the field 'amount'"


def deploy(cluster, kind, result=Old, input=Old, version=1, returned=PAID):
    app = Holdfast(cluster.urls)

    @app.job(kind, version=version)
    async def refund(run, _: input) -> None:
        await run.step("charge", lambda: {"k": [returned]}, returns=dict[str, list[result]])
        await run.wait_for("go", bool)

    return app


def suspend(cluster, app, kind):
    job = app.sync.submit(kind, PAID)
    with cluster.worker(app):
        eventually(lambda: app.sync.get(job).view.phase == "waiting")
    return job


def test_a_replay_test_tells_a_renamed_field_from_other_changes(cluster, kind):
    job = suspend(cluster, deploy(cluster, kind), kind)
    history = cli("job", "history", job.id, "--output=json", "--addrs", cluster.addrs[0])
    for safe in Added, Removed, Aliased:
        replay(deploy(cluster, kind, result=safe, input=safe), history)
    for renamed in Renamed, RenamedOptional:
        with pytest.raises(AssertionError, match=f"fails: step_changed: .*{FOUND}"):
            replay(deploy(cluster, kind, result=renamed), history)
    with pytest.raises(AssertionError, match=f"fails: .*the input: it {FOUND}"):
        replay(deploy(cluster, kind, input=Renamed), history)


def test_a_renamed_result_stops_a_job_without_a_version(cluster, kind):
    job = suspend(cluster, deploy(cluster, kind, version=None), kind)
    app = deploy(cluster, kind, Renamed, version=None)
    app.sync.signal(job.id, "go", True)
    with cluster.worker(app):
        eventually(lambda: app.sync.get(job).error_code == "step_changed")
    assert FOUND in app.sync.get(job).error_message


def test_a_dict_that_never_had_the_fields_of_its_type_proceeds(cluster, kind):
    app = deploy(cluster, kind, Renamed, returned={"id": "p", "cents": 500})
    job = suspend(cluster, app, kind)
    app.sync.signal(job.id, "go", True)
    with cluster.worker(app):
        app.sync.result(job, timeout=20)
    assert not warnings_of(cluster, job)


@both_sorts
def test_a_renamed_input_does_not_reach_the_handler(app, kind, start, effects, sort):
    @getattr(app, sort)(kind)
    async def refund(run, payments: list[Renamed]):
        effects.append(payments)

    error = failure(app, start(kind, [PAID], attempts=1))
    assert (error.code, effects) == ("handler_failed", [])
    assert FOUND in error.message
    assert 'extra="ignore"' in error.message


class Webhook(Renamed):
    model_config = ConfigDict(extra="ignore")


@with_config(extra="ignore")
@dataclasses.dataclass
class WebhookData:
    id: str
    amount: int = 0


@both_sorts
@pytest.mark.parametrize("input", [Webhook, WebhookData, RenamedOptional, Added, Removed])
def test_an_input_may_have_other_fields(app, kind, result, sort, input):
    @getattr(app, sort)(kind)
    async def receive(run, event: input):
        return event.id

    assert result(kind, PAID, attempts=1) == "p"


def test_a_result_without_hints_is_not_taken_for_renamed(cluster, kind, monkeypatch):
    app = deploy(cluster, kind, Renamed, version=None, returned={"id": "p", "cents": 500})
    with monkeypatch.context() as released:  # 0.3.0 stored no hints
        released.setattr(_steps, "check", lambda *_, **__: _round_trip.Verdict())
        job = suspend(cluster, app, kind)
    app.sync.signal(job.id, "go", True)
    with cluster.worker(app):
        app.sync.result(job, timeout=20)
    assert not warnings_of(cluster, job)
