"""What could make a replay differ fails on the first run, with its line and its replacement."""

import asyncio
import contextlib
import contextvars
import random
import socket
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import anyio
import pytest
from support import eventually, failure, warnings_of

from holdfast_sdk import Holdfast
from holdfast_sdk._workflow import worker_host

shared_limiter = asyncio.Semaphore(10)
shared_queue = asyncio.Queue()


async def limited(app):
    async with shared_limiter:
        pass


async def spin(app):
    while True:  # noqa: ASYNC110 - this is the mistake
        await asyncio.sleep(0)


async def lose_a_consumer(app):
    async def consume():
        raise KeyError("typo")

    consumer = asyncio.create_task(consume())
    await asyncio.Event().wait()
    await consumer


def connect(app):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect("missing.sock")


MISTAKES = {
    "async I/O": (lambda app: asyncio.open_unix_connection("missing.sock"), "run.step"),
    "sync I/O": (connect, "run.step"),
    "database": (lambda app: sqlite3.connect(":memory:"), "run.step"),
    "subprocess": (lambda app: subprocess.run([sys.executable, "-V"]), "run.step"),
    "to_thread": (lambda app: asyncio.to_thread(int), "run.step"),
    "thread of AnyIO": (lambda app: anyio.to_thread.run_sync(int), "run.step"),
    "thread": (lambda app: threading.Thread().start(), "run.step"),
    "future of a thread": (lambda app: asyncio.wrap_future(Future()), "run.step"),
    "client": (lambda app: app.submit("other", None), "run.spawn"),
    "sync client": (lambda app: app.sync.submit("other", None), "run.spawn"),
    "shared limiter": (limited, "limit_keys"),
    "shared queue": (lambda app: shared_queue.get(), "create it in the workflow"),
    "deadlock": (lambda app: asyncio.Event().wait(), "await a step"),
    "failed task": (lose_a_consumer, "has raised KeyError"),
    "busy loop": (spin, "never becomes idle"),
}


@pytest.mark.parametrize("name", MISTAKES)
def test_a_violation_cannot_be_swallowed(app, kind, start, step, effects, name):
    mistake, advice = MISTAKES[name]

    @app.workflow(kind)
    async def job(run, _):
        with contextlib.suppress(BaseException):
            await mistake(app)
        await step(run, "after")

    submitted = start(job)
    eventually(lambda: app.sync.get(submitted).error_code)
    found = app.sync.get(submitted)
    assert (found.state, found.error_code, found.failures) == ("running", "not_deterministic", 0)
    assert f"{__file__}:" in found.error_message
    assert advice in found.error_message
    assert effects == []


async def call_inside(run, event):
    await run.step("inner", int)


async def race_a_wait(run, event):
    await asyncio.wait_for(run.wait_for("stop", bool), 60)


async def call_without_context(run, event):
    async def listener():
        await run.step("inner", int)

    await asyncio.create_task(listener(), context=contextvars.Context())


def spawn_in_a_pool(run, event):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lambda: run.spawn("inner", "other", None)).result()


async def wake(run, event):
    event.set()


@pytest.mark.parametrize(
    "function", [call_inside, race_a_wait, call_without_context, spawn_in_a_pool, wake]
)
def test_the_violation_of_a_step_is_final(app, kind, start, function):
    @app.workflow(kind)
    async def job(run, _):
        event = asyncio.Event()
        await asyncio.gather(event.wait(), run.step("outer", function, run, event))

    error = failure(app, start(job))
    assert error.code == "invalid_step"
    assert f"{__file__}:" in error.message


def test_steps_may_share_a_limiter_of_their_workflow(app, kind, result):
    async def work(limiter):
        async with limiter:
            await asyncio.sleep(0)

    @app.workflow(kind, attempts=1)
    async def job(run, _):
        limiter = asyncio.Semaphore(1)
        return await asyncio.gather(*(run.step(name, work, limiter) for name in "abc"))

    assert result(job) == [None] * 3


async def changes_a_variable(run):
    seen = []
    await run.step("read", lambda: seen.append(1))
    return seen


async def draws_an_argument(run):
    await run.step("pay", str, random.random())


@pytest.mark.parametrize("body", [changes_a_variable, draws_an_argument])
def test_a_test_replays_once_more(app, kind, start, body):
    @app.workflow(kind)
    async def job(run, _):
        return await body(run)

    assert "a second run of the workflow differs" in failure(app, start(job)).message


def test_a_blocked_workflow_gets_a_warning(cluster, app, kind, start, caplog, monkeypatch):
    monkeypatch.setattr(worker_host, "_BLOCKED_SECONDS", 0.02)

    @app.workflow(kind)
    async def job(run, _):
        while "It is at" not in caplog.text:
            threading.Event().wait(0.01)
        await run.step("after", int)

    submitted = start(job)
    app.sync.result(submitted, timeout=20)
    assert "has blocked its worker" in warnings_of(cluster, submitted)[0]
    assert __file__ in caplog.text


def test_invalid_declarations(cluster):
    app = Holdfast(cluster.urls)
    with pytest.raises(TypeError, match="must be async"):
        app.workflow("sync")(lambda run, _: None)
    with pytest.raises(ValueError, match="at most once"):
        app.workflow("once", once=True)
    with pytest.raises(ValueError, match="version"):
        app.workflow("unversioned", version=0)
