"""Debuggers, loggers and clients in workflow code."""

import asyncio
import logging
import socket
import threading
from types import FunctionType

import aiohttp
import asyncpg
import psycopg
import pytest
import structlog
from support import eventually, failure

from holdfast_sdk import Worker, outside_workflow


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


def test_outside_workflow_exempts_only_its_block(app, kind, outcome):
    def count(name):
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.connect(collector.getsockname())
            client.send(name)

    @app.workflow(kind)
    async def job(run, _):
        with outside_workflow():
            with outside_workflow():
                count(b"inner")
            count(b"outer")
        count(b"rejected")

    with socket.socket(type=socket.SOCK_DGRAM) as collector:
        collector.bind(("127.0.0.1", 0))
        collector.settimeout(20)
        message = outcome(job).error_message
        assert [collector.recv(16), collector.recv(16)] == [b"inner", b"outer"]
    assert message.index("run.step") < message.index("outside_workflow()")


def test_a_task_from_outside_workflow_outlasts_the_workflow(app, kind, outcome, effects):
    completed, tasks = threading.Event(), []

    async def flush():
        effects.append(await asyncio.to_thread(completed.wait, 20))

    @app.workflow(kind)
    async def job(run, _):
        if not run.replaying:
            with outside_workflow():
                tasks.append(asyncio.create_task(flush()))

    assert outcome(job).error_message is None
    completed.set()
    assert eventually(lambda: effects) == [True]


@pytest.mark.parametrize("name", ["yield", "sleep", "task", "step"])
def test_an_await_in_outside_workflow_is_rejected(app, kind, outcome, step, effects, name):
    @app.workflow(kind)
    async def job(run, _):
        other = asyncio.create_task(asyncio.sleep(0))
        waits = {
            "yield": lambda: asyncio.sleep(0),
            "sleep": lambda: asyncio.sleep(60),
            "task": lambda: other,
            "step": lambda: step(run, "inside"),
        }
        with outside_workflow():
            await waits[name]()
        await step(run, "after")

    found = outcome(job)
    assert found.error_code == "not_deterministic"
    assert "outside_workflow() cannot await" in found.error_message
    assert f"{__file__}:" in found.error_message
    assert effects == []


@pytest.mark.parametrize(
    "connect",
    [asyncpg.connect, lambda url: psycopg.AsyncConnection.connect(url, autocommit=True)],
    ids=["asyncpg", "psycopg"],
)
def test_a_write_on_an_open_connection_fails_the_job(app, kind, servers, connect):
    server, opened = servers["default"], []

    @app.workflow(kind)
    async def job(run, _):
        await opened[0].execute(f"INSERT INTO ledger VALUES (gen_random_uuid(), '{kind}', 1)")

    async def main():
        opened.append(await connect(server.url.render_as_string()))
        worker = Worker(app, drain_timeout=0)
        serving = asyncio.create_task(worker.serve())
        try:
            return await asyncio.to_thread(failure, app, await app.submit(job, None))
        finally:
            worker.stop()
            await serving
            await opened[0].close()

    error = asyncio.run(main())
    assert error.code == "invalid_step"
    assert f"its write was sent, at {__file__}:" in error.message
    written = eventually(lambda: server.rows("SELECT 1 FROM ledger WHERE owner = :k", k=kind))
    assert len(written) == 1
