import threading

import pytest
from support import eventually, proxy, running

from holdfast_sdk import Backoff, Holdfast, Run, SyncRun

LARGE = "x" * 1_100_000
FULL = {"code": "Overloaded", "message": "full", "definite": True, "field": "state"}


@pytest.mark.parametrize("need", ["room", "upload", "input", "result"])
def test_a_job_that_waits_for_a_resource_gives_up_its_slot(cluster, kind, need):
    repaired, effects = threading.Event(), []

    def shortage(method, request):
        if repaired.is_set():
            return None
        if need == "room" and b'"spawn"' in request:
            return 200, {"statuses": [{"retry": FULL}]}
        if method == ("UploadValue" if need == "upload" else "ReadValue"):
            app.sync.submit(repair, None, id=f"{kind}-repair")
            return 429, FULL | {"field": "value_store"}
        return None

    with proxy(cluster.urls[0], intercept=shortage) as url:
        app = Holdfast(url)
        repair = app.job(f"{kind}-repair")(lambda run, _: repaired.set())
        child = app.job(f"{kind}-child")(lambda run, _: LARGE if need == "result" else "")

        @app.job(kind, attempts=1, version=1)
        async def job(run: Run, _: str) -> None:
            await run.step("effect", lambda: effects.append(None))
            await run.spawn("child", child, LARGE if need == "upload" else "")

        submitted = app.sync.submit(job, LARGE if need == "input" else "")
        if need == "room":
            app.sync.submit(repair, None)
        with running(app, concurrency=1):
            app.sync.result(submitted, timeout=40)
    assert repaired.is_set()
    assert len(effects) == 1


@pytest.mark.parametrize("holding", ["a step", "a step's result", "its result"])
def test_a_job_keeps_its_slot_if_work_would_be_repeated(cluster, kind, holding):
    rejections, effects = [], []

    def shortage(method, _):
        if method == "AdvanceJobs" and effects and len(rejections) < 2:
            rejections.append(None)
            return 200, {"statuses": [{"retry": FULL}]}
        return None

    with proxy(cluster.urls[0], intercept=shortage) as url:
        app = Holdfast(url)

        @app.job(kind, backoff=Backoff(0.001))
        def job(run: SyncRun, _: None) -> None:
            def effect() -> None:
                effects.append(None)
                if holding != "a step's result":
                    run.spawn("child", "unhandled", None)
                if holding == "a step":
                    eventually(lambda: len(rejections) == 2)

            if run.attempt == 1:  # a later attempt would yield at the first rejection
                raise ConnectionError
            if holding == "its result":
                effect()
            else:
                run.step("effect", effect)

        with running(app):
            app.sync.result(app.sync.submit(job, None), timeout=40)
    assert (len(effects), len(rejections)) == (1, 2)
