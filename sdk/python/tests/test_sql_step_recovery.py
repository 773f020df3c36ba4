"""SQL steps after a restore of the cluster, and before a failover of the database. Spec 14.4."""

import time

import pytest
from databases import ALL, on
from sqlalchemy import NullPool, create_engine, text
from support import eventually

from holdfast_sdk import JobFailedError
from holdfast_sdk._transport.transport import Transport

# The relay may wait too, but only a step holds this kind of lock.
WAITING = """SELECT pid FROM pg_stat_activity JOIN pg_locks USING (pid)
WHERE wait_event = 'SyncRep' AND locktype = 'advisory' AND objsubid = 1 AND pid <> :other"""
LOST_ROW = """INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id)
VALUES (:id, :id, 'book', '7', 'the lost cluster')"""


def set_standby_names(server, names):
    engine = create_engine(server.engine.url, poolclass=NullPool, isolation_level="AUTOCOMMIT")

    def execute(statement):
        with engine.connect() as connection:
            result = connection.execute(text(statement))
            return result.scalar() if result.returns_rows else None

    execute(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
    execute("SELECT pg_reload_conf()")
    # Once a new connection has the setting, the server has signaled all its processes.
    eventually(lambda: execute("SHOW synchronous_standby_names") == names)
    execute("CHECKPOINT")  # it is the checkpointer that tells commits to wait


@on("psycopg", "psycopg-session", "psycopg_async", "asyncpg-session", "django")
def test_a_row_is_trusted_only_once_the_standby_has_it(app, kind, db, start, request):
    @app.job(kind, version=1)
    async def job(run, _):
        return await db.step(run, "replicated", lambda tx: tx.book(5), attempts=1)

    rows = db.server.rows
    request.addfinalizer(lambda: set_standby_names(db.server, ""))
    set_standby_names(db.server, "*")
    submitted = start(job)
    [(first,)] = eventually(lambda: rows(WAITING, other=0))
    rows("SELECT pg_terminate_backend(:pid)", pid=first)
    [(second,)] = eventually(lambda: rows(WAITING, other=first))
    state = app.sync.get(submitted).state
    rows("SELECT pg_cancel_backend(:pid)", pid=second)  # looks like the standby's response
    assert state == "running"
    assert app.sync.result(submitted, timeout=20) == 5
    assert db.booked() == [5]


@on(*ALL)
def test_a_job_that_is_created_again_after_a_restore_does_not_commit_again(
    app, kind, db, result, monkeypatch
):
    call, restored = Transport.call, {}

    async def in_restored_cluster(transport, method, *args, **options):
        response = await call(transport, method, *args, **options)
        return response | restored if method == "CheckFence" else response

    monkeypatch.setattr(Transport, "call", in_restored_cluster)

    @app.job(kind, version=1)
    async def job(run, _):
        return await db.step(run, "book", lambda tx: tx.book(5))

    def run_beside_a_row(name, backup_in):
        db.server.rows(LOST_ROW, id=f"{kind}-{name}")
        restored["restored_from_ms"] = int((time.time() + backup_in) * 1000)
        return result(job, id=f"{kind}-{name}", attempts=1)

    with pytest.raises(JobFailedError, match="has already committed") as failed:
        run_beside_a_row("after-the-backup", -60)
    assert (failed.value.code, db.booked()) == ("step_changed", [])
    assert run_beside_a_row("before-the-backup", 60) == 5
