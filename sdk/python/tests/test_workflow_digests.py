"""A replay notices other items of a map and other frozendicts, and accepts older digests."""

from dataclasses import dataclass
from pathlib import Path

import pytest
from support import await_suspension, eventually, history, warnings_of

from holdfast_sdk import Holdfast
from holdfast_sdk._values import codec
from holdfast_sdk._values.arguments import copy_of, digest_of
from holdfast_sdk._workflow import calls
from holdfast_sdk._workflow import run as _run


@dataclass
class Document:
    name: object


@pytest.fixture
def deploy(cluster, kind):
    """Runs one job with each body in turn, and returns the job when it has stopped or completed."""
    jobs = []

    def deploy(body, version=1):
        app = Holdfast(cluster.urls)

        @app.workflow(kind, version=version)
        async def workflow(run, _):
            await body(run)
            await run.wait_for("go", bool)

        def stopped():
            found = app.sync.get(jobs[0])
            return found if found.error_code or found.state == "completed" else None

        if jobs:
            app.sync.signal(jobs[0], "go", True)
            with cluster.worker(app):
                return eventually(stopped)
        jobs.append(app.sync.submit(workflow, None))
        with cluster.worker(app):
            await_suspension(app, jobs[0])
        return jobs[0]

    return deploy


def publish(*items):
    """The step has no arguments, so only the digest of its item identifies its work."""
    return lambda run: run.map("texts", items, lambda _: run.step("publish", int), limit=8)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("make", [str, Path, Document, lambda name: Document(Path(name))])
def test_an_item_that_has_moved_diverges_under_every_version(deploy, make, version):
    deploy(publish(make("A"), make("B")))
    job = deploy(publish(make("B"), make("A")), version)
    assert job.error_code == "replay_diverged"
    assert "was recorded for another item" in job.error_message


def test_an_outer_item_that_has_moved_diverges(deploy):
    def nested(*names):
        return lambda run: run.map("files", names, lambda _: publish(1)(run), limit=8)

    deploy(nested("A", "B"))
    assert deploy(nested("B", "A"), 2).error_code == "replay_diverged"


def test_another_item_diverges_under_the_same_version(deploy):
    deploy(publish("A"))
    assert deploy(publish("B")).error_code == "replay_diverged"


def test_a_new_version_may_change_the_items(cluster, deploy):
    deploy(publish("A"))
    job = deploy(publish(Document("A")), 2)
    assert job.state == "completed"
    assert "for another item" in warnings_of(cluster, job)[0]


def test_an_item_may_gain_a_field_with_a_default(deploy):
    @dataclass
    class Translated(Document):
        language: str = "en"

    deploy(publish(Document("A")))
    assert deploy(publish(Translated("A"))).state == "completed"


def test_the_digests_of_deeply_nested_maps_fit_their_record(cluster, deploy):
    def nest(run, depth):
        if not depth:
            return run.step("leaf", int)
        return run.map("level", [depth], lambda _: nest(run, depth - 1), limit=1)

    job = deploy(lambda run: nest(run, 5), 1000)
    [digest] = [each["digest"] for each in history(cluster.addrs[0], job.id) if "digest" in each]
    assert digest.partition(":")[2] == digest_of(())  # which is how 0.7.0 reads it


def test_a_journal_without_digests_of_items_replays(deploy, monkeypatch):
    with monkeypatch.context() as released:
        released.setattr(calls, "_MAX_ITEM_DIGESTS", 0)
        deploy(publish("A"))
    assert deploy(publish("A")).state == "completed"


def charge(order):
    return lambda run: run.step("charge", bool, order)


@pytest.mark.parametrize("wrap", [frozendict, Document])
def test_another_frozendict_diverges(deploy, wrap):
    deploy(charge(wrap(frozendict(cents=1))))
    assert deploy(charge(wrap(frozendict(cents=2)))).error_code == "replay_diverged"


def test_a_step_gets_a_copy_of_what_a_frozendict_holds():
    order = frozendict(items=["tea"], client=object())
    (copied,) = copy_of((order,))
    assert (type(copied), copied) == (frozendict, order)
    assert copied["items"] is not order["items"]


def test_what_an_older_worker_has_recorded_for_a_frozendict_replays(cluster, deploy, monkeypatch):
    async def body(run):
        rates = frozendict(rate=float("nan"))
        run.progress(rates)
        run.spawn("report", f"{run.kind}-unserved", rates, detached=True)
        await run.step("charge", bool, Document(rates))

    with monkeypatch.context() as released:
        released.setattr(_run, "digest_of", lambda _: digest_of((object(),)))
        released.setattr(codec, "_reject_lost", lambda *_: None)
        deploy(body)
    job = deploy(body)
    assert (job.state, warnings_of(cluster, job)) == ("completed", [])
