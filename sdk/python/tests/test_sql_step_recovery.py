"""SQL steps after a restore of the cluster, and before a failover of the database. Spec 14.4."""

import time

import pytest
from databases import ALL, on
from support import eventually

from holdfast_sdk import JobFailedError
from holdfast_sdk._transport.transport import Transport

REQUIRE_STANDBY = """
CREATE OR REPLACE FUNCTION require_standby() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN SET LOCAL synchronous_commit = on; RETURN NULL; END $$;
CREATE TRIGGER require_standby AFTER UPDATE ON holdfast_steps
FOR EACH ROW WHEN (NEW.path = 'replicated' AND NEW.settled_at IS NULL)
EXECUTE FUNCTION require_standby()"""
WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND pid <> :other"
LOST_ROW = """INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id)
VALUES (:id, :id, 'book', '7', 'the lost cluster')"""


@on("psycopg", "psycopg-session", "psycopg_async", "asyncpg-session", "django")
def test_a_row_is_trusted_only_once_the_standby_has_it(app, kind, db, start, request):
    @app.job(kind, version=1)
    async def job(run, _):
        return await db.step(run, "replicated", lambda tx: tx.book(5), attempts=1)

    rows = db.server.rows
    rows(REQUIRE_STANDBY)
    request.addfinalizer(lambda: rows("DROP TRIGGER require_standby ON holdfast_steps"))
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
