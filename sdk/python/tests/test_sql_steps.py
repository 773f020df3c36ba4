"""Steps that store their results in the application's transaction. Spec 14.4."""

import asyncio
import contextlib
import dataclasses
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from zoneinfo import ZoneInfo

import anyio
import pytest
import sqlalchemy
from databases import ALL, on
from django.db import transaction
from sqlalchemy import event, text
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column
from support import (
    both_modes,
    crash,
    error,
    eventually,
    forever,
    history,
    proxy,
    running,
    warnings_of,
)

from holdfast_sdk import (
    Backoff,
    Holdfast,
    JobFailedError,
    PermanentError,
    StepError,
)
from holdfast_sdk._engine.advance import Advancer
from holdfast_sdk._engine.attempt import Attempt
from holdfast_sdk._sql import step_rows as _step_rows
from holdfast_sdk._transport.transport import Transport

AT_ONCE = Backoff(first=0.001)


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "ledger"
    id: Mapped[str] = mapped_column(primary_key=True)
    owner: Mapped[str]
    amount: Mapped[int]


@pytest.fixture
def lose_result(monkeypatch):
    """Crashes the attempt between a step's commit and its record, once, after calling `then`."""
    record = Advancer.record

    def arm(then=lambda attempt: None):
        def crashing(advancer, message):
            if "result" not in message:
                record(advancer, message)
                return
            monkeypatch.setattr(Advancer, "record", record)
            then(advancer._attempt)
            advancer.record = lambda _: None
            advancer._attempt.stop()

        monkeypatch.setattr(Advancer, "record", crashing)

    return arm


def fail(tx):
    tx.book(-1)
    raise PermanentError("declined")


def book(tx):
    return tx.book(5)


@on(*ALL)
# Covers G22.
def test_a_crash_after_the_commit_does_not_repeat_the_function(
    cluster, app, kind, db, start, lose_result, effects
):
    when = datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))

    def debit(tx):
        effects.append(tx.book(5))
        return when

    @app.job(kind, version=1)
    async def job(run, _):
        with contextlib.suppress(StepError):
            await db.step(run, "fail", fail)
        value = await db.step(run, "debit", debit, returns=datetime)
        return [run.attempt, str(value.tzinfo)]  # which only the hints have

    lose_result()
    submitted = start(job)
    assert app.sync.result(submitted, timeout=20) == [2, "Europe/Berlin"]
    assert db.booked() == effects == [5]
    assert warnings_of(cluster, submitted) == []


@on("psycopg-session", "django")
def test_a_sync_handler_runs_the_function_in_its_thread(app, kind, db, result):
    @app.job(kind, version=1)
    def job(run, _):
        with contextlib.suppress(StepError):
            db.step(run, "fail", fail)
        return db.step(run, "thread", lambda tx: threading.get_ident()) == threading.get_ident()

    assert result(job) is True


@on("psycopg", "asyncpg-session", "sqlite-session")
def test_a_lost_commit_response_is_no_failure(app, kind, db, result, monkeypatch):
    dialect = getattr(db.engine, "sync_engine", db.engine).dialect
    commit = dialect.do_commit

    def lose_response(connection):
        monkeypatch.setattr(dialect, "do_commit", commit)
        commit(connection)
        raise ConnectionResetError

    @app.job(kind, version=1)
    async def job(run, _):
        return await db.step(run, "debit", book, attempts=1)

    monkeypatch.setattr(dialect, "do_commit", lose_response)
    assert result(job) == 5
    assert db.booked() == [5]


@on("psycopg", "asyncpg", "django")
def test_a_lost_connection_is_retried(app, kind, db, result, effects):
    def debit(tx):
        effects.append(tx.book(5))
        if len(effects) == 1:
            tx.execute("SELECT pg_terminate_backend(pg_backend_pid())")

    @app.job(kind, version=1)
    async def job(run, _):
        await db.step(run, "debit", debit, attempts=2, backoff=AT_ONCE)

    result(job)
    assert (effects, db.booked()) == ([5, 5], [5])


@pytest.mark.parametrize("name", ["psycopg", "asyncpg-session"])
def test_a_serialization_failure_costs_no_attempt(app, kind, open_db, result, effects, name):
    db = open_db(name, isolation_level="SERIALIZABLE")
    db.server.rows("INSERT INTO ledger VALUES (:id, :id, 0)", id=db.owner)
    add = f"UPDATE ledger SET amount = amount + 1 WHERE id = '{db.owner}'"

    def increment(tx):
        effects.append("run")
        if len(effects) < 3:
            db.server.rows(add)
        tx.execute(add)

    @app.job(kind, version=1)
    async def job(run, _):
        await db.step(run, "increment", increment, attempts=1)

    result(job)
    assert (len(effects), db.booked()) == (3, [3])


@pytest.mark.parametrize(("once", "runs"), [(False, 20), (True, 1)])
@on("django")
def test_conflicts_are_repeated_a_limited_number_of_times(
    app, kind, db, result, effects, monkeypatch, once, runs
):
    def conflict(tx):
        effects.append("run")
        tx.execute("DO $$ BEGIN RAISE deadlock_detected; END $$")

    @app.job(kind, version=1)
    async def job(run, _):
        await db.step(run, "conflict", conflict, attempts=1, once=once)

    monkeypatch.setattr(_step_rows._sql, "pause", lambda *_: None)
    with pytest.raises(JobFailedError, match="deadlock"):
        result(job)
    assert len(effects) == runs


@pytest.mark.parametrize("name", ["sqlite", "aiosqlite-session", "asyncpg", "psycopg-session"])
def test_concurrent_steps_share_a_pool_of_one(app, kind, open_db, result, name):
    is_async = name.startswith("a")
    pool = sqlalchemy.AsyncAdaptedQueuePool if is_async else sqlalchemy.QueuePool
    db = open_db(name, poolclass=pool, pool_size=1, max_overflow=0)

    @app.job(kind, version=1)
    async def job(run, _):
        steps = [db.step(run, str(i), fail if i % 2 else book) for i in range(4)]
        outcomes = await asyncio.gather(*steps, return_exceptions=True)
        if is_async:
            await db.engine.dispose()
        return [getattr(each, "code", each) for each in outcomes]

    assert result(job) == [5, "declined", 5, "declined"]
    assert db.booked() == [5, 5]


def test_a_busy_sqlite_costs_no_attempt(app, kind, open_db, result):
    db = open_db("sqlite", connect_args={"timeout": 0})
    with db.server.engine.connect() as rival:
        rival.exec_driver_sql("BEGIN IMMEDIATE")
        event.listen(db.engine, "handle_error", lambda _: rival.rollback(), once=True)

        @app.job(kind, version=1)
        def job(run, _):
            return db.step(run, "debit", book, attempts=1)

        assert result(job) == 5


def test_sqlite_works_with_a_listener_that_begins(app, kind, open_db, result):
    db = open_db("sqlite-session", connect_args={"isolation_level": None})
    event.listen(db.engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))

    def debit(tx):
        with tx.native.begin_nested() as savepoint:
            tx.book(-1)
            savepoint.rollback()
        tx.book(5)
        return db.database.submit(tx.native, receipt, 7)

    receipt = app.job(f"{kind}-receipt")(lambda run, number: number)
    job = app.job(kind, version=1)(lambda run, _: db.step(run, "debit", debit))
    assert db.result(result(job)) == 7
    assert db.booked() == [5]


@on("psycopg-session")
def test_a_session_is_flushed_before_its_result_is_encoded(app, kind, db, result, effects):
    def add(session, id: str) -> int:
        event.listen(session, "after_commit", lambda _: effects.append(db.booked()))
        session.add(Entry(id=id, owner=db.owner, amount=5))
        return 1

    @app.job(kind, version=1)
    def job(run, _):
        db.database.step(run, "first", add, db.owner)
        db.database.step(run, "duplicate", add, db.owner, attempts=1)

    with pytest.raises(JobFailedError, match="IntegrityError"):
        result(job)
    assert effects == [[5]]


@on("django")
def test_django_has_savepoints_and_on_commit(app, kind, db, result, effects):
    def notify():
        effects.append(db.booked())
        raise ValueError("this does not undo the commit")

    def debit(tx):
        with contextlib.suppress(Exception), transaction.atomic():
            tx.book(-1)
            tx.execute("SELECT 1 / 0")
        transaction.on_commit(notify)
        return tx.book(5)

    job = app.job(kind, version=1)(lambda run, _: db.step(run, "debit", debit, attempts=1))
    assert result(job) == 5
    assert effects == [[5]]


@on("django")
def test_misuse_in_a_django_hook_does_not_hide_the_commit(app, kind, db, result):
    def debit(tx):
        transaction.on_commit(lambda: db.database.submit("receipt", None))
        return tx.book(5)

    job = app.job(kind, version=1)(lambda run, _: db.step(run, "debit", debit, attempts=1))
    assert result(job) == 5
    assert db.booked() == [5]


# What fails the job.


def swallow_commit(tx):
    with contextlib.suppress(Exception):
        tx.native.commit()


@pytest.mark.parametrize(
    ("name", "end", "booked"),
    [
        ("psycopg", lambda tx: tx.native.commit(), []),
        ("psycopg", swallow_commit, []),
        ("asyncpg-session", lambda tx: tx.native.commit(), []),
        ("sqlite-session", lambda tx: tx.native.commit(), []),
        ("psycopg-session", lambda tx: tx.native.rollback(), []),
        ("aiosqlite", lambda tx: (tx.native.rollback(), tx.book(1)), []),
        ("django", lambda tx: tx.native.commit(), []),
        ("django", lambda tx: tx.native.set_rollback(True), []),
        ("psycopg", lambda tx: tx.execute("ROLLBACK"), []),
        ("asyncpg", lambda tx: (tx.execute("ROLLBACK"), tx.book(1), 1 / 0), [1]),
        ("psycopg", lambda tx: tx.execute("COMMIT"), []),
        ("sqlite", lambda tx: (tx.execute("COMMIT"), tx.book(1)), [5]),
        ("django", lambda tx: tx.execute("COMMIT"), []),
        ("django-sqlite", lambda tx: (tx.execute("COMMIT"), 1 / 0), [5]),
    ],
)
def test_the_function_must_not_end_the_transaction(app, kind, open_db, result, name, end, booked):
    db = open_db(name)

    def debit(tx):
        tx.book(5)
        end(tx)

    @app.job(kind, version=1)
    async def job(run, _):
        await db.step(run, "debit", debit)

    with pytest.raises(JobFailedError, match="invalid_step"):
        result(job)
    if name != "django":
        db.write("submit", f"{kind}-other", None)  # would commit what the pool's connection has
    assert db.booked() == booked


@pytest.mark.parametrize(
    "call", [lambda run: run.step("inner", int), lambda run: run.spawn("inner", "other", None)]
)
def test_inner_calls_are_invalid(app, kind, db, result, call):
    @app.job(kind, version=1)
    def job(run, _):
        def debit(tx):
            tx.book(5)
            with contextlib.suppress(asyncio.CancelledError):
                call(run)

        db.step(run, "debit", debit)

    with pytest.raises(JobFailedError, match=r"invalid_step.*runs in a transaction"):
        result(job)
    assert db.booked() == []


def nested(levels):
    return json.loads("[" * levels + "]" * levels)


@pytest.mark.parametrize(
    ("largest", "refused"),
    [(1.0, float("nan")), ("x" * 1_044_000, "x" * 1_045_000), (nested(127), nested(128))],
    ids=["nan", "size", "depth"],
)
def test_a_result_that_cannot_be_stored_is_not_committed(app, kind, db, result, largest, refused):
    @app.job(kind, version=1)
    def job(run, _):
        db.step(run, "largest", lambda tx: tx.book(1) and largest)
        db.step(run, "refused", lambda tx: tx.book(2) and refused)

    with pytest.raises(JobFailedError, match=r"output_refused.*'refused'"):
        result(job)
    assert db.booked() == [1]


def test_a_wrong_result_is_not_committed_even_without_a_version(app, kind, db, result):
    @app.job(kind)
    def job(run, _):
        db.step(run, "debit", lambda tx: tx.book(1) and {1: "a", "1": "b"})

    with pytest.raises(JobFailedError, match=r"output_refused.*two keys"):
        result(job)
    assert db.booked() == []


def test_autocommit_is_rejected(app, kind, open_db, result):
    db = open_db("psycopg", isolation_level="AUTOCOMMIT")
    with pytest.raises(JobFailedError, match=r"invalid_step.*AUTOCOMMIT"):
        result(app.job(kind)(lambda run, _: db.step(run, "debit", book)))


@on("django")
def test_django_rejects_a_step_inside_atomic(app, kind, db, result):
    job = app.job(kind)(lambda run, _: transaction.atomic(db.step)(run, "debit", book))
    with pytest.raises(JobFailedError, match=r"invalid_step.*open transaction of the Django"):
        result(job)


# The look for a result, before a failure or an interruption is recorded.


@pytest.mark.parametrize(
    "options", [{"once": True}, {"estimate": {"cents": 5}}], ids=["once", "budget"]
)
def test_a_permit_that_would_be_denied_does_not_hide_the_result(
    app, kind, db, result, lose_result, options
):
    lose_result()
    job = app.job(kind, version=1)(lambda run, _: db.step(run, "debit", book, **options))
    assert result(job, budget={"cents": 5}) == 5
    assert db.booked() == [5]


@both_modes
@pytest.mark.parametrize(("db", "depth"), [("psycopg", 0), ("asyncpg", 2)], indirect=["db"])
def test_the_cleanup_of_a_canceled_job_learns_of_the_commit(
    app, kind, db, result, lose_result, version, depth
):
    async def debit(run, depth):
        if depth:
            return await run.step("outer", debit, run, depth - 1)
        return await db.step(run, "debit", book)

    @app.job(kind, version=version)
    async def job(run, _):
        await debit(run, depth)
        try:
            await db.step(run, "credit", fail)
        except asyncio.CancelledError:
            with run.cleanup():
                await db.step(run, "refund", lambda tx: tx.book(-5))
            raise

    lose_result(then=lambda attempt: app.sync.cancel(attempt.lease.job_id))
    with pytest.raises(JobFailedError, match="cancelled"):
        result(job, cleanup_timeout=60)
    assert db.booked() == [-5, 5]


def test_a_canceled_map_enters_the_item_that_has_committed(app, kind, db, result, lose_result):
    @app.job(kind)
    async def job(run, _):
        debited = []

        async def debit(index):
            if index > 0:
                debited.append(await db.step(run, "debit", book))
            elif run.attempt > 1:  # the replay is canceled in an earlier item
                await run.step("new", int)

        try:
            await run.map("each", range(3), debit, limit=1)
        except asyncio.CancelledError:
            with run.cleanup():
                await db.step(run, "refund", lambda tx: tx.book(-sum(debited)))
            raise

    lose_result(then=lambda attempt: app.sync.cancel(attempt.lease.job_id))
    with pytest.raises(JobFailedError, match="cancelled"):
        result(job, cleanup_timeout=60)
    assert db.booked() == [-5, 5]


@both_modes
@pytest.mark.parametrize("committed", [True, False])
@on("asyncpg")
def test_a_step_that_is_canceled_before_its_run_looks_for_the_result(
    cluster, app, kind, db, start, lose_result, effects, version, committed
):
    @app.job(kind, version=version)
    async def job(run, _):
        if run.attempt == 1 and not committed:
            crash(run)
        step = asyncio.create_task(db.step(run, "debit", book))
        if run.attempt > 1 and not effects:  # a timeout would not strike a replay either
            effects.append("canceled")
            await asyncio.sleep(0)
            step.cancel()
        try:
            return await step
        except asyncio.CancelledError:
            return await run.step("fallback", lambda: "fallback")

    if committed:
        lose_result()
    submitted = start(job)
    assert app.sync.result(submitted, timeout=20) == (5 if committed else "fallback")
    assert db.booked() == [5] * committed
    kinds = [each["kind"] for each in history(cluster.addrs[0], submitted.id)]
    assert ("interrupted" in kinds) != committed


@on("asyncpg")
def test_a_cancellation_during_the_commit_gives_the_result(app, kind, db, result, monkeypatch):
    dialect, steps = db.engine.sync_engine.dialect, []
    commit = dialect.do_commit

    def hang(connection):
        monkeypatch.setattr(dialect, "do_commit", commit)
        commit(connection)
        steps[0].cancel()
        sqlalchemy.util.await_only(forever())

    @app.job(kind, version=1)
    async def job(run, _):
        steps.append(asyncio.create_task(db.step(run, "debit", book)))
        try:
            return await steps[-1]
        except asyncio.CancelledError:
            return "undone"

    monkeypatch.setattr(dialect, "do_commit", hang)
    assert result(job) == 5
    assert db.booked() == [5]


@on("asyncpg")
def test_a_cancellation_in_the_backoff_looks_for_the_result(app, kind, db, result):
    def unavailable(tx):
        raise OSError

    @app.job(kind, version=1)
    async def job(run, _):
        attempt = run._attempt
        step = asyncio.create_task(db.step(run, "debit", unavailable, backoff=Backoff(first=1.9)))
        while not step.done() and not attempt.advancer.waiters:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        if step.cancel():
            insert = "INSERT INTO holdfast_steps VALUES (:key, :id, 'debit', '5')"
            db.server.rows(insert, key=attempt.idempotency_key("debit"), id=run.job_id)
        with contextlib.suppress(asyncio.CancelledError):
            return await step

    assert result(job) == 5


@on("psycopg", "asyncpg")
def test_a_run_that_outlives_its_timeout_does_not_commit(app, kind, db, result):
    @app.job(kind, version=1)
    async def job(run, _):
        def slow(tx):
            tx.book(5)
            with contextlib.suppress(asyncio.CancelledError):
                while not run._where.frame.interrupted:
                    tx.execute("SELECT pg_sleep(0.01)")

        def slow_thread(tx):
            tx.book(5)
            eventually(lambda: run._where.frame.interrupted)

        function = slow if hasattr(db.engine, "sync_engine") else slow_thread
        await db.step(run, "debit", function, timeout=0.2, attempts=1)

    with pytest.raises(JobFailedError, match="step_timeout"):
        result(job)
    assert db.booked() == []


@on("psycopg", "asyncpg", "django")
def test_a_timeout_stops_a_running_statement(app, kind, db, result):
    @app.job(kind, version=1)
    async def job(run, _):
        await db.step(
            run, "sleep", lambda tx: tx.execute("SELECT pg_sleep(600)"), timeout=0.2, attempts=1
        )

    with pytest.raises(JobFailedError, match="step_timeout"):
        result(job)


@pytest.mark.parametrize(("own", "applied"), [("0", "1min"), ("1h", "1min"), ("50s", "50s")])
def test_a_shorter_statement_timeout_is_retained(app, kind, open_db, result, own, applied):
    db = open_db("psycopg", connect_args={"options": f"-c statement_timeout={own}"})

    def show(tx):
        return tx.execute("SHOW statement_timeout").scalar()

    job = app.job(kind, version=1)(lambda run, _: db.step(run, "show", show, timeout=60))
    assert result(job) == applied


@on("psycopg-session", "asyncpg", "django")
def test_the_function_may_change_the_role_and_the_search_path(app, kind, db, result):
    def as_tenant(tx):
        tx.book(5)
        tx.execute("SET LOCAL search_path = tenant")
        tx.execute("SET LOCAL ROLE pg_monitor")

    @app.job(kind, version=1)
    async def job(run, _):
        await db.step(run, "debit", as_tenant, attempts=1)

    result(job)
    assert db.booked() == [5]


@on("psycopg", "asyncpg")
def test_anyio_cancels_a_step_only_once(app, kind, db, result, monkeypatch, effects):
    note_canceled = Attempt.note_canceled

    def count(attempt, call):
        effects.append("canceled")
        note_canceled(attempt, call)

    @app.job(kind, version=1)
    async def job(run, _):
        loop = asyncio.get_running_loop()

        def debit(tx):
            tx.book(5)
            loop.call_soon_threadsafe(scope.cancel)
            while not effects:
                tx.execute("SELECT pg_sleep(0.01)")

        with anyio.CancelScope() as scope:
            await db.step(run, "debit", debit)
        return scope.cancelled_caught

    monkeypatch.setattr(Attempt, "note_canceled", count)
    assert result(job) is True
    assert db.booked() == []
    assert len(effects) == 2  # for the function, and for the look


def test_the_look_waits_for_a_commit_in_flight(app, kind, db, start):
    with db.server.engine.connect() as stale, ThreadPoolExecutor(1) as stale_worker:

        def store(row):
            stale.execute(text("SELECT holdfast_begin_step(:key, :id, 'debit')"), row)
            stale.execute(text("UPDATE holdfast_steps SET result = '7' WHERE key = :key"), row)

        @app.job(kind)
        def job(run, _):
            row = {"key": run._attempt.idempotency_key("debit"), "id": run.job_id}
            stale_worker.submit(store, row).result()  # the job must have no transaction open
            return db.step(run, "debit", book, estimate={"cents": 2})  # which is denied

        submitted = start(job, budget={"cents": 1})
        sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        eventually(lambda: db.server.rows(sleeping))
        stale.commit()
    assert app.sync.result(submitted, timeout=20) == 7


@pytest.mark.parametrize("problem", ["down", "no tables"])
def test_nothing_is_recorded_without_the_database(
    cluster, app, kind, open_db, start, monkeypatch, problem
):
    def refuse(*_):
        raise ConnectionRefusedError

    db = open_db("psycopg", connect_args={"options": "-c search_path=empty"})
    if problem == "down":
        event.listen(db.engine, "do_connect", refuse)
        monkeypatch.setattr(_step_rows, "_LOOK_SECONDS", 0.1)
    job = app.job(kind, version=1)(lambda run, _: db.step(run, "debit", book, attempts=1))
    submitted = start(job, attempts=2, backoff=AT_ONCE)
    with pytest.raises(JobFailedError, match="database_unavailable") as raised:
        app.sync.result(submitted, timeout=20)
    assert ("holdfast outbox schema" in raised.value.message) == (problem == "no tables")
    assert app.sync.get(submitted).attempts == 2
    assert history(cluster.addrs[0], submitted.id) == []


@on("sqlite")
def test_a_step_waits_for_the_cluster_without_the_lock(cluster, kind, db, monkeypatch):
    locked = []

    def unavailable_twice(method, request):
        if method != "CheckFence":
            return None
        locked.append(db.engine.pool.checkedout() > 0)
        return error(503, "Unavailable") if len(locked) < 3 else None

    call = Transport.call

    def try_once(transport, method, request, timeout):
        if method == "CheckFence":
            return transport.send(method, json.dumps(request).encode(), 20)
        return call(transport, method, request, timeout)

    monkeypatch.setattr(Transport, "call", try_once)
    with proxy(cluster.urls[0], intercept=unavailable_twice) as url:
        app = Holdfast(url)
        job = app.job(kind, version=1)(lambda run, _: db.step(run, "debit", book, attempts=1))
        with running(app):
            assert app.sync.result(app.sync.submit(job, None), timeout=20) == 5
    assert locked == [True, False, False, True]


def test_a_job_is_not_suspended_during_a_look(app, kind, db, result, monkeypatch):
    read, consider = _step_rows.StepRow._read, Advancer._consider_suspension
    looking, verdicts = threading.Event(), []

    async def note(advancer):
        if not looking.is_set():
            return None
        verdicts.append(await consider(advancer))
        if len(verdicts) == 3:
            looking.clear()
        return verdicts[-1]

    def slow_read(row):
        looking.set()
        eventually(lambda: len(verdicts) == 3 or any(verdicts))
        return read(row)

    @app.job(kind, version=1)
    async def job(run, _):
        run._attempt.delays = dataclasses.replace(run._attempt.delays, grace=0, patience=0)
        waiting = asyncio.create_task(run.wait_for("never", bool))
        amount = await db.step(run, "debit", book, once=True)
        waiting.cancel()
        return amount

    monkeypatch.setattr(Advancer, "_consider_suspension", note)
    monkeypatch.setattr(_step_rows.StepRow, "_read", slow_read)
    assert result(job) == 5
    assert verdicts == [None] * 3


def test_a_stale_worker_is_fenced_even_after_the_row_is_deleted(cluster, app, kind, db, effects):
    """The stale worker still trusts its lease, as after a pause of its whole machine."""
    paused, resume, stopped = threading.Event(), threading.Event(), threading.Event()

    def pretend(method, request):
        if method == "HeartbeatJobs" and paused.is_set():
            return 200, {"statuses": [{"state": "running"} for _ in json.loads(request)["leases"]]}
        return None

    def stale_job(run, _):
        run._attempt.lease.renewed_at = float("inf")
        paused.set()
        resume.wait()
        try:
            db.step(run, "debit", lambda tx: effects.append(tx.book(1)))
        finally:
            stopped.set()

    # A strict job would store its trace before the step, and be fenced by that.
    app.job(kind)(lambda run, _: db.step(run, "debit", book))
    with proxy(cluster.urls[0], intercept=pretend) as url:
        stale = Holdfast(url)
        submitted = app.sync.submit(stale.job(kind)(stale_job), None, backoff=AT_ONCE)
        with running(stale, concurrency=1, lease_ttl=1), contextlib.ExitStack() as stack:
            stack.callback(resume.set)
            assert paused.wait(20)
            with cluster.worker(app):
                assert app.sync.result(submitted, timeout=20) == 5
            db.server.rows("DELETE FROM holdfast_steps WHERE job_id = :id", id=submitted.id)
            resume.set()
            assert stopped.wait(20)
    assert (effects, db.booked()) == ([], [5])
