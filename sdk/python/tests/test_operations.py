import asyncio
import dataclasses
import json
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from support import error, eventually, proxy

from holdfast_sdk import (
    Backoff,
    ClusterError,
    Holdfast,
    JobFailedError,
    PermanentError,
    Submission,
)

HOUR = timedelta(hours=1)


@pytest.fixture
def lossy(cluster):
    """A client that loses the first response to each write."""
    seen = set()

    def lose_first(_, request, __):
        if not {"session", "request_id"} & json.loads(request).keys() or request in seen:
            return None
        seen.add(request)
        return "drop"

    with proxy(cluster.urls[0], lose_first) as url:
        yield Holdfast(url).sync
    assert seen


@pytest.fixture
def failed(app, kind, start, effects):
    """A job whose second step has failed, and fails only once."""

    @app.job(kind)
    def job(run, input):
        run.step("first", effects.append, "first")
        run.step("second", second)
        return input

    def second():
        effects.append("second")
        if effects.count("second") == 1:
            raise PermanentError("provider_down", "the provider is down")

    submitted = start(job, {"n": 2**63}, labels={"team": "a"})
    with pytest.raises(JobFailedError):
        app.sync.result(submitted, timeout=10)
    return submitted


def ids(jobs):
    return [job.id for job in jobs]


def test_jobs_fetches_all_pages(app, kind):
    submitted = app.sync.submit_many(Submission(kind, i, id=f"{kind}-{i:03}") for i in range(502))

    async def collect(**wanted):
        return [job.id async for job in app.jobs(kind=kind, **wanted)]

    assert ids(app.sync.jobs(kind=kind)) == asyncio.run(collect()) == ids(submitted)
    assert asyncio.run(collect(limit=501)) == ids(submitted)[:501]
    assert sorted(asyncio.run(collect(order="newest"))) == ids(submitted)
    assert ids(app.sync.jobs(kind=kind, limit=0)) == []


def test_jobs_reports_what_each_job_is_doing(app, cluster, kind):
    @app.job(kind, backoff=Backoff(first=HOUR))
    async def job(run, input):
        if input == "backing_off":
            raise OSError("down")
        await run.wait_for("go", bool)

    with cluster.worker(app):
        for phase in ("waiting", "backing_off"):
            app.sync.submit(job, phase, id=f"{kind}-{phase}")
            eventually(lambda phase=phase: ids(app.sync.jobs(kind=job, phase=phase)))
    app.sync.submit(job, None, id=f"{kind}-queued")

    listed = list(app.sync.jobs(kind=job))
    assert [each.view.phase for each in listed] == ["backing_off", "queued", "waiting"]
    assert listed == [dataclasses.replace(app.sync.get(each), input=None) for each in listed]
    assert ids(app.sync.jobs(kind=job, stuck=True)) == [f"{kind}-backing_off"]
    queue = app.sync.queues()[kind]
    assert (queue.ready, queue.waiting, queue.failing) == (1, 2, 1)


def test_jobs_filters_finished_jobs(app, kind, failed):
    now = datetime.now(UTC)
    found = list(app.sync.jobs(state="failed", kind=kind, code="provider_down", order="finished"))
    assert found == [dataclasses.replace(app.sync.get(failed), input=None)]
    assert ids(app.sync.jobs(kind=kind)) == []
    assert ids(app.sync.jobs(id_prefix=kind, finished_since=now - HOUR, roots=True)) == [failed.id]
    assert ids(app.sync.jobs(kind=kind, state="any", submitted_until=now - HOUR)) == []
    assert ids(app.sync.jobs(kind=kind, state="any", labels={"team": "b"})) == []
    assert ids(app.sync.jobs(kind=kind, state="any", handler_version=0)) == [failed.id]
    assert ids(app.sync.jobs(kind=kind, state="any", handler_version=1)) == []


@pytest.mark.parametrize(
    ("wanted", "message"),
    [
        ({"kind": ""}, "must not be empty"),
        ({"status": "failed"}, "no argument 'status'"),
        ({"state": "queued"}, "state must be one of"),
        ({"limit": -1}, "limit must be"),
        ({"handler_version": True}, "handler_version must be"),
        ({"submitted_since": datetime(2026, 1, 1)}, "with a time zone"),
    ],
)
def test_jobs_rejects_a_bad_filter(app, wanted, message):
    with pytest.raises((TypeError, ValueError), match=message):
        app.jobs(**wanted)


@pytest.mark.parametrize(
    ("repair", "options", "first_runs"),
    [("continue_job", {}, 1), ("continue_job", {"from_step": "first"}, 2), ("restart", {}, 2)],
)
def test_a_job_is_resumed_once(lossy, failed, effects, repair, options, first_runs):
    resumed = getattr(lossy, repair)(failed, reason="it is back", **options)
    assert resumed.id == failed.id
    assert lossy.result(resumed, timeout=10) == {"n": 2**63}
    assert Counter(effects) == {"first": first_runs, "second": 2}
    with pytest.raises(ClusterError, match="InvalidArgument"):
        lossy.continue_job(failed)


def test_force_is_sent_only_if_it_is_true(app, cluster, kind):
    requests = []

    def intercept(method, request):
        if method == "ContinueProcess":
            requests.append(json.loads(request)["how"])

    job = app.sync.submit(kind, None)
    with proxy(cluster.urls[0], intercept=intercept) as url:
        client = Holdfast(url).sync
        for repair in (client.continue_job, client.restart):
            for force in (False, True):
                app.sync.cancel(job)
                repair(job, force=force)
        with pytest.raises(TypeError, match="force"):
            client.continue_job(job, force="false")
    assert [how.get("force") for how in requests] == [None, True, None, True]


def test_continue_job_waits_while_the_job_is_busy(app, cluster, failed):
    rejections = [error(409, "Busy")] * 2

    def intercept(method, _):
        return rejections.pop() if method == "ContinueProcess" and rejections else None

    with proxy(cluster.urls[0], intercept=intercept) as url:
        Holdfast(url).sync.continue_job(failed)
    assert (rejections, app.sync.result(failed, timeout=10)) == ([], {"n": 2**63})


def test_retry_copies_a_finished_step_only_if_asked(app, lossy, kind, failed):
    with pytest.raises(ClusterError, match='the finished step "first"'):
        app.sync.retry(failed)
    copy = lossy.retry(failed, again=True)
    assert copy.id.startswith(f"{failed.id}-retry-")
    assert (copy.labels, copy.duplicate) == ({"team": "a"}, False)
    assert lossy.result(copy, timeout=10) == {"n": 2**63}
    repeat = asyncio.run(app.retry(failed))
    assert (repeat.id, repeat.duplicate) == (copy.id, True)
    others = [lossy.retry(failed, again=True), lossy.retry(copy, again=True)]
    assert {*ids(app.sync.jobs(kind=kind, state="any"))} == {*ids([failed, copy, *others])}


def test_retry_returns_the_continued_original(app, kind, caplog):
    job = app.sync.submit(kind, None)
    app.sync.signal(job, "go", True)
    app.sync.cancel(job)
    copy = app.sync.retry(job)
    assert "unread signals" in caplog.text
    app.sync.cancel(copy)
    app.sync.continue_job(job)
    retried = app.sync.retry(copy, include_once=True, reason="once more")
    assert (retried.id, retried.duplicate) == (job.id, True)


def test_retry_does_not_copy_a_completed_job(app, failed):
    app.sync.result(app.sync.continue_job(failed), timeout=10)
    stale = app.sync.retry(failed)
    assert (stale.id, stale.state, stale.duplicate) == (failed.id, "completed", True)


def test_retry_keeps_a_large_input_and_a_delay_which_a_second_retry_ends(app, kind):
    large = "x" * (2 << 20)
    job = app.sync.submit(kind, large, not_before=HOUR)
    app.sync.cancel(job)
    app.sync.cancel(app.sync.retry(job))
    copy = app.sync.get(app.sync.retry(f"{job.id}-retry-1"))
    assert (copy.id, copy.view.phase, copy.input == large) == (f"{job.id}-retry-2", "waiting", True)
    assert app.sync.retry(copy).id == copy.id
    assert ids(app.sync.jobs(kind=kind, phase="queued")) == [copy.id]


def test_retry_rejects_a_child_that_its_parent_would_not_read(app, kind, result):
    @app.job(f"{kind}-child")
    async def child(run, _):
        raise PermanentError("no")

    @app.job(kind)
    async def parent(run, _):
        await run.spawn("child", child, None)

    with pytest.raises(JobFailedError):
        result(parent)
    (job,) = app.sync.jobs(kind=child, state="failed")
    with pytest.raises(ClusterError, match="continue the parent"):
        app.sync.retry(job)
    assert app.sync.retry(job, again=True).id.startswith(f"{job.id}-retry-")


def test_set_changes_only_the_limits_that_it_names(lossy, kind):
    limits, key = lossy.limits, f"{kind}/ann"
    limits.set(f"{kind}/", each=True, concurrency=3, rate=(600, 60))
    limits.set(key, concurrency=0, unit_rates={"tokens": (9, HOUR)}, pausable_by=["a"], bytes=4096)
    status = limits.get(key)
    assert (status.concurrency, status.rate) == (0, (600, timedelta(minutes=1)))
    assert (status.unit_rates, status.pausable_by) == ({"tokens": (9, HOUR)}, ["a"])
    limits.set(key, rate=None, unit_rates=None)
    assert limits.get(key) == dataclasses.replace(status, rate=None, unit_rates={})
    limits.set(key, concurrency=None, bytes=None)
    assert (limits.get(key).concurrency, limits.get(key).bytes) == (None, None)
    limits.remove(key)
    assert [each.key for each in limits.list() if each.key.startswith(kind)] == [f"{kind}/"]
    limits.remove(f"{kind}/", each=True)
    assert limits.get(f"{kind}/", each=True) is None


def test_set_keeps_a_concurrent_change(app, cluster, kind):
    def overtake(method, _):
        if method == "SetLimit":
            app.sync.limits.set(kind, rate=(7, HOUR))

    with proxy(cluster.urls[0], intercept=overtake) as url:
        Holdfast(url).sync.limits.set(kind, concurrency=3)
    status = app.sync.limits.get(kind)
    app.sync.limits.remove(kind)
    assert (status.concurrency, status.rate) == (3, (7, HOUR))


def test_a_paused_key_throttles_its_jobs(app, kind):
    async def scenario():
        key = f"kind/{kind}"
        await app.limits.pause(key, reason="maintenance")
        job = await app.submit(kind, None)
        status = await app.limits.get(key)
        assert (status.paused.reason, status.throttled) == ("maintenance", 1)
        assert [each async for each in app.limits.list(key)] == [status]
        await app.limits.resume(key)
        assert (await app.get(job)).view.phase == "queued"

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("key", "limits", "message"),
    [
        ("customer/", {}, "each=True"),
        ("customer/*", {"each": True}, "looks like a prefix"),
        ("k", {"concurency": 1}, "no limit 'concurency'"),
        ("k", {"concurrency": 1.5}, "must be an int"),
        ("k", {"rate": 600}, "a count and a period"),
        ("k", {"rate": (600, 0)}, "must be positive"),
        ("k", {"pausable_by": "agent"}, "must be a list"),
    ],
)
def test_set_rejects_a_bad_limit(app, key, limits, message):
    with pytest.raises((TypeError, ValueError), match=message):
        app.sync.limits.set(key, **limits)


def test_a_schedule_is_paused_and_triggered_once(app, cluster, lossy, kind):
    @app.job(kind)
    async def report(run, day):
        return day

    def status():
        return next((each for each in lossy.schedules.list() if each.name == kind), None)

    app.schedule(kind, "@yearly", report, "today")
    with cluster.worker(app):
        assert eventually(status).cron == ["@yearly"]
        lossy.schedules.pause(kind, reason="month end")
        job = lossy.schedules.run(kind)
        assert lossy.result(job, timeout=10) == "today"
    assert ids(lossy.jobs(kind=kind, state="any")) == [job.id]
    assert (status().paused.reason, status().last_job_id) == ("month end", job.id)
    lossy.schedules.resume(kind)
    assert status().paused is None
