"""Distributed locks, on real nodes. Spec 20."""

import asyncio
import contextlib
import contextvars
import json
import pickle
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from support import Nodes, error, eventually, forever, lock_program, proxy

from holdfast_sdk import ClusterError, Holdfast, LockBusyError, LockLostError
from holdfast_sdk._client import locks
from holdfast_sdk._leasing import lock_holder, lock_queue, lock_wait
from holdfast_sdk._runtime import io
from holdfast_sdk.testing import Cluster

FOREVER = 600
"""A TTL that outlasts a test, so that only a release can free the lock."""


@pytest.fixture
def name(kind):
    return f"locks/{kind}"


def status(app, name):
    (found,) = app.sync.list_locks(name=name)
    return found


def held(app, prefix):
    return [each.name for each in app.sync.list_locks(prefix=prefix, held=True)]


def await_waiters(app, name, count):
    eventually(lambda: status(app, name).waiter_count == count)


def take(app, name, **options):
    with app.lock(name, **options) as lock:
        return lock.fencing_token


def call(app, method, **request):
    return io.block_on(app._transport.call(method, request, 10))


def revoke(app, name):
    lease = call(app, "GetProcessLease", process_id=name)
    completion = {"process_id": name, "lease_token": lease["lease_token"]}
    call(app, "CompleteProcessLease", completion=completion)


# Covers G26.
def test_waiters_get_the_lock_in_order(app, name):
    with ThreadPoolExecutor(4) as threads:
        with app.sync.lock(name, owner="first", kind="backup") as lock:
            waiters = []
            for i in range(4):
                waiters.append(threads.submit(take, app, name, owner=f"w{i}", ttl=FOREVER))
                await_waiters(app, name, i + 1)
            shown = status(app, name)
        tokens = [lock.fencing_token, *(waiter.result() for waiter in waiters)]
    assert tokens == sorted(set(tokens))
    assert (shown.holder, shown.kind, shown.temporary) == ("first", "backup", True)
    assert shown.fencing_token == lock.fencing_token
    assert [waiter.owner for waiter in shown.waiters] == ["w0", "w1", "w2", "w3"]
    assert pickle.loads(pickle.dumps(shown)) == shown
    assert status(app, name).holder is None
    with pytest.raises(LockLostError, match="its block has ended") as caught:
        lock.check()
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


def test_tasks_exclude_each_other_and_an_error_releases(app, name):
    count = 0

    async def increment():
        nonlocal count
        async with app.lock(name, ttl=FOREVER, temporary=False):
            before = count
            await asyncio.sleep(0.001)
            count = before + 1
            raise KeyError

    async def main():
        errors = await asyncio.gather(*(increment() for _ in range(10)), return_exceptions=True)
        assert {type(each) for each in errors} == {KeyError}
        return [each async for each in app.list_locks(name=name)]

    (shown,) = asyncio.run(main())
    assert (count, shown.holder, shown.temporary) == (10, None, False)


@pytest.mark.parametrize("max_wait", [0, 0.15])
def test_a_limited_wait_names_the_holder(app, name, max_wait):
    with app.lock(name, owner="ann"):
        began = time.monotonic()
        with pytest.raises(LockBusyError, match="'ann' holds it") as caught:
            take(app, name, max_wait=max_wait)
        assert time.monotonic() - began >= max_wait
    busy = pickle.loads(pickle.dumps(caught.value))
    assert (busy.name, busy.holder) == (name, "ann")


def test_a_semaphore_has_so_many_holders(app, name):
    with app.lock(name, slots=2) as first, app.lock(name, slots=2) as second:
        assert (first.slot, second.slot) == (0, 1)
        with pytest.raises(LockBusyError):
            take(app, name, slots=2, max_wait=0)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"ttl": 0}, "ttl must be"),
        ({"max_wait": -1}, "max_wait must not"),
        ({"slots": 0}, "slots must be"),
        ({"slots": True}, "slots must be"),
        ({"reclaim": "no"}, "reclaim must be"),
        ({"timeout": 1}, "unknown option"),
    ],
)
def test_an_invalid_option_is_rejected(app, options, problem):
    with pytest.raises((TypeError, ValueError), match=problem):
        app.lock("locks/unused", **options)


@pytest.mark.parametrize(
    ("outer", "inner"), [([None], None), ([2], None), ([None], 2), ([2, 2], 2), ([2, 3], 3)]
)
def test_an_unlimited_wait_for_oneself_is_an_error(cluster, app, name, outer, inner):
    async def main():
        async with contextlib.AsyncExitStack() as stack:
            for slots in outer:
                await stack.enter_async_context(app.lock(name, slots=slots))
            with pytest.raises(RuntimeError, match=f"`{name}` is already held by this task"):
                await app.lock(name, slots=inner).__aenter__()

    asyncio.run(main())
    with contextlib.ExitStack() as stack:
        for slots in outer:
            stack.enter_context(app.lock(name, slots=slots))
        with pytest.raises(RuntimeError, match="already held by this thread"):
            take(Holdfast(cluster.urls), name, slots=inner)
        with pytest.raises(RuntimeError, match="already held by this task"):
            asyncio.run(app.lock(name, slots=inner).__aenter__())
    take(app, name, slots=inner)


def test_a_task_that_a_block_starts_waits_for_its_turn(app, name):
    async def child():
        async with app.lock(name):
            pass

    async def main():
        async with app.lock(name):
            waiting = asyncio.create_task(child())
            await asyncio.to_thread(await_waiters, app, name, 1)
        await waiting

    asyncio.run(main())


def test_requests_that_share_a_pooled_thread_wait_for_each_other(app, name):
    first = app.lock(name)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(contextvars.copy_context().run, first.__enter__).result()
        second = thread.submit(contextvars.copy_context().run, take, app, name)
        await_waiters(app, name, 1)
        first.__exit__(None, None, None)
        assert second.result() > first.fencing_token


def test_a_block_may_take_its_name_on_another_cluster_or_after_a_loss(app, name):
    with Cluster() as other:
        lock = app.lock(name).__enter__()
        take(Holdfast(other.urls), name)
    revoke(app, name)
    lock._holder._loss = "of the test"
    take(app, name)
    with pytest.raises(LockLostError):
        lock.__exit__(None, None, None)


def test_a_signal_handler_cannot_queue_behind_the_wait_that_it_interrupts(app, name):
    def interrupt():
        await_waiters(app, name, 2)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    original = signal.signal(signal.SIGUSR1, lambda *_: take(app, name))
    with ThreadPoolExecutor(3) as threads:
        holder = threads.submit(app.lock(name).__enter__).result()
        threads.submit(contextvars.Context().run, take, app, name)
        threads.submit(interrupt)
        try:
            with pytest.raises(RuntimeError, match="already held by this thread"):
                take(app, name)
        finally:
            signal.signal(signal.SIGUSR1, original)
            holder.__exit__(None, None, None)


def test_a_token_for_other_kinds_gets_the_error_of_the_cluster(connect, kind, name):
    app = connect(kind)
    claim = {"owner": {"owner_id": "a", "incarnation_id": "b"}, "ttl_ms": 1000}
    with pytest.raises(ClusterError) as direct:
        call(app, "AcquireLock", name=name, register=True, temporary=True, **claim)
    with pytest.raises(ClusterError) as caught:
        take(app, name)
    assert direct.value.message in str(caught.value)
    take(app, name, kind=kind)


def test_a_lock_serves_one_block(app, name):
    lock = app.lock(name)
    with pytest.raises(RuntimeError, match="was not acquired"):
        lock.check()
    with lock:
        with pytest.raises(RuntimeError, match="has been used"), lock:
            pass
        lock.check()


def test_a_lock_is_no_job(app, kind, name):
    take(app, f"{name}/free", kind=kind, temporary=False)
    with app.lock(name, kind=kind):
        assert not list(app.sync.jobs(kind=kind))
        assert not list(app.sync.jobs(kind=kind, order="newest"))
        assert kind not in app.sync.queues()
        for use in app.sync.get, app.sync.cancel, app.sync.restart:
            with pytest.raises(ClusterError, match="lease release --force"):
                use(name)


def test_the_id_of_a_job_is_rejected(app, kind):
    with pytest.raises(ClusterError, match="InvalidArgument"):
        take(app, app.sync.submit(kind, None).id)


@pytest.mark.parametrize("slots", [None, 3])
def test_a_grant_that_crosses_a_cancellation_is_released(cluster, app, name, slots):
    granted, done = threading.Event(), threading.Event()

    def withhold(method, *_):
        if method == "AcquireLock":
            granted.set()
            done.wait()

    async def main(url):
        waiting = asyncio.create_task(Holdfast(url).lock(name, slots=slots).__aenter__())
        await asyncio.to_thread(granted.wait)
        assert held(app, name)
        waiting.cancel()
        await asyncio.wait([waiting])
        assert waiting.cancelled()

    with proxy(cluster.urls[0], withhold) as url:
        try:
            asyncio.run(main(url))
        finally:
            done.set()
    assert not held(app, name)


def test_a_grant_that_the_event_loop_has_not_seen_is_released(app, name):
    async def main():
        lock = app.lock(name, ttl=FOREVER)
        waiting = asyncio.create_task(lock.__aenter__())
        await asyncio.sleep(0)
        eventually(lambda: lock._holder.waiter.lease)
        waiting.cancel()
        await asyncio.wait([waiting])

    asyncio.run(main())
    assert not held(app, name)


def test_a_claim_that_arrives_after_its_cancellation_gets_nothing(cluster, app, name):
    sent, canceled, responses = threading.Event(), threading.Event(), []

    def delay(method, _):
        if method == "AcquireLock":
            sent.set()
            canceled.wait()

    async def main(url):
        waiting = asyncio.create_task(Holdfast(url).lock(name).__aenter__())
        await asyncio.to_thread(sent.wait)
        waiting.cancel()
        await asyncio.wait([waiting])

    with proxy(cluster.urls[0], lambda *call: responses.append(call), delay) as url:
        try:
            asyncio.run(main(url))
        finally:
            canceled.set()
        eventually(lambda: responses[-1][0] == "AcquireLock")
    assert b"SessionExpired" in responses[-1][2]
    assert not held(app, name)


def test_lost_responses_and_a_failed_release_are_retried(cluster, app, name, monkeypatch, caplog):
    monkeypatch.setattr(lock_holder, "_RELEASE_SECONDS", 0.05)
    faults, outage = {"AcquireLock": "drop"}, threading.Event()

    def intercept(*_):
        return error(503, "NoLeader") if outage.is_set() else None

    with proxy(cluster.urls[0], lambda method, *_: faults.pop(method, None), intercept) as url:
        with Holdfast(url).lock(name, slots=2, ttl=FOREVER):
            assert held(app, name) == [f"{name}/slot-0"]
            outage.set()
        assert "will retry in the background" in caplog.text
        assert held(app, name)
        outage.clear()
        eventually(lambda: not held(app, name))


# Covers G7.
def test_a_holder_that_is_cut_off_is_canceled_before_a_rival_gets_the_lock(cluster, app, name):
    cut, events = threading.Event(), []

    async def hold(url):
        async with Holdfast(url).lock(name, ttl=1.5):
            cut.set()
            try:
                await forever()
            finally:
                events.append("interrupted")

    async def rival():
        await asyncio.to_thread(cut.wait)
        async with app.lock(name):
            events.append("rival")

    async def main(url):
        contender = asyncio.create_task(rival())
        with pytest.raises(LockLostError, match="not renewed in time"):
            await hold(url)
        await contender  # a cancellation that was left over would surface here
        cut.clear()

    with proxy(
        cluster.urls[0], intercept=lambda *_: cut.is_set() and error(503, "NoLeader")
    ) as url:
        asyncio.run(main(url))
    assert events == ["interrupted", "rival"]


# Covers G7.
def test_the_trust_ends_before_the_lease_and_counts_from_the_request(app, name, monkeypatch):
    lock = app.lock(name, ttl=FOREVER)
    before = io.now()
    lock.__enter__()
    after = io.now()
    monkeypatch.setattr(lock_holder, "now", lambda: before + 0.89 * FOREVER)
    lock.check()
    monkeypatch.setattr(lock_holder, "now", lambda: after + 0.9 * FOREVER + 1)
    with pytest.raises(LockLostError, match="not renewed in time"):
        lock.__exit__(None, None, None)
    assert not held(app, name)


# Covers G7.
def test_a_paused_holder_notices_at_its_next_check(cluster, app, name):
    with lock_program("be_paused", cluster.urls[0], name) as holder:
        token = int(holder.stdout.readline())
        holder.send_signal(signal.SIGSTOP)
        with app.lock(name) as lock:
            holder.send_signal(signal.SIGCONT)
            assert holder.communicate("\n")[0] == "lost\n"
            assert status(app, name).fencing_token == lock.fencing_token > token


def test_a_block_that_ends_normally_after_a_loss_fails(app, name):
    async def main():
        async with app.lock(name, ttl=1.5):
            revoke(app, name)
            with pytest.raises(asyncio.CancelledError):
                await forever()

    with pytest.raises(LockLostError, match="rejected its renewal"):
        asyncio.run(main())


def test_a_block_that_raises_after_a_loss_fails_with_the_loss(app, name):
    def main():
        with app.lock(name) as lock:
            lock._holder._loss = "of the test"
            raise KeyError

    with pytest.raises(LockLostError, match="of the test") as caught:
        main()
    assert isinstance(caught.value.__context__, KeyError)


def test_a_block_that_swallows_its_cancellation_is_reported(app, name, monkeypatch, caplog):
    monkeypatch.setattr(locks, "_CLEANUP_SECONDS", 0)

    async def main():
        async with app.lock(name) as lock:
            lock._holder._loss = "of the test"
            lock._interrupt()
            with pytest.raises(asyncio.CancelledError):
                await forever()
            await asyncio.to_thread(eventually, lambda: "its block still runs" in caplog.text)

    with pytest.raises(LockLostError, match="of the test") as caught:
        asyncio.run(main())
    assert caught.value.__context__ is None


def test_a_lock_that_could_block_or_cancel_the_wrong_task_warns(app, name, caplog):
    async def main():
        async with app.lock(name):
            pass
        assert not caplog.text
        take(app, name)
        assert "use `async with`" in caplog.text
        lock = await asyncio.create_task(app.lock(name).__aenter__())
        await lock.__aexit__(None, None, None)
        assert "the task that acquired it has ended" in caplog.text

    asyncio.run(main())


def test_a_loss_does_not_swallow_another_cancellation(app, name):
    async def main():
        async with app.lock(name) as lock:
            lock._holder._loss = "of the test"
            lock._interrupt()
            asyncio.current_task().cancel()
            await forever()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())


# Covers G7.
def test_a_block_is_canceled_although_the_io_thread_is_stuck(app, name, monkeypatch):
    monkeypatch.setattr(lock_holder, "_LOST_RELEASE_SECONDS", 0.01)
    resume = threading.Event()

    async def main():
        async with asyncio.timeout(20), app.lock(name, ttl=1.5):
            io.soon(lambda: resume.wait(30))
            await forever()

    try:
        with pytest.raises(LockLostError, match="not renewed in time"):
            asyncio.run(main())
    finally:
        resume.set()


def test_a_finalizer_on_the_io_thread_releases_its_lock_and_waits_for_nothing(app, kind, name):
    errors = []

    def rows():
        with app.lock(name, ttl=FOREVER):
            try:
                yield
            finally:
                with pytest.raises(RuntimeError, match="close the object explicitly") as caught:
                    app.sync.submit(kind, None)
                errors.append(caught.value)

    garbage = [rows()]
    next(garbage[0])
    io.soon(garbage.clear)
    eventually(lambda: not held(app, name))
    assert errors


def test_a_call_of_a_run_does_not_block_the_io_thread(app, kind, result):
    @app.job(kind)
    def job(run, _):
        async def finalize():
            run.step("late", int)

        with pytest.raises(RuntimeError, match="close the object explicitly"):
            io.block_on(finalize())

    result(job, attempts=1)


def test_a_generator_that_holds_a_lock_does_not_prevent_an_exit(cluster, name):
    with lock_program("exit_inside_a_generator", cluster.urls[0], name) as program:
        assert program.communicate(timeout=60) == ("", "")


@pytest.mark.parametrize("crowd", ["crowd", "release_many"])
def test_many_blocks_share_few_descriptors(cluster, app, name, crowd):
    with lock_program(crowd, cluster.urls[0], name) as program:
        descriptors, errors = program.communicate()
    assert not errors
    assert int(descriptors) < 350
    assert not held(app, name)


# Covers G26.
def test_waiters_that_pause_keep_their_order_among_other_clients(cluster, app, name, monkeypatch):
    monkeypatch.setattr(lock_queue, "_ACTIVE_WAITERS", 2)
    clients, order = [app, app, app, Holdfast(cluster.urls)] * 2, []

    def queue():
        return [waiter.owner for waiter in status(app, name).waiters]

    async def wait(lock, number):
        async with lock:
            order.append(number)
            if number < len(clients) - 1:
                await asyncio.to_thread(eventually, lambda: str(number + 1) in queue())

    def await_place(lock):
        eventually(lambda: lock._holder and lock._holder.waiter._place)

    async def main():
        async with asyncio.TaskGroup() as tasks, app.lock(name):
            for number, client in enumerate(clients):
                lock = client.lock(name, owner=str(number), ttl=15)
                tasks.create_task(wait(lock, number))
                await asyncio.to_thread(await_place, lock)
            await asyncio.to_thread(eventually, lambda: queue() == ["0", "1", "3", "7"])
            with pytest.raises(LockBusyError):
                await app.lock(name, max_wait=0.05).__aenter__()

    asyncio.run(main())
    assert order == [*range(len(clients))]


def test_a_caller_waits_while_its_release_queues_behind_successful_ones(app, name, monkeypatch):
    clock = SimpleNamespace(released_at=0)
    monkeypatch.setattr(lock_holder, "now", lambda: clock.released_at)
    holder = lock_holder.Holder(app._registry(), app.lock(name)._request, print)
    holder._shared = clock
    timeouts = holder.release_timeouts()
    for clock.released_at in 0, 10, 20:
        assert next(timeouts) == 5
    holder._release_sent_at, clock.released_at = 21, 30
    assert not list(timeouts)


@pytest.mark.parametrize("max_wait", [None, 60])
def test_a_late_grant_whose_renewal_fails_starts_no_block(
    cluster, app, name, max_wait, monkeypatch
):
    calls, incarnations = [], set()

    def delay_grant(method, request, _):
        if method == "AcquireLock":
            monkeypatch.setattr(lock_wait, "now", lambda: io.now() + FOREVER / 3)
            incarnations.add(json.loads(request)["owner"]["incarnation_id"])

    def fail_renewal(method, _):
        calls.append(method)
        return method == "RenewProcessLease" and error(409, "LeaseExpired")

    outcome = pytest.raises(ClusterError) if max_wait else contextlib.nullcontext()
    with proxy(cluster.urls[0], delay_grant, fail_renewal) as url, outcome:
        take(Holdfast(url), name, ttl=FOREVER, max_wait=max_wait)
    again = [] if max_wait else ["AcquireLock"]
    assert calls[1:] == ["AcquireLock", "RenewProcessLease", *again, "CompleteProcessLease"]
    assert len(incarnations) == 1
    assert not held(app, name)


def test_a_blocked_event_loop_keeps_the_lock(app, name):
    async def main():
        async with app.lock(name, ttl=3) as lock:
            first = status(app, name)
            eventually(lambda: status(app, name).expires_at > first.expires_at)
            lock.check()

    asyncio.run(main())


def test_another_cluster_ends_the_handle(cluster, name):
    async def main(url):
        async with Holdfast(url).lock(name, ttl=1.5):
            responses["RenewProcessLease"] = error(412, "OtherCluster")
            await forever()

    responses = {}
    with (
        proxy(cluster.urls[0], intercept=lambda method, _: responses.get(method)) as url,
        pytest.raises(LockLostError, match="rejected its renewal: OtherCluster"),
    ):
        asyncio.run(main(url))


def test_a_forked_child_leaves_its_parents_lock_alone(cluster, name):
    with lock_program("fork", cluster.urls[0], name) as program:
        assert program.communicate()[0] == "child True True\nparent 2\n"


def test_a_held_lock_does_not_prevent_an_exit(cluster, name):
    with lock_program("hold", cluster.urls[0], name) as program:
        assert program.stdout.readline() == "held\n"
        assert program.communicate("\n") == ("", "")
        assert program.returncode == 0


def test_a_waiter_outlasts_its_session_and_sessions_are_reused(cluster, app, name):
    sessions = []

    def note(method, _, response):
        if method == "OpenSession":
            sessions.append(json.loads(response))

    with proxy(cluster.urls[0], note) as url, ThreadPoolExecutor(1) as thread:
        waiter = Holdfast(url)
        with app.lock(name) as lock:
            waiting = thread.submit(take, waiter, name)
            await_waiters(app, name, 1)
            call(app, "CloseSession", **sessions[0])
        assert waiting.result() > lock.fencing_token
        take(waiter, name)
        assert len(sessions) == 2
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(lock_wait, "_SESSION_SECONDS", 0)
            take(waiter, name)
        assert len(sessions) == 3


def test_a_holder_its_waiter_and_an_observer_survive_a_failover(tmp_path, name):
    with Nodes(tmp_path, 3) as nodes, ThreadPoolExecutor(1) as thread:
        app = Holdfast(nodes.http)
        changes = app.sync.observe_locks(name=name)
        with app.lock(name, owner="first", ttl=15) as lock:
            assert [each.holder for each in next(changes)] == ["first"]
            waiting = thread.submit(app.lock(name, owner="second").__enter__)
            await_waiters(app, name, 1)
            nodes.kill(int(app._transport._failover._leader.removeprefix("n")))
            await_waiters(app, name, 1)
            assert status(app, name).fencing_token == lock.fencing_token
        second = waiting.result()
        assert [each.holder for each in next(changes)] == ["second"]
        second.__exit__(None, None, None)


def test_an_observer_sees_each_holder(app, name):
    async def main():
        changes = app.observe_locks(prefix=name)
        assert await anext(changes) == []
        async with app.lock(f"{name}/a", owner="10.0.0.1:80") as lock:
            (taken,) = await anext(changes)
        (freed,) = await anext(changes)
        assert (taken.holder, taken.fencing_token) == ("10.0.0.1:80", lock.fencing_token)
        assert (freed.name, freed.holder, freed.fencing_token) == (f"{name}/a", None, None)

    asyncio.run(main())


def test_an_observer_that_must_list_again_sees_what_was_freed(cluster, app, name):
    def forget_cursor(method, _):
        relist = {"locks": [], "cursor": "unknown", "relist": True}
        return (200, relist) if method == "AwaitLockChanges" else None

    with proxy(cluster.urls[0], intercept=forget_cursor) as url, app.lock(f"{name}/kept"):
        changes = Holdfast(url).sync.observe_locks(prefix=name)
        with app.lock(f"{name}/freed"):
            assert len(next(changes)) == 2
        assert [(each.name, each.holder) for each in next(changes)] == [(f"{name}/freed", None)]


def test_an_unsupported_call_is_not_retried(cluster, name):
    def reject(method, _):
        unknown = {"code": "Unsupported", "message": "unknown method", "definite": True}
        return (404, unknown) if "Lock" in method else None

    with proxy(cluster.urls[0], intercept=reject) as url:
        client = Holdfast(url).sync
        for use in (
            client.lock(name).__enter__,
            client.list_locks().__next__,
            client.observe_locks().__next__,
        ):
            with pytest.raises(ClusterError, match="Unsupported: unknown method"):
                use()


def test_a_workflow_can_take_a_lock_only_in_a_step(app, kind, name, start):
    tokens = set()

    async def locked() -> int:
        async with app.lock(name) as lock:
            return lock.fencing_token

    @app.workflow(kind)
    async def job(run, _):
        tokens.add(await run.step("async", locked))
        tokens.add(await run.step("sync", take, app, name))
        await locked()

    submitted = start(job)
    message = eventually(lambda: app.sync.get(submitted).error_message)
    assert "cannot use a lock" in message
    assert "inside a step, or give the job a serial_key" in message
    assert len(tokens) == 2


def test_a_lock_outlasts_skipped_time(name):
    with Cluster(time_skipping=True) as cluster:
        app = Holdfast(cluster.urls)
        with app.lock(name) as lock:
            cluster.advance(days=1)
            assert status(app, name).fencing_token == lock.fencing_token
