import asyncio
import json
import threading

import pytest
from support import both_sorts, eventually, proxy, running

from holdfast_sdk import Holdfast, JobFailedError, Submission
from holdfast_sdk._leasing import prefetch as _prefetch


@pytest.fixture(autouse=True)
def _any_handler_is_short(monkeypatch):
    monkeypatch.setattr(_prefetch, "_HORIZON_SECONDS", 600)


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(_prefetch, "_MAX_WAIT_SECONDS", 600)


class Traffic:
    """What a worker has sent through a proxy."""

    def __init__(self):
        self.polls, self.leased, self.unstarted, self.renewed = [], [], [], set()

    def note(self, method, request, response):
        request = json.loads(request)
        if method == "PollJobs":
            self.polls.append(request)
            self.leased += [a["lease"]["job_id"] for a in json.loads(response).get("attempts", [])]
        elif method == "FinishJobs":
            self.unstarted += [
                a["lease"]["job_id"] for a in request["attempts"] if "unstarted" in a
            ]
        elif method == "HeartbeatJobs" and request["lease_ms"]:
            self.renewed |= {lease["job_id"] for lease in request["leases"]}


@pytest.fixture
def traffic():
    return Traffic()


@pytest.fixture
def app(cluster, traffic):
    with proxy(cluster.urls[0], traffic.note) as url:
        yield Holdfast(url)


class Backlog:
    """Two quick jobs, and then six that wait for a gate. Each returns its attempt."""

    def __init__(self, app, kind, block_loop_when=None, sort="job"):
        self.app, self.gate, self.started = app, threading.Event(), []

        async def job(run, _):
            self.started.append(run.job_id)
            if len(self.started) > 2:
                await asyncio.to_thread(eventually, block_loop_when or self.gate.is_set)
                assert self.gate.wait(20)
            return run.attempt

        async def workflow(run, _):
            return await run.step("work", job, run, None)

        handler = app.job(kind)(job) if sort == "job" else app.workflow(kind)(workflow)
        self.jobs = app.sync.submit_many(Submission(handler, None) for _ in range(8))

    def attempts(self):
        self.gate.set()
        return [self.app.sync.result(job, timeout=20) for job in self.jobs]


def test_it_is_off_by_default(app, kind, traffic):
    backlog = Backlog(app, kind)
    with running(app, concurrency=2):
        assert backlog.attempts() == [1] * 8
    assert not any("prefetch" in poll or poll["limit"] > 2 for poll in traffic.polls)


@both_sorts
def test_a_job_is_returned_uncounted_even_from_a_blocked_loop(app, kind, traffic, sort):
    backlog = Backlog(app, kind, block_loop_when=lambda: len(traffic.leased) >= 8, sort=sort)
    with running(app, concurrency=2, prefetch=True):
        eventually(lambda: len(traffic.unstarted) >= 4)
        assert len(backlog.started) <= 4
        assert backlog.attempts() == [1] * 8
    assert {poll["wait_ms"] for poll in traffic.polls if "prefetch" in poll} == {0}


@pytest.mark.usefixtures("patient")
@both_sorts
def test_waiting_jobs_are_renewed_and_returned_in_a_drain(app, kind, traffic, sort):
    backlog = Backlog(app, kind, sort=sort)
    with running(app, concurrency=2, prefetch=True, lease_ttl=3, drain_timeout=20) as worker:
        eventually(lambda: len(backlog.started) == 4)
        waiting = {job.id for job in backlog.jobs} - set(backlog.started)
        eventually(lambda: waiting <= traffic.renewed)
        worker.stop()
        eventually(lambda: set(traffic.unstarted) == waiting)
        backlog.gate.set()
    assert len(backlog.started) == 4
    with running(app):
        assert backlog.attempts() == [1] * 8


@pytest.mark.usefixtures("patient")
def test_a_workflow_that_is_canceled_while_it_waits_starts_no_step(app, kind, traffic):
    backlog = Backlog(app, kind, sort="workflow")
    with running(app, concurrency=2, prefetch=True, lease_ttl=3) as worker:
        eventually(lambda: len(backlog.started) == 4 and len(traffic.leased) == 8)
        canceled = traffic.leased[-1]
        app.sync.cancel(canceled, reason="too late")
        eventually(lambda: any(lease.cancel_reason for lease in worker._leases._held.copy()))
        backlog.gate.set()
        with pytest.raises(JobFailedError, match="too late"):
            app.sync.result(canceled, timeout=20)
    assert canceled not in backlog.started


@pytest.mark.parametrize(("options", "most"), [({}, 402), ({"attempts": 1}, 2)])
def test_unstored_results_free_their_slots_within_a_bound(cluster, kind, traffic, options, most):
    storing, ran, count = threading.Event(), [], most + 20

    def intercept(method, _):
        if method == "FinishJobs":
            storing.wait(20)

    with proxy(cluster.urls[0], traffic.note, intercept) as url:
        app = Holdfast(url)

        @app.job(kind)
        async def job(run, _):
            ran.append(run.job_id)

        app.sync.submit_many(Submission(job, None, **options) for _ in range(count))
        with running(app, concurrency=2, prefetch=True, drain_timeout=20):
            eventually(lambda: len(ran) >= min(most, 258))
            app.sync.get(ran[0])  # gives a worker without a bound the time to exceed it
            assert len(traffic.leased) <= most
            storing.set()
            eventually(lambda: len(ran) == count)
    assert len(set(ran)) == count
