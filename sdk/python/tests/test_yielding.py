import asyncio
import json
import threading

import pytest
from support import error, eventually, proxy, running

from holdfast_sdk import Holdfast, Run
from holdfast_sdk._engine import yielding as _yielding
from holdfast_sdk._leasing import leases as _leases
from holdfast_sdk._leasing import slots as _slots
from holdfast_sdk._leasing import transfers as _transfers

LARGE = "x" * 1_100_000
FULL = {"code": "Overloaded", "message": "full", "definite": True, "field": "state"}
NO_ROOM = 200, {"statuses": [{"retry": FULL}]}
NO_STORE = 429, FULL | {"field": "value_store"}


@pytest.fixture(autouse=True)
def _no_delays(monkeypatch):
    monkeypatch.setattr(_yielding, "_PATIENCE_SECONDS", 0)
    monkeypatch.setattr(_yielding, "_DELAY_MS", 20)
    monkeypatch.setattr(_leases, "_PARTIAL_POLL_SECONDS", 0.05)
    monkeypatch.setattr(_transfers, "_CHECK_SECONDS", 0.01)
    monkeypatch.setattr(_transfers, "_RETRY_SECONDS", 0.01)


@pytest.mark.parametrize("need", ["room", "upload", "input", "result"])
def test_a_job_that_waits_for_a_resource_is_postponed(
    cluster, kind, need, step, effects, monkeypatch
):
    monkeypatch.setattr(_yielding, "_PATIENCE_SECONDS", 600)  # the attempt would time out first
    postponed, methods = threading.Event(), []

    def shortage(method, request):
        methods.append(method)
        if b'"snooze"' in request:
            postponed.set()
        if postponed.is_set():
            return None
        if need == "room":
            return NO_ROOM if b'"spawn"' in request else None
        return NO_STORE if method == ("UploadValue" if need == "upload" else "ReadValue") else None

    with proxy(cluster.urls[0], intercept=shortage) as url:
        app = Holdfast(url)
        child = app.job(f"{kind}-child")(lambda run, _: LARGE if need == "result" else "")

        @app.job(kind, attempts=1, attempt_timeout=60, version=1)
        async def job(run: Run, _: str) -> None:
            await step(run, "effect")
            spawned = run.spawn("child", child, LARGE if need in ("room", "upload") else "")
            await (run.child_id(spawned) if need == "room" else spawned)

        with running(app, concurrency=1):
            app.sync.result(app.sync.submit(job, LARGE if need == "input" else ""), timeout=20)
    assert postponed.is_set()
    assert effects == ["effect"]
    if need == "room":
        assert methods.count("BeginUpload") == 1


@pytest.mark.parametrize("holding", ["a step", "a step's result", "progress", "its result"])
def test_a_job_that_would_repeat_work_lends_its_slot(cluster, kind, holding, effects):
    stored = threading.Event()

    def shortage(method, _):
        return NO_ROOM if method == "AdvanceJobs" and "borrowed" not in effects else None

    def notice(method, *_):
        if method == "AdvanceJobs":
            stored.set()

    with proxy(cluster.urls[0], notice, shortage) as url:
        app = Holdfast(url)

        @app.job(f"{kind}-borrower")
        async def borrower(run: Run, _: None) -> None:
            effects.append("borrowed")
            await asyncio.to_thread(stored.wait, 20)
            await app.get(run.job_id)  # the lender gets its response meanwhile
            effects.append("returned")

        @app.job(kind)
        async def job(run: Run, _: None) -> int:
            async def spawn() -> None:
                await run.child_id(run.spawn("child", "unhandled", None))

            if holding == "its result":
                run.spawn("child", "unhandled", None)
                return run.attempt
            if holding == "progress":
                run.progress(1)
            await run.step("step", spawn if holding == "a step" else lambda: None)
            effects.append("resumed")
            return run.attempt

        submitted = app.sync.submit(job, None, priority=1)
        app.sync.submit(borrower, None)
        with running(app, concurrency=1, max_hung=1, drain_timeout=20):
            assert app.sync.result(submitted, timeout=20) == 1
    assert effects[:2] == ["borrowed", "returned"]


@pytest.mark.parametrize("max_hung", [None, 0])
def test_an_exclusive_slot_is_not_lent(cluster, kind, max_hung, effects):
    rejections = [NO_ROOM] * 3

    def shortage(method, _):
        return rejections.pop() if method == "AdvanceJobs" and rejections else None

    with proxy(cluster.urls[0], intercept=shortage) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run: Run, _: None) -> None:
            await run.step("step", lambda: effects.append("began"))
            effects.append("ended")

        jobs = [app.sync.submit(job, None) for _ in range(2)]
        with running(app, concurrency=1, max_hung=max_hung):
            for each in jobs:
                app.sync.result(each, timeout=20)
    assert effects == ["began", "ended"] * 2


def test_lenders_exceed_the_concurrency_one_at_a_time(cluster, kind, effects, monkeypatch):
    clock, waiting, wait = [0], set(), _slots.Slots.wait
    done = threading.Event()

    async def note_wait(slots, attempt):
        if attempt.root.runner:
            attempt.loop.call_soon(waiting.add, attempt)
        await wait(slots, attempt)

    monkeypatch.setattr(_slots, "now", lambda: clock[0])
    monkeypatch.setattr(_slots, "_CHECK_SECONDS", 0)
    monkeypatch.setattr(_slots.Slots, "wait", note_wait)

    def shortage(method, request):
        if method != "AdvanceJobs" or len(effects) >= 3:
            return None
        return 200, {"statuses": [{"retry": FULL} for _ in json.loads(request)["attempts"]]}

    with proxy(cluster.urls[0], intercept=shortage) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run: Run, _: None) -> None:
            await run.step("step", lambda: effects.append("began"))
            effects.append("resumed")
            await asyncio.to_thread(done.wait, 20)

        for _ in range(3):
            app.sync.submit(job, None)
        with running(app, concurrency=1, max_hung=1, drain_timeout=20):
            eventually(lambda: len(waiting) == 3 and "resumed" in effects)
            clock[0] = 61
            eventually(lambda: effects.count("resumed") > 1)
            resumed = effects.count("resumed")
            done.set()
    assert resumed == 2


@pytest.mark.parametrize(("in_step", "attempts"), [(False, 2), (True, 2), (False, 1)])
def test_stalled_uploads_leave_a_slot_to_other_kinds(
    cluster, kind, in_step, attempts, effects, monkeypatch
):
    monkeypatch.setattr(_slots, "_BUDGET_BYTES", 2 << 20)
    polled = []

    def outage(method, request):
        if method == "PollJobs":
            polled.append(json.loads(request)["worker"]["kinds"])
        return NO_STORE if method == "BeginUpload" and "small" not in effects else None

    with proxy(cluster.urls[0], intercept=outage) as url:
        app = Holdfast(url)
        small = app.job(f"{kind}-small")(lambda run, _: effects.append("small"))

        @app.job(kind, version=1)
        async def job(run: Run, _: None) -> str:
            effects.append("large")
            text = "" if "small" in effects else LARGE
            return (await run.step("step", lambda: text))[:1] if in_step else text

        jobs = [app.sync.submit(job, None, attempts=attempts) for _ in range(3)]
        with running(app, concurrency=1, max_hung=1 if in_step else 0):
            eventually(lambda: [f"{kind}-small"] in polled)
            app.sync.submit(small, None)
            for each in jobs:
                app.sync.result(each, timeout=20)
    # A job that cannot run again gets none of the budget.
    assert effects.index("small") == (1 if attempts == 1 else 2)
    assert effects.count("large") == 3


def test_a_result_outlasts_expired_uploads(cluster, kind):
    expiries = [error(404, "NotFound")] * 3

    def expire(method, _):
        return expiries.pop() if method == "UploadValue" and expiries else None

    with proxy(cluster.urls[0], intercept=expire) as url:
        app = Holdfast(url)
        job = app.job(kind)(lambda run, _: LARGE)
        with running(app):
            assert app.sync.result(app.sync.submit(job, None), timeout=20) == LARGE
