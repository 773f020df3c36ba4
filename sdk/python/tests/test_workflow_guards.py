"""Debuggers, loggers and clients in workflow code."""

import logging
import threading
from types import FunctionType

import aiohttp
import pytest
import structlog
from support import eventually, failure


@pytest.fixture
def outcome(app, start):
    """Runs a job until it completes or has an error."""

    def outcome(job):
        submitted = start(job)

        def settled():
            found = app.sync.get(submitted)
            return found if found.error_code or found.state == "completed" else None

        return eventually(settled)

    return outcome


def test_a_debugger_may_start_a_thread(app, kind, outcome):
    def evaluate(expression):
        expression()

    in_debugger = FunctionType(evaluate.__code__, {"__name__": "_pydevd_bundle.pydevd_vars"})

    @app.workflow(kind)
    async def job(run, _):
        in_debugger(lambda: threading.Thread().start())

    assert outcome(job).error_message is None


@pytest.mark.parametrize("timeout", [300, None])
def test_a_session_around_steps_is_rejected(cluster, app, kind, start, timeout):
    async def fetch(session) -> int:
        async with session.get(cluster.urls[0]) as response:
            return response.status

    @app.workflow(kind)
    async def job(run, _):
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(timeout)) as session:
            await run.step("fetch", fetch, session, attempts=1)

    error = failure(app, start(job))
    assert error.code == "invalid_step"
    assert "inside the step that uses it" in error.message
    assert f"{__file__}:" in error.message


@pytest.mark.parametrize("wrapper", [None, structlog.stdlib.BoundLogger])
def test_an_awaited_line_of_structlog_is_logged_once(app, kind, outcome, step, caplog, wrapper):
    log = structlog.wrap_logger(logging.getLogger("shop"), wrapper_class=wrapper)

    @app.workflow(kind)
    async def job(run, _):
        await log.awarning("charged")
        await step(run, "ship")

    assert outcome(job).error_message is None
    assert caplog.text.count("charged") == 1
