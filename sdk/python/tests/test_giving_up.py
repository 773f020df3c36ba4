"""Handlers that are shut down or canceled, or that leave a step running."""

import asyncio
import contextlib
import threading

import pytest
from support import eventually, forever, running, text_of, warnings_of

from holdfast_sdk import Worker
from holdfast_sdk._leasing import hung as _hung
from holdfast_sdk._worker import worker as _worker


@pytest.mark.parametrize("once", [False, True])
def test_a_sync_handler_that_outlasts_the_drain_completes(app, kind, once, monkeypatch):
    monkeypatch.setattr(_worker, "_RELEASE_SECONDS", 0)  # the handler outlasts that too
    began, written = threading.Event(), threading.Event()

    @app.job(kind, once=once)
    def job(run, _):
        halt = run._attempt.halt

        def halt_and_stall(*args, **options):
            """The handler's thread may run before the worker's next statement."""
            halt(*args, **options)
            written.wait(20)

        run._attempt.halt = halt_and_stall
        began.set()
        eventually(lambda: run._attempt.halted)
        run.stream("out").write("late")
        written.set()
        return "sent"

    with running(app, drain_timeout=0):
        submitted = app.sync.submit(job, None)
        assert began.wait(20)
    assert app.sync.get(submitted).state == "completed"
    assert app.sync.result(submitted, timeout=20) == "sent"
    assert text_of(app.sync.follow(submitted, "out")) == "late"


@pytest.mark.parametrize("call", ["step", "sleep", "raise_if_interrupted"])
def test_a_sync_handler_that_swallows_the_interruption_is_released(app, kind, call):
    began = threading.Event()
    arguments = {"step": ("late", list), "sleep": ("late", 0), "raise_if_interrupted": ()}

    @app.job(kind)
    def job(run, _):
        began.set()
        eventually(lambda: run._attempt.halted)
        with contextlib.suppress(asyncio.CancelledError):
            getattr(run, call)(*arguments[call])
        return "partial"

    with running(app, drain_timeout=0):
        submitted = app.sync.submit(job, None)
        assert began.wait(20)
    assert app.sync.get(submitted).state == "running"


def test_a_drain_that_gives_up_names_the_running_step(app, kind, monkeypatch):
    monkeypatch.setattr(_worker, "_STOP_SECONDS", 0)
    monkeypatch.setattr(_worker, "_UNBLOCK_SECONDS", 0)
    worker, ended = Worker(app, drain_timeout=0), threading.Event()

    def upload():
        worker.stop()
        ended.wait(20)

    job = app.sync.submit(app.job(kind)(lambda run, _: run.step("upload", upload)), None)

    async def serve():
        try:
            await worker.serve()
        finally:
            ended.set()

    with pytest.raises(TimeoutError, match=f"step 'upload' of {job.id} is still running"):
        asyncio.run(serve())


@pytest.mark.parametrize("in_cleanup", [False, True])
@pytest.mark.parametrize("suspended", [False, True])
def test_a_canceled_handler_is_warned_of_a_step_outside_a_cleanup(
    cluster, app, kind, start, step, effects, suspended, in_cleanup
):
    @app.job(kind, version=1, cleanup_timeout=60)
    async def job(run, _):
        try:
            await step(run, "provision", 0 if suspended else 60)
            await run.wait_for("approve", bool)
        except asyncio.CancelledError:
            if run.cancel_reason is not None:
                with run.cleanup() if in_cleanup else contextlib.nullcontext():
                    await step(run, "teardown")
            raise

    submitted = start(job)
    eventually(
        lambda: effects and (not suspended or app.sync.get(submitted).view.phase == "waiting")
    )
    app.sync.cancel(submitted)
    eventually(lambda: app.sync.get(submitted).state == "cancelled")
    dropped = [each.partition(" did not start")[0] for each in warnings_of(cluster, submitted)]
    assert dropped == ([] if in_cleanup else ["step 'teardown'"])
    assert ("teardown" in effects) == in_cleanup


def test_a_step_that_keeps_its_job_running_gets_a_warning(cluster, app, kind, start, monkeypatch):
    monkeypatch.setattr(_hung, "GRACE_SECONDS", 0.1)
    tasks = []

    @app.job(kind)
    async def job(run, _):
        began = asyncio.Event()

        async def fetch():
            began.set()
            await forever()

        tasks.append(asyncio.create_task(run.step("fetch", fetch)))
        await began.wait()

    submitted = start(job, worker={"drain_timeout": 0})
    (warning,) = eventually(lambda: warnings_of(cluster, submitted))
    assert warning.startswith("step 'fetch' still runs 0.1 s after the handler has returned")
