"""A field that a deploy has renamed must not silently get its default."""

import dataclasses

import pytest
from pydantic import AliasChoices, BaseModel, Field
from support import cli, eventually, warnings_of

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
    with pytest.raises(AssertionError, match=f"partial: the input {FOUND}"):
        replay(deploy(cluster, kind, input=Renamed), history)


@pytest.mark.parametrize(
    ("version", "returned", "warnings"),
    [(None, PAID, 1), (1, {"id": "p", "cents": 500}, 0)],
    ids=["a lenient job", "a dict that never had the type's fields"],
)
def test_a_job_proceeds(cluster, kind, version, returned, warnings):
    first = Old if returned is PAID else Renamed
    job = suspend(cluster, deploy(cluster, kind, first, version=version, returned=returned), kind)
    app = deploy(cluster, kind, Renamed, version=version)
    app.sync.signal(job.id, "go", True)
    with cluster.worker(app):
        app.sync.result(job, timeout=20)
    assert str(warnings_of(cluster, job)).count("which its type lacks") == warnings


def test_a_result_without_hints_is_not_taken_for_renamed(cluster, kind, monkeypatch):
    app = deploy(cluster, kind, Renamed, version=None, returned={"id": "p", "cents": 500})
    with monkeypatch.context() as released:  # 0.3.0 stored no hints
        released.setattr(_steps, "check", lambda *_, **__: _round_trip.Verdict())
        job = suspend(cluster, app, kind)
    app.sync.signal(job.id, "go", True)
    with cluster.worker(app):
        app.sync.result(job, timeout=20)
    assert not warnings_of(cluster, job)
