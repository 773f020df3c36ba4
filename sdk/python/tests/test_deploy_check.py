"""What only Python has of the deploy check. sdk/scenarios tests the rest, in all languages."""

import contextlib
import json
import os
import sqlite3
import subprocess
import sys

import checked_worker
import pytest
from support import cli, eventually

from holdfast_sdk import Holdfast
from holdfast_sdk.testing import find_binary, replay


def is_idle(app, job):
    return app.sync.get(job).view.phase in ("waiting", "backing_off")


def test_check_runs_nothing_but_the_recorded_path(cluster, app, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "app.db")) as database:
        database.executescript(cli("outbox", "schema", "sqlite"))
    definitions = checked_worker.define(app, tmp_path)
    with cluster.worker(app):
        jobs = {name: app.sync.submit(each, None) for name, each in definitions.items()}
        for job in jobs.values():
            eventually(lambda job=job: is_idle(app, job))
    stored = (tmp_path / "app.db").read_bytes()

    flags = [f"--addrs={cluster.addrs[0]}", "--output=json"]
    flags += [f"--kind={job.kind}" for job in jobs.values()]
    done = subprocess.run(
        [find_binary(), "job", "check", *flags, "--", sys.executable, checked_worker.__file__],
        env=os.environ | {"DEPLOY_DIRECTORY": str(tmp_path)},
        capture_output=True,
        timeout=120,
    )

    report = json.loads(done.stdout)
    assert report["counts"] == {"ok": len(jobs) - 1, "fails": 1}, report
    [finding] = report["findings"]
    assert finding["id"] == jobs["retyped"].id
    assert finding["message"].startswith("step_changed")
    assert done.returncode == 8
    assert sorted(each.name for each in tmp_path.iterdir()) == ["app.db", "finally"]
    assert (tmp_path / "app.db").read_bytes() == stored


@pytest.fixture(scope="module")
def histories(cluster):
    """Those of a strict and a lenient job that have completed with the steps a and b."""
    app, exported = Holdfast(cluster.urls), {}
    for kind, version in ("replayed-strict", 1), ("replayed-lenient", None):
        app.job(kind, version=version)(handler_of("ab", []))
    with cluster.worker(app):
        for kind in ("replayed-strict", "replayed-lenient"):
            job = app.sync.submit(kind, None)
            app.sync.result(job)
            exported[kind] = cli(
                "job", "history", job.id, "--output=json", "--addrs", cluster.addrs[0]
            )
    return exported


def handler_of(names, effects):
    async def handler(run, _):
        for name in names:
            await run.step(name, effects.append, name)

    return handler


def test_replay_accepts_unchanged_code_and_restores_the_connection(histories, app, effects):
    app.job("replayed-strict", version=2)(handler_of("ab", effects))
    replay(app, histories["replayed-strict"].encode())
    assert effects == []
    assert app.sync.submit("replayed-other", None).state == "running"


@pytest.mark.parametrize(
    ("kind", "version", "names", "problem"),
    [
        ("replayed-strict", 1, "ba", "diverges: the replay called 'b', but .*'a'"),
        ("replayed-strict", None, "ab", "too_old"),
        ("replayed-lenient", None, "ac", 'repeats: "c" would run'),
        ("replayed-lenient", None, "abc", 'repeats: "c" would run'),
        ("replayed-lenient", None, "a", 'unused: .*"b"'),
    ],
)
@pytest.mark.usefixtures("short_expiry")
def test_replay_raises_the_verdict(histories, app, effects, kind, version, names, problem):
    app.job(kind, version=version)(handler_of(names, effects))
    with pytest.raises(AssertionError, match=problem):
        replay(app, histories[kind])
    assert effects == []


def test_replay_rejects_what_it_cannot_check(histories, app):
    with pytest.raises(ValueError, match="no handlers"):
        replay(app, histories["replayed-strict"])

    @app.job("replayed-lenient")
    async def submits(run, _):
        await app.submit("other", None)

    with pytest.raises(AssertionError, match=r"unchecked: .*SubmitJobs is not allowed"):
        replay(app, histories["replayed-lenient"])
    with pytest.raises(AssertionError, match="no handler for this kind"):
        replay(app, histories["replayed-strict"])
    with pytest.raises(ValueError, match="not the output of"):
        replay(app, "{}")
