"""Counts the connections that jobs leave on a real PostgreSQL server."""

import gc

import pytest
from django.db import connections
from sqlalchemy import text
from sqlalchemy.orm import scoped_session
from support import eventually

from holdfast_sdk import JobFailedError, StepError

JOBS = 5


@pytest.fixture(autouse=True)
def _no_garbage_collector():
    """It would close a leaked connection sooner or later, and hide the leak."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def open_connections(servers, kind, monkeypatch):
    """Makes Django's connections persistent, and counts those that are named after the test."""
    monkeypatch.setitem(connections.settings["default"], "CONN_MAX_AGE", None)
    monkeypatch.setitem(connections.settings["default"], "OPTIONS", {"application_name": kind})
    query = "SELECT pid FROM pg_stat_activity WHERE application_name = :name"
    return lambda: len(servers["default"].rows(query, name=kind))


@pytest.mark.parametrize("reuse_threads", [False, True])
@pytest.mark.parametrize("library", ["django", "psycopg-session"])
def test_jobs_leak_no_connections(
    cluster, app, kind, open_db, open_connections, library, reuse_threads
):
    db = open_db(library, pool_size=1, connect_args={"application_name": kind})
    counts = []

    def succeed(tx):
        tx.book(1)
        counts.append(open_connections())

    def fail(tx):
        tx.book(-1)
        raise ValueError

    def time_out(run, tx):
        tx.book(-1)
        eventually(run.raise_if_interrupted)

    @app.job(kind)
    async def async_job(run, _):
        await db.step(run, "succeed", succeed)
        with pytest.raises(StepError, match="ValueError"):
            await db.step(run, "fail", fail, attempts=1)
        with pytest.raises(StepError, match="time"):
            await db.step(run, "time out", lambda tx: time_out(run, tx), attempts=1, timeout=0.05)

    @app.job(f"{kind}-sync")
    def sync_job(run, fails):
        db.step(run, "succeed", succeed)
        if fails:
            db.step(run, "fail", fail, attempts=1)

    with cluster.worker(app, concurrency=1, reuse_threads=reuse_threads):
        for _ in range(JOBS):
            app.sync.result(app.sync.submit(async_job, None, attempts=1), timeout=20)
            with pytest.raises(JobFailedError):
                app.sync.result(app.sync.submit(sync_job, True, attempts=1), timeout=20)
            app.sync.result(app.sync.submit(sync_job, False), timeout=20)
        # What stays open is the engine's pool, or the connection of the one idle thread.
        kept = 1 if library != "django" or reuse_threads else 0
        eventually(lambda: open_connections() == kept)
    db.close()
    eventually(lambda: open_connections() == 0)
    assert min(counts) >= 1, "the test does not see the connections"
    assert db.booked() == [1] * 3 * JOBS


def test_a_thread_with_an_open_transaction_is_not_reused(app, kind, open_db, result):
    thread_session, sessions = scoped_session(open_db("psycopg-session").bind), []

    def read():
        sessions.append(thread_session())
        thread_session.execute(text("SELECT 1"))

    @app.job(kind)
    async def job(run, _):
        for name in "ab":
            await run.step(name, read)

    result(job, worker={"reuse_threads": True})
    for session in sessions:
        session.close()
    assert sessions[0] is not sessions[1]
