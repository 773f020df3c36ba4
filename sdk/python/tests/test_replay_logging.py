import asyncio
import logging

import pytest
from support import both_modes, eventually

from holdfast_sdk import Backoff, JobFailedError, PermanentError, quiet_in_replay

QUICKLY = Backoff(first=0.001)


@pytest.fixture
def log(kind, caplog):
    caplog.set_level(logging.INFO, kind)
    return quiet_in_replay(logging.getLogger(kind))


@pytest.fixture
def lines(kind, caplog):
    return lambda: [each.getMessage() for each in caplog.records if each.name.startswith(kind)]


def suspended(app, job):
    return eventually(lambda: app.sync.get(job).view.phase == "waiting")


@both_modes
def test_a_replay_repeats_no_line(app, kind, result, log, lines, step, replay_once, version):
    flags = []

    async def branch(run, name):
        await step(run, name)
        log.info("%s is done", name)

    @app.job(kind, version=version)
    async def job(run, _):
        log.info("start")
        flags.append(run.replaying)
        await asyncio.gather(branch(run, "a"), branch(run, "b"))
        await replay_once(run)
        flags.append(run.replaying)
        log.info("end")

    result(job)
    assert sorted(lines()) == ["a is done", "b is done", "end", "start"]
    assert flags == [False, True, False]


def test_what_runs_again_logs_again(app, kind, result, log, lines):
    @app.job(kind)
    def job(run, _):
        def flaky():
            log.info("in the step, replaying=%s", run.replaying)
            if len(lines()) == 2:
                raise OSError("down")

        log.info("start")
        run.step("flaky", flaky, backoff=QUICKLY)
        log.info("after the last call")
        if len(lines()) == 4:
            raise OSError("down")

    result(job, backoff=QUICKLY)
    assert lines() == ["start", *["in the step, replaying=False"] * 2, *["after the last call"] * 2]


@pytest.mark.parametrize("instead", ["new step", "return", "fail"])
def test_a_line_is_logged_if_no_recorded_call_follows(app, kind, start, log, lines, step, instead):
    deployed = False

    @app.job(kind)
    async def job(run, _):
        log.info("start")
        await step(run, "first")
        if not deployed:
            await run.wait_for("go", bool)
        log.info("new")
        if instead == "new step":
            await run.step("second", lambda: log.info("second"))
        elif instead == "fail":
            raise PermanentError("broken")

    submitted = start(job)
    suspended(app, submitted)
    deployed = True
    app.sync.signal(submitted, "go", True)
    eventually(lambda: app.sync.get(submitted).state != "running")
    assert lines() == ["start", "new", *(["second"] if instead == "new step" else [])]


def test_a_cancellation_is_logged(app, kind, start, log, lines):
    @app.job(kind, version=1, cleanup_timeout=10)
    async def job(run, _):
        log.info("start")
        try:
            await run.wait_for("go", bool)
        except asyncio.CancelledError:
            if run.cancel_reason is not None:
                log.info("canceled, replaying=%s", run.replaying)
            raise

    submitted = start(job)
    suspended(app, submitted)
    app.sync.cancel(submitted)
    with pytest.raises(JobFailedError):
        app.sync.result(submitted, timeout=10)
    assert lines() == ["start", "canceled, replaying=False"]


def test_a_logging_handler_covers_all_loggers(app, kind, result, caplog, lines, replay_once):
    @app.job(kind)
    async def job(run, _):
        logging.getLogger(f"{kind}.library").warning("once")
        await replay_once(run)

    quiet_in_replay(quiet_in_replay(caplog.handler))
    (added,) = caplog.handler.filters
    try:
        result(job)
    finally:
        caplog.handler.removeFilter(added)
    assert lines() == ["once"]
