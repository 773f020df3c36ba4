"""A workflow with many open waits sends only their changes. Spec 17.4."""

import asyncio
import contextlib
import random

import pytest
from support import await_suspension, running

from holdfast_sdk import Holdfast
from holdfast_sdk._workflow.worker_host import WorkerHost

COUNT = 100


@pytest.fixture
def requests(monkeypatch):
    sent, advance = [], WorkerHost.advance

    def note(host, request, *args):
        sent.append(request)
        return advance(host, request, *args)

    monkeypatch.setattr(WorkerHost, "advance", note)
    monkeypatch.setattr("holdfast_sdk._workflow.waits._MAX_REPEATED", 4)
    return sent


def waits_per_call(requests):
    listed = sum(len(request.get("waits", ())) for request in requests)
    added = sum(len(request.get("wait_changes", {}).get("added", ())) for request in requests)
    return (listed + added) / COUNT


def test_each_timer_is_sent_only_a_few_times(app, kind, result, requests):
    @app.workflow(kind)
    async def job(run, _: None) -> None:
        await asyncio.gather(*(run.sleep(f"nap {n}", n / 1000) for n in range(COUNT)))

    result(job)
    assert waits_per_call(requests) < 10


@pytest.mark.parametrize(("names", "workers"), [(1, 1), (COUNT, 2)])
def test_signals_are_delivered_in_their_order(app, kind, requests, names, workers):
    @app.workflow(kind, keep_in_memory=True)
    async def job(run, _: None) -> list[int]:
        values = []

        async def take(n):
            values.append(await run.wait_for(f"a/{n % names}%", int))

        await run.map("waits", range(COUNT), take, limit=COUNT)
        return values

    order = random.Random(1).sample(range(COUNT), COUNT)
    with contextlib.ExitStack() as stack:
        for _ in range(workers):
            stack.enter_context(running(app))
        submitted = app.sync.submit(job, None)
        for n in order:
            if n % 10 == 0:
                await_suspension(app, submitted)
                app.sync.signal(submitted, f"a/{n % names}%", "this does not decode")
            app.sync.signal(submitted, f"a/{n % names}%", n)
        assert app.sync.result(submitted, timeout=30) == order
    assert waits_per_call(requests) < 10


@pytest.mark.parametrize("as_group", [False, True])
def test_children_wake_the_job(cluster, app, kind, requests, as_group):
    other = Holdfast(cluster.urls)

    @other.job(f"{kind}-child")
    async def child(run, n: int) -> int:
        return n

    @app.workflow(kind, keep_in_memory=True)
    async def job(run, _: None) -> list[int]:
        children = [run.spawn(f"child {n}", child, n) for n in range(COUNT)]
        results = run.all(children) if as_group else asyncio.gather(*children)
        return (await asyncio.gather(results, run.step("busy", int)))[0]

    with running(app):
        submitted = app.sync.submit(job, None)
        await_suspension(app, submitted)
        assert any("wait_changes" in request for request in requests)
        with running(other):
            assert app.sync.result(submitted, timeout=30) == list(range(COUNT))


@pytest.mark.parametrize("misses", [False, True])
def test_a_large_group_skips_a_signal_that_does_not_decode(app, kind, monkeypatch, misses):
    advance = WorkerHost.advance

    def spoil_token(host, request, *args):
        if misses and request.get("wait_changes", {}).get("token"):
            request["wait_changes"]["token"] = "unknown"
        return advance(host, request, *args)

    monkeypatch.setattr(WorkerHost, "advance", spoil_token)

    @app.workflow(kind, keep_in_memory=True)
    async def job(run, _: None) -> list[int]:
        await run.sleep("get a token", 0)
        return await run.all([run.signal(f"part {n}", int) for n in range(COUNT)])

    submitted = app.sync.submit(job, None)
    app.sync.signal(submitted, "part 5", "five")
    for n in range(COUNT):
        app.sync.signal(submitted, f"part {n}", n)
    with running(app):
        assert app.sync.result(submitted, timeout=30) == list(range(COUNT))


def test_an_older_cluster_gets_all_waits(app, kind, result, requests, monkeypatch):
    advance = WorkerHost.advance

    async def without_token(*args):
        status = await advance(*args)
        status.pop("wait_token", None)
        return status

    monkeypatch.setattr(WorkerHost, "advance", without_token)

    @app.workflow(kind)
    async def job(run, _: None) -> None:
        await asyncio.gather(*(run.sleep(f"nap {n}", 0) for n in range(10)))

    result(job)
    assert not any("wait_changes" in request for request in requests)
