"""Transactions of Django and SQLAlchemy around steps. The cases are in transaction_worker.py."""

import contextlib
import os
import sqlite3
import subprocess
import sys
import uuid
from pathlib import Path

import pytest
from support import history, warnings_of

from holdfast_sdk import JobFailedError

AROUND_A_CALL = [
    "django_atomic",
    "django_second_database",
    "django_autocommit_turned_off",
    "django_atomic_in_outer_step",
    "django_async_atomic",
    "django_atomic_without_autocommit",
    "django_wait",
    "session_begin",
    "session_with_pending_object",
    "engine_begin",
    "connection_begin",
    "async_session_begin",
    "async_engine_begin",
]
LEFT_OPEN = [
    "django_late_commit",
    "django_async_no_commit",
    "session_late_commit",
    "session_late_flush",
    "session_changed_object",
    "session_changed_earlier_object",
    "session_write_in_query",
    "async_session_late_commit",
]
HARMLESS = [
    "django_atomic_in_each_step",
    "django_atomic_in_each_async_step",
    "django_commit_in_each_step",
    "session_commit_in_each_step",
    "session_in_each_async_step",
    "session_without_effect",
    "driver_commit_in_each_step",
    "async_race_in_step",
    "django_failed_rollback",
    "django_async_reconnect",
    "async_thread_local_session",
    "engine_with_autocommit",
    "async_beside_a_branch",
    "async_beside_a_step",
    "async_beside_a_job",
    "in_the_hosts_transaction",
]
PREFIX = f"test-{uuid.uuid4().hex[:8]}"


@pytest.fixture(scope="module")
def ledger(cluster, tmp_path_factory):
    """Runs the worker, and yields a function that returns the committed entries of a job."""
    directory = tmp_path_factory.mktemp("databases")

    def entries(job):
        with contextlib.closing(sqlite3.connect(directory / "ledger.db")) as database:
            rows = database.execute("select entry from ledger where job = ?", [job.id])
            return [entry for (entry,) in rows]

    command = [sys.executable, Path(__file__).with_name("transaction_worker.py"), directory, PREFIX]
    with subprocess.Popen(command, env=os.environ | {"HOLDFAST_HTTP": cluster.urls[0]}) as worker:
        try:
            yield entries
        finally:
            worker.kill()


def submit(app, mode, case):
    style = "async" if "async" in case else "sync"
    return app.sync.submit(f"{PREFIX}-{mode}-{style}", case)


def message_for(case):
    return "uncommitted writes" if case in LEFT_OPEN else "called in an open transaction"


@pytest.mark.parametrize("mode", ["strict", "lenient"])
@pytest.mark.parametrize("case", AROUND_A_CALL + LEFT_OPEN)
def test_a_job_fails_before_a_write_counts_as_done(cluster, app, ledger, case, mode):
    job = submit(app, mode, case)
    with pytest.raises(JobFailedError, match=f"invalid_step: .*{message_for(case)}"):
        app.sync.result(job, timeout=30)
    assert ledger(job) == []
    assert not any("debit" in entry["name"] for entry in history(cluster.addrs[0], job.id))


@pytest.mark.parametrize("case", HARMLESS)
def test_other_transactions_are_no_alarm(cluster, app, ledger, case):
    job = submit(app, "strict", case)
    app.sync.result(job, timeout=30)
    assert ledger(job) == ["debit", "credit"]
    assert warnings_of(cluster, job) == []
