"""The jobs and locks of a killed process move to a neighbor without waiting for their TTL."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import eventually, lock_program, needs_linux, proxy, running

from holdfast_sdk import Holdfast, LockBusyError

pytestmark = needs_linux


def test_the_locks_of_a_killed_holder_go_to_its_waiters(cluster, app, kind):
    pool = f"{kind}/pool"

    def take(name, **options):
        with app.lock(name, reclaim=True, **options) as lock:
            return lock.slot

    def waiters():
        return [each.waiter_count for each in app.sync.list_locks(prefix=kind)]

    # This live holder's slot expires first, so the cluster names it to the waiter.
    with (
        ThreadPoolExecutor(2) as threads,
        app.lock(pool, slots=2, reclaim=True),
        lock_program("hold", cluster.urls[0], kind) as holder,
    ):
        assert holder.stdout.readline() == "held\n"
        with pytest.raises(LockBusyError):
            take(kind, max_wait=0)
        waiting = [
            threads.submit(take, kind, max_wait=15),
            threads.submit(take, pool, max_wait=15, slots=2),
        ]
        eventually(lambda: waiters() == [1, 1, 1])
        holder.kill()
        holder.wait()
        assert [each.result() for each in waiting] == [0, 1]


def test_a_restarted_worker_resumes_the_job_of_its_predecessor(cluster, app, kind):
    swept = threading.Event()
    with (
        proxy(cluster.urls[0], lambda method, *_: method == "ReclaimJobs" and swept.set()) as url,
        lock_program("work", cluster.urls[0], kind) as first,
    ):
        job = app.sync.submit(kind, None)
        assert first.stdout.readline() == "started\n"
        successor = Holdfast(url)
        successor.job(kind)(lambda run, _: "resumed")
        with running(successor, reclaim=True):
            swept.wait()
        assert app.sync.get(job).view.phase == "running"
        first.kill()
        first.wait()
        with running(successor, reclaim=True):
            assert app.sync.result(job, timeout=20) == "resumed"


def test_no_liveness_is_sent_by_default(cluster, kind):
    requests = []
    with proxy(cluster.urls[0], lambda _, request, __: requests.append(request)) as url:
        app = Holdfast(url)

        @app.job(kind)
        def job(run, _):
            with app.lock(f"locks/{kind}"):
                pass

        with running(app):
            app.sync.execute(job, None)
    sent = [json.loads(each) for each in requests]
    owners = [each[key] for each in sent for key in ("worker", "owner") if key in each]
    assert len(owners) >= 2
    assert not any("liveness" in owner for owner in owners)
