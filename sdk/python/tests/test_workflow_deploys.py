"""What each sort of deploy does to a workflow that is waiting, and what the check says of it."""

import asyncio
import re

import pytest
from support import await_suspension, cli, eventually, warnings_of

from holdfast_sdk import Holdfast, PermanentError, StepError
from holdfast_sdk._workflow import replay as _replay
from holdfast_sdk.testing import replay


def steps(run, *names, amount=20):
    return asyncio.gather(*(run.step(name, int, amount) for name in names))


async def original(run):
    await steps(run, "a", "b")
    await asyncio.sleep(0.001)
    await steps(run, "c")


async def reordered_within_a_turn(run):
    await asyncio.sleep(0)
    await steps(run, "b", "a")
    await asyncio.sleep(0.002)
    await steps(run, "c")


async def inside_a_timeout(run):
    await steps(run, "a", "b")
    async with asyncio.timeout(60):
        await asyncio.sleep(0.001)
        await steps(run, "c")


async def guarded_by_its_version(run):
    if run.handler_version >= 2:
        await steps(run, "new")
    await original(run)


async def renamed(run):
    await steps(run, "a", "z")


async def inserted(run):
    await steps(run, "new")
    await original(run)


async def inserted_before_the_wait(run):
    await original(run)
    await steps(run, "new")


async def removed(run):
    await steps(run, "a", "b")
    await asyncio.sleep(0.001)


async def without_the_sleep(run):
    await steps(run, "a", "b")
    await steps(run, "c")


async def made_sequential(run):
    await steps(run, "a")
    await steps(run, "b")


async def with_another_argument(run):
    await steps(run, "a", "b")
    await asyncio.sleep(0.001)
    await steps(run, "c", amount=21)


async def broken(run):
    raise KeyError("typo")


@pytest.fixture
def deploy(cluster, kind):
    def deploy(body, version=1):
        app = Holdfast(cluster.urls)

        @app.workflow(kind, version=version)
        async def job(run, _):
            await body(run)
            await run.wait_for("go", bool)
            await steps(run, "d", amount=version)
            await run.wait_for("end", bool)
            return run.handler_version

        return app

    return deploy


@pytest.fixture
def job(cluster, app, kind, deploy):
    """A job of the original code, which is about to be woken."""
    with cluster.worker(deploy(original)):
        job = app.sync.submit(kind, None)
        await_suspension(app, job)
    app.sync.signal(job, "go", True)
    return job


@pytest.fixture
def command(cluster, job):
    return lambda verb, *flags: cli("job", verb, job.id, "--addrs", cluster.addrs[0], *flags)


def finish(cluster, app, job):
    with cluster.worker(app):
        app.sync.signal(job, "end", True)
        return app.sync.result(job, timeout=20)


def divergence(cluster, app, job):
    with cluster.worker(app):
        eventually(lambda: app.sync.get(job).error_code == "replay_diverged")
    return app.sync.get(job).error_message


@pytest.mark.parametrize(
    ("body", "version", "warnings"),
    [
        (original, 1, 0),
        (reordered_within_a_turn, 1, 0),
        (inside_a_timeout, 1, 0),
        (guarded_by_its_version, 2, 0),
        (with_another_argument, 2, 1),
    ],
)
def test_compatible_deploy(cluster, deploy, job, command, body, version, warnings):
    new = deploy(body, version)
    replay(new, command("history", "--output=json"))
    assert finish(cluster, new, job) == 1
    assert len(warnings_of(cluster, job)) == warnings
    replay(new, command("history", "--output=json"))


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (renamed, "expected step 'b' in turn 0, but found step 'z' in turn 0"),
        (inserted, "but found step 'new' in turn 0"),
        (inserted_before_the_wait, "expected signal 'go' in turn 4, but found step 'new'"),
        (removed, "expected step 'c' in turn 3, but found signal 'go'"),
        (without_the_sleep, "but found step 'c' in turn 2"),
        (made_sequential, "expected step 'b' in turn 0, but found no further call"),
        (with_another_argument, "raise the version"),
        (broken, "has raised KeyError"),
    ],
)
# Covers G14.
def test_divergent_deploy_and_its_rollback(cluster, deploy, job, command, body, message):
    with pytest.raises(AssertionError, match=message):
        replay(deploy(body), command("history", "--output=json"))
    assert message in divergence(cluster, deploy(body), job)
    command("release")
    assert finish(cluster, deploy(original), job) == 1


@pytest.mark.parametrize("body", [with_another_argument, inserted, removed])
def test_a_lenient_job_gets_warnings(cluster, deploy, job, command, body):
    command("release", "--lenient")
    assert finish(cluster, deploy(body), job) == 1
    assert warnings_of(cluster, job)


def test_rolling_deploy(cluster, app, kind, deploy, job):
    """An old job passes between both versions, and a new one stays with the new workers."""
    old, new = deploy(original), deploy(guarded_by_its_version, 2)
    with cluster.worker(new):
        newer = app.sync.submit(kind, None)
        await_suspension(app, newer)
        await_suspension(app, job)
    app.sync.signal(newer, "go", True)
    attempts = app.sync.get(newer).attempts
    assert finish(cluster, old, job) == 1
    assert "'d' was recorded with other arguments, by version 2" in warnings_of(cluster, job)[0]
    assert app.sync.get(newer).attempts == attempts
    assert finish(cluster, new, newer) == 2


def test_a_divergence_advises_the_version_branch_first(cluster, deploy, job, command):
    message = divergence(cluster, deploy(inserted), job)
    assert re.search(r"handler_version.*--lenient.*cancel --force.*restart", message)
    command("release")
    assert finish(cluster, deploy(guarded_by_its_version, 2), job) == 1


def test_a_divergence_names_both_versions_of_python(cluster, deploy, job, monkeypatch):
    recorded = _replay.RUNTIME
    monkeypatch.setattr(_replay, "RUNTIME", "Python 4.0")
    message = divergence(cluster, deploy(renamed), job)
    assert f"recorded by {recorded}, and this worker has Python 4.0" in message


def test_the_check_finds_a_new_final_error(cluster, app, kind, deploy):
    async def rejects(run):
        raise PermanentError("invalid")

    with cluster.worker(deploy(lambda run: asyncio.sleep(600))):
        job = app.sync.submit(kind, None)
        await_suspension(app, job)
    history = cli("job", "history", job.id, "--addrs", cluster.addrs[0], "--output=json")
    with pytest.raises(AssertionError, match="fails: invalid"):
        replay(deploy(rejects), history)


def test_the_check_accepts_a_final_error_that_follows_a_stored_failure(cluster, app, kind, deploy):
    def decline():
        raise PermanentError("declined")

    async def translates(run, pause=0):
        try:
            await run.step("charge", decline)
        except StepError:
            await asyncio.sleep(pause)
            raise PermanentError("unpaid") from None

    # The pause leaves the journal of a worker that has crashed just before the job's end.
    with cluster.worker(deploy(lambda run: translates(run, pause=600))):
        job = app.sync.submit(kind, None)
        await_suspension(app, job)
    history = cli("job", "history", job.id, "--addrs", cluster.addrs[0], "--output=json")
    replay(deploy(translates), history)
