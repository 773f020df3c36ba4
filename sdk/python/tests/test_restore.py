"""Jobs that repeat their paths with other messages, as after a restore. Spec 9.3 and 14.4."""

import pytest
from databases import on

from holdfast_sdk import JobFailedError
from holdfast_sdk._jobs.journal import idempotency_key

COPY_ROW = """INSERT INTO holdfast_steps (key, job_id, path, result, cluster_id, fingerprint)
SELECT :key, :job, path, result, cluster_id || :suffix, fingerprint
FROM holdfast_steps WHERE job_id = :lost"""


@on("psycopg", "aiosqlite")
def test_a_sql_step_does_not_return_the_result_of_a_lost_message(cluster, app, kind, db):
    lost, suffix = None, ""

    @app.job(kind, version=1, attempts=1)
    async def job(run, _):
        amount = await run.wait_for("amount", int)
        if lost:
            key = run._attempt.idempotency_key("book")
            db.server.rows(COPY_ROW, key=key, job=run.job_id, suffix=suffix, lost=lost.id)
        return await db.step(run, "book", lambda tx: tx.book(amount))

    def send(amount, input=None):
        submitted = app.sync.submit(job, input)
        app.sync.signal(submitted.id, "amount", amount)
        return submitted

    with cluster.worker(app):
        first = send(5)
        assert app.sync.result(first, timeout=20) == 5
        lost = first
        # Without a restore, only another branch can have changed the fingerprint.
        assert app.sync.result(send(7), timeout=20) == 5
        suffix = " before the restore"
        assert app.sync.result(send(5), timeout=20) == 5
        # One at a time, because COPY_ROW would block the loop on which a step holds the lock.
        for amount, input in (7, None), (5, "another input"):
            with pytest.raises(JobFailedError, match="before the cluster was restored") as failed:
                app.sync.result(send(amount, input), timeout=20)
            assert failed.value.code == "step_changed"
    assert db.booked() == [5]


@pytest.mark.parametrize(
    ("version", "title", "numbered"), [(None, "", False), (None, "Pay?", True), (1, "", True)]
)
def test_the_key_of_a_send_has_the_number(app, kind, result, effects, version, title, numbered):
    @app.job(kind, version=version)
    async def job(run, _):
        async def send(number):
            inner = await run.step("mail", lambda: run.idempotency_key)
            step = "ok/send 2" if effects else "ok/send"
            suffix, epoch = f"\n{number}" if numbered else "", run._attempt.lease.job["epoch"]
            paths = step + suffix, f"{step}/mail{suffix}"
            wanted = [idempotency_key(run.job_id, epoch, path) for path in paths]
            effects.append([run.idempotency_key, inner] == wanted)
            await app.answer(run.job_id, True if len(effects) > 1 else [], number=number)

        return await run.ask("ok", bool, send, timeout=3600, title=title)

    assert result(job) is True
    assert effects == [True, True]
