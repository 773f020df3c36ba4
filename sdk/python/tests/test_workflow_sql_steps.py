"""A SQL step of a workflow has its row exactly if the workflow gets its result."""

import asyncio
import threading

import pytest
import sqlalchemy
from databases import ALL
from support import eventually, failure

from holdfast_sdk._workflow import workflow


@pytest.mark.parametrize("db", ALL, indirect=True)
def test_parallel_steps_commit_once(app, kind, result, db):
    @app.workflow(kind)
    async def job(run, _):
        def book(amount):
            return db.step(run, "book", lambda tx: tx.book(amount))

        return await run.map("all", [1, 2, 3], book, limit=3)

    assert result(job) == db.booked() == [1, 2, 3]


@pytest.mark.parametrize("db", ["psycopg", "sqlite", "django"], indirect=True)
def test_a_step_that_was_given_up_writes_nothing(app, kind, result, db):
    given_up = threading.Event()

    @app.workflow(kind)
    async def job(run, _):
        def book(tx):
            tx.book(1)
            app.sync.signal(run.job_id, "stop", True)
            given_up.wait()

        booking = asyncio.create_task(db.step(run, "book", book))
        await run.wait_for("stop", bool)
        booking.cancel()
        given_up.set()

    result(job)
    assert db.booked() == []


@pytest.mark.parametrize("crashes", [False, True])
def test_a_commit_precedes_a_signal(app, kind, result, db, crashes):
    @sqlalchemy.event.listens_for(db.engine, "commit", once=True)
    def during_commit(_):
        run = workflow.position.get().workflow.run
        app.sync.signal(run.job_id, "stop", True)
        if crashes:
            run._host.lease.lose()

    @app.workflow(kind)
    async def job(run, _):
        booking = asyncio.create_task(db.step(run, "book", lambda tx: tx.book(1)))
        await run.wait_for("stop", bool)
        booking.cancel()
        return await booking

    assert [result(job)] == db.booked() == [1]


def test_a_query_outside_a_step_is_rejected(app, kind, start, db):
    @app.workflow(kind)
    async def job(run, _):
        with db.engine.begin() as connection:
            db.tx(connection).book(1)

    db.engine.connect().close()  # the pool now has a connection
    submitted = start(job)
    assert "a database query" in eventually(lambda: app.sync.get(submitted).error_message)
    assert db.booked() == []


def test_a_step_must_commit_its_writes(app, kind, start, open_db):
    db = open_db("psycopg-session")

    @app.workflow(kind)
    async def job(run, _):
        with db.bind() as session:
            await run.step("book", db.tx(session).book, 1)

    assert "uncommitted writes" in failure(app, start(job)).message
