"""Polls for jobs, runs their handlers, and shuts down gracefully."""

import asyncio
import concurrent.futures
import contextlib
import os
import socket
from typing import Any

from .. import codes
from .._engine.attempt import Attempt
from .._engine.delays import Delays
from .._engine.exits import guard_callbacks, pass_to_host
from .._engine.extensions import Extensions
from .._engine.leftovers import Leftovers
from .._engine.run import WatchedRun
from .._engine.state import RELEASE
from .._engine.sync_run import SyncRun
from .._engine.tasks import anyio_shield, track_tasks
from .._errors import ClusterError, ProxyError, truncate
from .._jobs.amounts import valid_flag
from .._jobs.defaults import with_recorded_defaults
from .._jobs.details import Recording
from .._jobs.kinds import Kind
from .._jobs.middleware import Operation, observed
from .._jobs.options import FailureHandler
from .._leasing.batch import Batcher
from .._leasing.hung import HungHandlers
from .._leasing.journal_cache import DEFAULT_BYTES, JournalCache
from .._leasing.leases import Lease, Leases
from .._leasing.output_sender import OutputSender
from .._leasing.prefetch import MIN_TTL_SECONDS, Prefetcher
from .._leasing.slots import Slots
from .._leasing.transfers import Receipts
from .._runtime import io, signals, thread_pool
from .._runtime.io import log
from .._transport.transport import TRANSIENT
from .._values.codec import Duration, Message, decode, seconds, shape_for
from .._values.renames import reject_renamed_input
from .._workflow.kept import Kept
from .._workflow.worker_host import WorkerHost, watch_turns
from . import deploy_check, event_loop, failure_handlers, outcomes
from .app import Holdfast, wraps_async

_SCHEDULE_SECONDS = 10
# With the default drain timeout, this stays below the 30 s grace period of most supervisors.
_STOP_SECONDS = 10.0
_RELEASE_SECONDS = 2
_UNBLOCK_SECONDS = 1
_SUSPENSION_SECONDS = 1
_MAX_NAMED_STEPS = 5

_AnyAttempt = Attempt | WorkerHost


class Worker:
    """Runs the handlers and schedules of an app. A worker can be started once."""

    def __init__(
        self,
        app: Holdfast,
        *,
        concurrency: int = 10,
        lease_ttl: Duration = 30,
        drain_timeout: Duration = 10,
        id: str | None = None,
        version: str = "",
        max_hung: int | None = None,
        prefetch: bool = False,
        tracebacks: bool = True,
        record_arguments: bool = False,
        reuse_threads: bool = False,
        journal_cache_bytes: int = DEFAULT_BYTES,
        reclaim: bool = False,
    ) -> None:
        """Configures the worker.

        `concurrency` limits how many handlers run at once. `lease_ttl` is how long the jobs of a
        dead worker wait for another, and the longest outage of the cluster that running handlers
        survive. `drain_timeout` is how long they may keep running during a shutdown. `id`, by
        default "hostname:pid", and `version` are shown by `holdfast worker list`.

        A handler is hung if it has not returned 10 s after its attempt was over. Up to `max_hung`
        of them give up their slots. The default is `concurrency`, or 0 if that is 1. A handler that
        is blocked by a full cluster or an unavailable value store lends its slot, unless `max_hung`
        is 0.

        With `prefetch`, a worker that has a backlog of short jobs leases about 20 ms of work ahead,
        and starts the next job while a result is being stored. If it dies, up to 400 more jobs
        count a failed attempt. It needs a `concurrency` of 2 and a `lease_ttl` of 1 s, or more.

        Whoever may read a job, except with a session token, can read the `tracebacks` of its
        failures, which have source lines but no local variables. `record_arguments` is the default
        of that option of a step.

        A sync handler gets a new thread, and so does a sync step of an async handler. With
        `reuse_threads`, later jobs get these threads, with their connections and thread-locals.

        `journal_cache_bytes` is the memory for the journals of suspended jobs, and for workflows
        with `keep_in_memory`, whose local variables are not counted. The default is 64 MiB, and 0
        disables the cache.

        With `reclaim`, the jobs of a dead worker on the same Linux host move at once, as after a
        restart, if that worker had the option too. Its child processes may still be running. There
        is no proof of death on other systems or in a restarted container: use a shorter `lease_ttl`
        there.
        """
        if concurrency < 1:
            raise ValueError(f"concurrency must be at least 1, got {concurrency}")
        if not 0.1 <= seconds(lease_ttl) <= 86400:
            raise ValueError(f"lease_ttl must be between 0.1 s and a day, got {lease_ttl}")
        if seconds(drain_timeout) < 0:
            raise ValueError(f"drain_timeout must not be negative, got {drain_timeout}")
        if max_hung is not None and max_hung < 0:
            raise ValueError(f"max_hung must not be negative, got {max_hung}")
        if isinstance(journal_cache_bytes, bool) or not isinstance(journal_cache_bytes, int):
            raise TypeError(f"journal_cache_bytes must be an int, not {journal_cache_bytes!r}")
        if journal_cache_bytes < 0:
            raise ValueError(f"journal_cache_bytes must not be negative, got {journal_cache_bytes}")
        self._journal_cache_bytes = journal_cache_bytes
        self._app, self._concurrency, self._id, self._version = app, concurrency, id, version
        self._ttl, self._drain_timeout = seconds(lease_ttl), seconds(drain_timeout)
        # With one slot, programs can rely on the queue's order, which released jobs would disturb.
        self._prefetches = prefetch and concurrency > 1 and self._ttl >= MIN_TTL_SECONDS
        self._recording = Recording(
            valid_flag("tracebacks", tracebacks), valid_flag("record_arguments", record_arguments)
        )
        self._reuse_threads = valid_flag("reuse_threads", reuse_threads)
        self._reclaim = valid_flag("reclaim", reclaim)
        self._attempts: dict[asyncio.Task[None], _AnyAttempt] = {}
        if max_hung is None:
            # Programs use a single slot as a lock.
            max_hung = 0 if concurrency == 1 else concurrency
        self._hung = HungHandlers(concurrency, max_hung, self._note_hung)
        self._slots = Slots(concurrency, self._hung, self._wake, exclusive=max_hung == 0)
        self._receipts = Receipts()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = False
        self._is_stopping = lambda: self._stopping
        self._verifies = False
        """It belongs to a test, and replays each workflow once more before that completes."""
        self._news = asyncio.Event()

    def run(self) -> None:
        """Serves in a new event loop until SIGTERM or SIGINT. A second signal exits at once.

        It replaces the program's own handlers for them until it returns.
        """
        with signals.stopping_with(self.stop):
            event_loop.run(self.serve())

    def stop(self) -> None:
        """Begins a graceful shutdown, and returns at once. Any thread may call it."""
        self._stopping = True
        self._wake()

    def _wake(self) -> None:
        if self._loop:
            with contextlib.suppress(RuntimeError):  # the loop is already closed
                self._loop.call_soon_threadsafe(self._news.set)

    def _note_hung(self, count: int) -> None:
        self._leases.hung = count
        self._wake()

    async def serve(self) -> None:
        """Runs jobs on the current event loop until `stop` or a cancellation, and then drains.

        Raises ClusterError if the cluster rejects the worker's credentials, kinds or schedules on
        startup, and TimeoutError if handlers still run 11 s after the drain has interrupted them.
        """
        if self._loop:
            raise RuntimeError("the worker has already been started")
        if not self._app._handlers and not self._app._workflows:
            raise ValueError("the app has no handlers: register one with @app.job or @app.workflow")
        if os.environ.get("HOLDFAST_BREAK"):
            log.warning(
                "HOLDFAST_BREAK is set: unset it outside chaos tests, as it slows every step"
            )
        self._delays = Delays.from_environment()
        self._kinds = {name: Kind(handler) for name, handler in self._app._handlers.items()}
        self._workflows = {name: Kind(handler) for name, handler in self._app._workflows.items()}
        self._all_kinds = self._kinds.keys() | self._workflows.keys()
        self._loop = asyncio.get_running_loop()
        track_tasks(self._loop)
        guard_callbacks(self._loop)
        host = socket.gethostname()
        worker = {
            "id": self._id or f"{host}:{os.getpid()}",
            "kinds": list(self._app._handlers),
            "host": host,
            "version": self._version,
            "slots": self._concurrency,
            "workflows": [
                {"kind": kind, "language": "python", "version": handler.version}
                for kind, handler in self._app._workflows.items()
            ],
        }
        versions = [
            {"kind": kind, "version": handler.version}
            for kind, handler in self._app._handlers.items()
            if handler.version
        ]
        self._transport = self._app._transport
        if self._transport.checking:
            await deploy_check.begin(self._transport, self._app)
        self._leases = Leases(self._transport, worker, versions, self._ttl)
        self._leases.reclaims = self._reclaim and not self._transport.checking
        self._journals = JournalCache[Kept](self._transport, self._ttl, self._journal_cache_bytes)
        self._extensions = Extensions(self._concurrency)
        self._leftovers = Leftovers(self._transport, self._extensions)
        self._advances = Batcher(self._transport, "AdvanceJobs", self._ttl)
        self._finishes = Batcher(self._transport, "FinishJobs", self._ttl)
        releases = Batcher(self._transport, "FinishJobs", self._ttl)
        self._prefetcher = Prefetcher(self._leases, releases, self._concurrency, self._prefetches)
        self._sender = OutputSender(self._transport, self._ttl)
        serving = asyncio.create_task(self._serve(worker))
        try:
            await asyncio.shield(serving)
        except asyncio.CancelledError:
            self.stop()
            with anyio_shield():
                await serving
            raise

    async def _serve(self, worker: Message) -> None:
        keeper = io.future_of(self._leases.keep())
        scheduler = io.future_of(self._declare_schedules(worker["id"]))
        sender = io.future_of(self._sender.run())
        watchdog = io.future_of(self._hung.run())
        turns = io.future_of(watch_turns(lambda: self._attempts.copy().values()))
        services = keeper, scheduler, sender, watchdog, turns
        for service in services:
            service.add_done_callback(self._stop_on_error)
        try:
            await self._poll_until_stopped()
        finally:
            scheduler.cancel()
            releasing = io.future_of(self._prefetcher.close(io.now() + _RELEASE_SECONDS))
            try:
                await self._drain()
                await releasing
            finally:
                keeper.cancel()
                watchdog.cancel()
                turns.cancel()
                # A handler that returns late still waits for its text to be sent.
                late = asyncio.gather(*self._attempts, return_exceptions=True)
                late.add_done_callback(lambda _: sender.cancel())
                late.add_done_callback(lambda _: thread_pool.end_idle())
                self._journals.clear()
                await self._leftovers.close()
                thread_pool.end_idle()
        for service in services:
            if service.done() and not service.cancelled():
                service.result()

    def _stop_on_error(self, service: asyncio.Future[None]) -> None:
        if not service.cancelled() and service.exception():
            self.stop()

    async def _poll_until_stopped(self) -> None:
        while not self._stopping:
            self._start_prefetched(reserved=0)
            stalled = self._slots.stalled_kinds(self._all_kinds)
            plan = self._prefetcher.plan(self._slots.unclaimed, self._slots.loans, stalled)
            if not plan.slots and not plan.prefetch:
                await self._await_news()
                continue
            abandon: concurrent.futures.Future[None] = concurrent.futures.Future()
            poll = io.future_of(self._prefetcher.poll(plan, stalled, abandon))
            poll.add_done_callback(lambda _: self._news.set())
            try:
                while not poll.done() and not self._stopping:
                    self._start_prefetched(reserved=plan.slots)
                    await self._await_news()
            except asyncio.CancelledError:  # the event loop is shutting down
                self._stopping = True
            if not poll.done():
                abandon.set_result(None)
            self._start(await poll)

    def _start_prefetched(self, reserved: int) -> None:
        # After a stall, they would probably take the remaining slots and stall too.
        if self._prefetches and not self._slots.stalled_kinds(self._all_kinds):
            self._start(self._prefetcher.take(self._slots.unclaimed - reserved))

    def _start(self, leases: list[Lease]) -> None:
        for lease in leases:
            self._leftovers.forget(lease.job_id)
            attempt = self._new_host(lease) if "workflow" in lease.job else self._new_attempt(lease)
            self._slots.request(attempt)
            task = asyncio.create_task(self._work(attempt))
            self._attempts[task] = attempt
            self._hung.watch(attempt)
            task.add_done_callback(self._free_slot)

    def _new_attempt(self, lease: Lease) -> Attempt:
        attempt = Attempt(
            lease,
            self._transport,
            self._advances,
            self._sender,
            self._app._middleware,
            self._kinds[lease.job["kind"]],
            self._delays,
            self._slots,
            self._receipts,
            self._recording,
            self._reuse_threads,
            self._is_stopping,
        )
        attempt.suspension.extension = self._extensions.begin_attempt(lease.job_id)
        return attempt

    def _new_host(self, lease: Lease) -> WorkerHost:
        host = WorkerHost(
            lease,
            self._workflows[lease.job["kind"]],
            self._transport,
            self._advances,
            self._sender,
            self._slots,
            self._receipts,
            self._journals,
            self._is_stopping,
        )
        host.middleware = self._app._middleware
        host.recording = self._recording
        host.reuse_threads = self._reuse_threads
        host.verifies = self._verifies
        host.keeps = host.kind.handler.keep_in_memory and not host.verifies and not host.checking
        return host

    async def _await_news(self) -> None:
        await self._news.wait()
        self._news.clear()

    def _free_slot(self, task: asyncio.Task[None]) -> None:
        attempt = self._attempts.pop(task)
        self._leases.forget(attempt.lease)
        self._slots.free(attempt)
        self._news.set()
        if isinstance(attempt, WorkerHost):
            self._hung.forget(attempt)
            return
        self._hung.forget(attempt, attempt.root.runner)
        has_branches = attempt.lingering or attempt.suspension.late is not None
        self._extensions.end_attempt(attempt.lease.job_id, has_branches)
        if has_branches:
            self._leftovers.adopt(attempt)
            if any(each.lease.job_id == attempt.lease.job_id for each in self._attempts.values()):
                attempt.stop()  # the job has been woken already

    async def _drain(self) -> None:
        if self._attempts:
            await asyncio.wait(self._attempts, timeout=self._drain_timeout)
        for attempt in self._attempts.values():
            may_succeed = attempt.shut_down()
            # No other worker would end an at-most-once job after its lease has expired.
            if not attempt.lease.job["confirm_start"]:
                patience = _STOP_SECONDS if may_succeed else _RELEASE_SECONDS
                attempt.lease.retry_until = io.now() + patience
        if self._attempts:
            await asyncio.wait(self._attempts, timeout=_STOP_SECONDS)
        if self._attempts:
            await self._give_up()

    async def _give_up(self) -> None:
        """Ends the attempts that wait for the cluster. Raises TimeoutError if any others remain."""
        # A handler's thread may be waiting for either.
        self._advances.abort()
        for attempt in self._attempts.values():
            attempt.output.abort()
        await asyncio.wait(self._attempts, timeout=_UNBLOCK_SECONDS)
        ending = {task for task, attempt in self._attempts.items() if not attempt.in_handler}
        if ending:  # a handler may have returned just now
            await asyncio.wait(ending, timeout=_RELEASE_SECONDS)
        stuck, steps = [], ""
        for task, attempt in self._attempts.items():
            job_id = attempt.lease.job_id
            if task not in ending and not task.done():
                stuck.append(job_id)
                for step in attempt.running_steps()[:_MAX_NAMED_STEPS]:
                    steps += f"; step {step!r} of {job_id} is still running"
            elif task.cancel():
                log.warning("job %s: the cluster has not responded; its lease will expire", job_id)
        if stuck:
            raise TimeoutError(f"handlers have not returned: {', '.join(sorted(stuck))}{steps}")
        self._finishes.abort()

    async def _work(self, attempt: _AnyAttempt) -> None:
        lease = attempt.lease
        with observed(attempt.middleware, lease.job, "run") as operation:
            try:
                outcome = await self._handle(attempt)
            except asyncio.CancelledError:
                raise
            except BaseException as error:  # a validator may raise anything
                outcome = RELEASE if pass_to_host(attempt, error) else outcomes.crash(lease, error)
            finally:
                if isinstance(attempt, WorkerHost) and attempt.resumed:
                    attempt.resumed.close()
            attempt.transfers.close()
            if self._prefetches:
                self._make_way(attempt, outcome)
            if attempt.lease.released:
                outcomes.note(operation, RELEASE, attempt.ending)
            else:
                if isinstance(attempt, Attempt):
                    cleaning_up = attempt.cleaning_up and not attempt.yielded
                    outcome = outcome | {"cleaning_up": cleaning_up}
                lost = lease.lost
                await self._finish(attempt, outcome, operation)
                if lost and operation.outcome == "released":
                    operation.outcome = "lost"
        if self._transport.checking:
            await deploy_check.end(attempt)
        if isinstance(attempt, WorkerHost) and attempt.functions:
            await asyncio.wait(attempt.functions)  # they keep the slot until they count as hung

    def _make_way(self, attempt: _AnyAttempt, outcome: Message) -> None:
        """Lets the next job start as soon as a handler has succeeded."""
        self._prefetcher.note_run(io.now() - attempt.began)
        if "result" in outcome and not attempt.lease.released:
            holder = attempt.yielding if isinstance(attempt, Attempt) else attempt
            holder.hold_result(outcome)
            self._news.set()

    async def _await_suspension(self, job_id: str) -> None:
        """A claim can overtake the response to a suspension, which a dead node never sends."""
        for task, other in list(self._attempts.items()):
            lease = other.lease
            if lease.job_id == job_id and lease.releasing and not lease.released:
                await asyncio.wait([task], timeout=_SUSPENSION_SECONDS)

    async def _handle(self, attempt: _AnyAttempt) -> Message:
        lease = attempt.lease
        await self._slots.wait(attempt)  # a lender may have returned during the poll
        if isinstance(attempt, Attempt):
            await self._leftovers.await_handler(lease.job_id, attempt.replay_timeout)
        elif attempt.keeps and "journal_id" in lease.job:
            await self._await_suspension(lease.job_id)
        if self._stopping or not lease.trusted():
            return RELEASE
        kept = None
        if isinstance(attempt, WorkerHost) and (kept := self._journals.take_workflow(lease.job)):
            attempt.resumed = kept
            kept.move_to(attempt)
        try:
            await self._journals.read(lease.job, attempt.inherit, only_new=kept is not None)
        except ProxyError as error:
            return outcomes.refused(lease, error)
        except ClusterError as error:
            log.warning("job %s: failed to read the journal: %s", lease.job_id, error)
            return RELEASE
        input = kept.input if kept else lease.job["input"]
        if not kept and (stored := lease.job.get("large_input")):
            input = await attempt.transfers.download(stored, "the input")
            if input is None:
                return attempt.verdict or RELEASE
        if isinstance(attempt, WorkerHost):
            return await attempt.run(input)
        if lease.job["confirm_start"]:
            await attempt.advancer.confirm_start()
            if attempt.lease.released or lease.cancel_reason is not None or not lease.trusted():
                return RELEASE
        definition, handler, *_ = attempt.kind.handler
        run_class = WatchedRun if wraps_async(handler) else SyncRun
        if isinstance(definition, FailureHandler):
            return await failure_handlers.run(attempt, definition, run_class)

        def arguments() -> tuple[Any, ...]:
            try:
                value = decode(input, definition.input_type)
                if not attempt.lenient:
                    reject_renamed_input(value, input, shape_for(definition.input_type))
            except ValueError as error:  # it is retried, because a deploy can fix the type
                raise ValueError(f"cannot decode the input: {error}") from None
            replayed = bool(attempt.journal.calls)
            value = with_recorded_defaults(
                attempt, "", value, input, definition.input_type, replayed=replayed
            )
            attempt.continuation.input = input
            return run_class(attempt), value

        return await attempt.run(handler, arguments, definition.result_type)

    async def _finish(self, attempt: _AnyAttempt, outcome: Message, operation: Operation) -> None:
        lease = attempt.lease
        large = outcome.get("large_result") or outcome.get("large_next_input")
        self._journals.forget(lease.job_id)  # only a suspended job is likely to be back soon
        await attempt.output.flush()  # while a lost lease or dropped text is still worth a warning
        lease.releasing = True
        try:
            status = await attempt.transfers.send(self._finishes, outcome, large)
        except ProxyError as error:
            # If even the failure is refused, the lease expires.
            if outcome.get("failure", {}).get("code") != error.failure_code:
                cleaning_up = {"cleaning_up": outcome.get("cleaning_up", False)}
                await self._finish(attempt, outcomes.refused(lease, error) | cleaning_up, operation)
            return
        except ClusterError as error:
            log.warning("job %s: the cluster rejected its outcome: %s", lease.job_id, error)
            if "result" in outcome or "next_input" in outcome or large:
                failure = {"code": codes.OUTPUT_REFUSED, "message": truncate(error.message)}
                await self._finish(attempt, {"failure": failure | {"final": True}}, operation)
            return
        outcomes.note(operation, outcome, status)
        if problem := status.get("error"):
            log.warning("job %s: %s: %s", lease.job_id, problem["code"], problem["message"])
        elif status["state"] == "lost" and "release" not in outcome:
            log.warning("job %s: lease lost; its outcome may not have been stored", lease.job_id)
            if large:  # a shutdown has given up the upload, so the lease may still be held
                await self._finish(attempt, RELEASE, operation)

    async def _declare_schedules(self, worker_id: str) -> None:
        """Runs on the I/O thread, because schedules become inactive unless they are repeated."""
        request = {"worker_id": worker_id, "schedules": list(self._app._schedules)}
        declared = False
        while request["schedules"] and not self._transport.checking:
            try:
                response = await self._transport.call("ScheduleJobs", request, _SCHEDULE_SECONDS)
                for warning in [] if declared else response["warnings"]:
                    log.warning("%s", warning)
                declared = True
            except ClusterError as error:
                if not declared and error.code not in TRANSIENT:
                    raise
                log.warning("failed to declare schedules; will retry: %s", error)
            await asyncio.sleep(_SCHEDULE_SECONDS)
