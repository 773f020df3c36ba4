"""Concurrent submits and awaits share requests, and `execute` combines the two."""

import asyncio
import contextlib
import functools
import json
import socketserver
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import error, eventually, proxy, running

from holdfast_sdk import ClusterError, Holdfast, JobFailedError, PermanentError, Submission
from holdfast_sdk._client import client
from holdfast_sdk._runtime import io
from holdfast_sdk._transport import sharing


def together(*calls):
    """Starts calls in one turn of the I/O thread, and returns their results or errors."""

    async def gather():
        return await asyncio.gather(*calls, return_exceptions=True)

    return io.start(gather()).result(timeout=30)


def is_shared(request):
    return b'"independent"' in request or b'"job_ids"' in request


def sizes(requests):
    return [len(each.get("jobs") or each.get("job_ids") or [each]) for each in requests]


@pytest.fixture
def requests():
    return []


@pytest.fixture
def behind(cluster, requests, monkeypatch):
    """Returns an app whose requests are recorded by a proxy."""
    monkeypatch.setattr(socketserver.TCPServer, "request_queue_size", 64)
    with contextlib.ExitStack() as proxies:

        def connect(intercept=lambda *_: None, tamper=lambda *_: None, **options):
            def record(method, request):
                if body := json.loads(request):  # a client probes a slow node with an empty one
                    requests.append(body)
                return intercept(method, request)

            url = proxies.enter_context(proxy(cluster.urls[0], tamper, record))
            return Holdfast(url, **options)

        yield connect


@pytest.fixture
def double(app, kind):
    @app.job(kind)
    async def double(run, value):
        if value is None:
            raise PermanentError("no_value")
        return value * 2

    with running(app):
        yield double


def test_each_of_many_callers_gets_its_own_result(behind, requests, double):
    app = behind()
    assert together(*(app.execute(double, n) for n in range(70))) == list(range(0, 140, 2))
    assert sorted(sizes(each for each in requests if "jobs" in each)) == [6, 64]
    assert any("job_ids" in each for each in requests)


def test_a_burst_of_executes_wakes_the_io_thread_after_its_last_call(app, double, monkeypatch):
    thread, events = io._current(), []
    wake, caller = thread._wake, threading.current_thread()

    def record_wake():
        if threading.current_thread() is caller:
            events.append("wake")
        wake()

    async def execute(value):
        events.append("call")
        return await app.execute(double, value)

    async def burst():
        return await asyncio.gather(*map(execute, range(3)))

    monkeypatch.setattr(thread, "_wake", record_wake)
    assert asyncio.run(burst()) == [0, 2, 4]
    assert events[:4] == ["call", "call", "call", "wake"]


def test_calls_go_alone_under_a_mocked_clock(behind, requests, kind, monkeypatch):
    original = time.monotonic
    monkeypatch.setattr(time, "monotonic", functools.wraps(original)(lambda: original()))
    app = behind()
    together(app.submit(kind, 1), app.submit(kind, 2))
    assert sizes(requests) == [1, 1]


def test_a_submit_gets_the_error_that_it_would_get_alone(behind, requests, kind):
    app = behind()
    app.sync.submit(kind, 1, id=kind)
    ids = [kind, "x" * 5000, f"{kind}-new"]
    *errors, accepted = together(*(app.submit(f"{kind}-other", 2, id=id) for id in ids))
    assert accepted.id == ids[2]
    assert sizes(requests) == [1, 3]
    for id, shared in zip(ids, errors, strict=False):
        with pytest.raises(ClusterError) as alone:
            app.sync.submit(f"{kind}-other", 2, id=id)
        assert vars(shared) == vars(alone.value)


def test_a_missing_permission_affects_no_neighbor(connect, kind):
    app = connect(kind)
    denied, accepted = together(app.submit("forbidden", None), app.submit(kind, None))
    assert (denied.code, denied.definite, accepted.kind) == ("PermissionDenied", True, kind)


def test_awaits_keep_their_own_outcomes(app, behind, requests, double, kind):
    app.sync.execute(double, [1], id=kind)
    waiting = app.sync.submit(f"{kind}-idle", None)
    shared = behind()
    jobs = [kind, kind, waiting, f"{kind}-missing"]
    first, second, late, missing = together(*(shared.result(job, timeout=0) for job in jobs))
    assert first == second == [1, 1]
    assert first is not second
    assert isinstance(late, TimeoutError)
    assert missing.code == "NotFound"
    assert sizes(requests)[0] == 4


def test_a_timeout_or_cancellation_leaves_the_other_awaits(app, behind, requests, kind):
    job = app.sync.submit(kind, None)
    shared = behind()

    async def scenario():
        canceled, patient = (asyncio.create_task(shared.result(job)) for _ in range(2))
        with pytest.raises(TimeoutError):
            await asyncio.create_task(shared.result(job, timeout=0.05))
        await asyncio.to_thread(eventually, lambda: 2 in sizes(requests))
        canceled.cancel()
        await app.cancel(job)
        await patient

    assert isinstance(together(scenario())[0], JobFailedError)


def test_a_poll_without_callers_is_aborted(app, kind):
    jobs = app.sync.submit_many(Submission(kind, None) for _ in range(2))

    async def wait():
        await asyncio.gather(*map(app.result, jobs))

    waiting = io.start(wait())
    [poll] = eventually(lambda: app._sharing and list(app._sharing.awaits._requests))
    waiting.cancel()
    eventually(poll.cancelled)


@contextlib.contextmanager
def stalled(behind, requests, kind):
    """Yields an app that has two submits in flight."""
    release = threading.Event()
    app = behind(lambda _, request: b"stall" in request and not release.wait())
    try:
        first = io.start(app.submit(kind, "stall"))
        eventually(lambda: requests)
        second = io.start(app.submit(kind, "stall"))
        eventually(lambda: len(requests) == 2)
        yield app
    finally:
        release.set()
    assert first.result().id != second.result().id


def test_threads_share_and_a_canceled_submit_is_not_sent(behind, requests, kind, monkeypatch):
    monkeypatch.setattr(sharing, "_SLOT_SECONDS", 60)
    monkeypatch.setattr(sharing, "_SLOW_SECONDS", 60)
    with ThreadPoolExecutor(3) as threads, stalled(behind, requests, kind) as app:
        jobs = threads.map(lambda n: app.sync.submit(kind, n, id=f"{kind}-{n}"), range(3))
        canceled = io.start(app.submit(kind, "canceled"))
        eventually(lambda: len(app._sharing.submits._pending) == 4)
        canceled.cancel()
    assert [job.id for job in jobs] == [f"{kind}-{n}" for n in range(3)]
    assert sizes(requests) == [1, 1, 3]


def test_stalled_requests_free_their_slots(behind, requests, kind, monkeypatch):
    monkeypatch.setattr(sharing, "_SLOW_SECONDS", 60)
    with stalled(behind, requests, kind) as app:
        app.sync.submit(kind, None)
        assert sizes(requests) == [1, 1, 1]


def test_slow_requests_are_overtaken_up_to_a_limit(behind, requests, kind, monkeypatch):
    monkeypatch.setattr(sharing, "_SLOT_SECONDS", 60)
    release, submits = threading.Event(), []
    app = behind(lambda method, _: method == "SubmitJobs" and not release.wait())

    def submit_later():
        time.sleep(2 * sharing._SLOW_SECONDS)
        submits.append(io.start(app.submit(kind, None)))

    def sent():
        return sizes(each for each in requests if "jobs" in each)

    try:
        for _ in range(16):
            submit_later()
            eventually(lambda: len(sent()) == len(submits))
        submit_later()
        submit_later()
        eventually(lambda: len(app._sharing.submits._pending) == 2)
    finally:
        release.set()
    assert len({submit.result().id for submit in submits}) == 18
    assert sent() == [1] * 16 + [2]


def test_a_lost_response_is_retried_without_a_second_job(behind, kind):
    faults = ["drop"]
    app = behind(tamper=lambda *_: faults and faults.pop())
    jobs = together(app.submit(kind, 1), app.submit(kind, 2))
    assert {job.id for job in app.sync.jobs(kind=kind)} == {job.id for job in jobs}


@pytest.mark.parametrize("response", [(502, "bad gateway"), (403, "forbidden"), (200, {})])
def test_an_unknown_outcome_stays_indefinite(behind, kind, response):
    responses = [response]
    app = behind(lambda *_: responses.pop() if responses else error(403, "PermissionDenied"))
    errors = together(app.submit(kind, 1), app.submit(kind, 2))
    assert [(each.code, each.definite) for each in errors] == [("PermissionDenied", False)] * 2


@pytest.mark.parametrize("rejection", [error(501, "Unsupported"), (404, "unknown path")])
def test_calls_go_alone_after_a_shared_request_is_rejected(behind, requests, double, rejection):
    app = behind(lambda _, request: is_shared(request) and rejection)
    for _ in range(2):
        jobs = together(app.submit(double, 1), app.submit(double, 2))
        assert together(*map(app.result, jobs)) == [2, 4]
    assert sizes(requests) == [2, 1, 1, 2, 1, 1, 1, 1, 1, 1]


def test_debounced_and_long_jobs_are_sent_alone(behind, requests, kind):
    app = behind()
    debounced = [app.submit(kind, n, debounce_key=kind, debounce_period=60) for n in range(2)]
    jobs = together(*debounced, *(app.submit(kind, "x" * 200_000) for _ in range(2)))
    assert len({job.id for job in jobs}) == 3
    assert sizes(requests) == [1, 1, 1, 1]


def test_results_that_exceed_one_response_all_arrive(app, kind):
    text = "x" * 900_000
    job = app.job(kind)(lambda run, _: text)
    with running(app):
        app.sync.execute(job, None, id=kind)
    results = together(*(app.execute(job, None, id=kind) for _ in range(3)))
    results += together(*(app.result(kind, timeout=0) for _ in range(3)))
    assert [each == text for each in results] == [True] * 6


def test_execute_is_one_request_and_one_submit(behind, requests, double, monkeypatch):
    monkeypatch.setattr(client, "_EXECUTE_SECONDS", 60)
    seen = []
    app = behind(middleware=[lambda operation: contextlib.nullcontext(seen.append(operation))])
    assert asyncio.run(app.execute(double, 2)) == 4
    with pytest.raises(JobFailedError, match="no_value"):
        app.sync.execute(double, None)
    assert len(requests) == 2
    assert [(each.type, each.outcome) for each in seen] == [("submit", "completed")] * 2


def test_execute_repeats_its_id_and_then_only_awaits(app, behind, requests, kind):
    holder = app.sync.submit(kind, None, unique_key=kind)
    responses = [error(404, "NotFound"), None, error(503, "NoLeader")]
    with pytest.raises(ClusterError, match="NotFound") as failed:
        behind(lambda *_: responses.pop()).sync.execute(kind, None, unique_key=kind)
    first, second, third = requests
    assert first.pop("wait_ms") <= 1000
    assert first == second
    assert third["job_id"] == holder.id
    assert not failed.value.definite


def test_execute_moves_large_values(app, double):
    assert len(app.sync.execute(double, "x" * (1 << 20))) == 2 << 20


def test_polls_end_on_whole_seconds(behind, requests, double, monkeypatch):
    app = behind()
    job = app.sync.submit(double, 1)
    second = int(io.now())
    for began in (0.25, 0.5):
        monkeypatch.setattr(io, "now", lambda began=began: second + began)
        assert app.sync.result(job) == 2
    monkeypatch.undo()
    assert [each["wait_ms"] for each in requests[1:]] == [9750, 9500]
