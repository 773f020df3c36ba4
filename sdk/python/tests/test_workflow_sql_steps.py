"""A SQL step of a workflow has its row exactly if the workflow gets its result."""

import asyncio
import threading

import pytest
import sqlalchemy
from databases import ALL
from pydantic import BaseModel, HttpUrl, create_model
from support import await_suspension, eventually, failure

from holdfast_sdk._workflow import workflow
from holdfast_sdk.testing import Cluster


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


@pytest.mark.parametrize("amount", [1, 2], ids=["same argument", "another argument"])
def test_a_row_from_before_a_restore_precedes_an_elapsed_timeout(
    app, kind, db, amount, monkeypatch
):
    # A second cluster, in which the step has the same key, stands in for the restored one.
    monkeypatch.setattr("holdfast_sdk._workflow.host.idempotency_key", lambda *_: kind)
    amounts = [1]

    @app.workflow(kind, attempts=1)
    async def job(run, _):
        async with asyncio.timeout(7200):
            await asyncio.sleep(3600)
            return await db.database.step(run, "book", lambda tx, n: db.tx(tx).book(n), amounts[-1])

    with Cluster(time_skipping=True) as lost, lost.worker(app):
        app.sync.result(app.sync.submit(job, None), timeout=20)
    amounts.append(amount)
    with Cluster(time_skipping=True) as restored:
        with restored.worker(app):
            submitted = app.sync.submit(job, None)
            await_suspension(app, submitted)
        restored.advance(days=1, wait=False)
        with restored.worker(app):
            if amount == 1:
                assert app.sync.result(submitted, timeout=20) == 1
            else:
                assert failure(app, submitted).code == "step_changed"
    assert db.booked() == [1]


def test_a_row_from_before_a_restore_accepts_a_new_field(app, kind, db, cluster, monkeypatch):
    monkeypatch.setattr("holdfast_sdk._workflow.host.idempotency_key", lambda *_: kind)

    def book(tx, quote):
        return db.tx(tx).book(quote.cents)

    @app.workflow(kind, attempts=1)
    async def job(run, _):
        return await db.database.step(run, "book", book, quote)

    quote = create_model("Quote", cents=(int, ...))(cents=1)
    with Cluster() as lost, lost.worker(app):
        app.sync.result(app.sync.submit(job, None), timeout=20)
    newer = create_model("Quote", cents=(int, ...), currency=(str, "EUR"))
    with cluster.worker(app):
        quote = newer(cents=2)
        assert failure(app, app.sync.submit(job, None)).code == "step_changed"
        quote = newer(cents=1)
        assert app.sync.result(app.sync.submit(job, None), timeout=20) == 1
    assert db.booked() == [1]


class Page(BaseModel):
    url: HttpUrl
    done: bool = False


@pytest.mark.parametrize("db", ["sqlite"], indirect=True)
@pytest.mark.parametrize("returns", [True, False])
def test_a_changed_argument_prevents_the_commit_unless_it_is_returned(
    app, kind, start, db, returns
):
    def finish(connection, page: Page) -> Page | None:
        db.tx(connection).book(1)
        page.done = True
        return page if returns else None

    @app.workflow(kind)
    async def job(run, _):
        await db.database.step(run, "finish", finish, Page(url="https://example.com/"))

    submitted = start(job)
    if returns:
        app.sync.result(submitted, timeout=20)
    else:
        assert failure(app, submitted).code == "invalid_step"
    assert db.booked() == [1] * returns
