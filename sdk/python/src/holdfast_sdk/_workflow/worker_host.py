"""The host that a real worker gives to a workflow."""

import asyncio
import math
import random
import sys
import traceback
import weakref
from collections.abc import Callable, Iterable
from typing import Any

from .. import codes
from .._errors import ClusterError, ProxyError, ResourceError, fault
from .._jobs.kinds import Kind
from .._leasing.batch import Batcher
from .._leasing.journal_cache import JournalCache
from .._leasing.leases import Lease
from .._leasing.slots import Slots
from .._leasing.text import Sender, TextQueue, Writer
from .._leasing.transfers import Receipts, Transfers
from .._runtime import io
from .._runtime.io import log, now
from .._sql.backend import Backend
from .._sql.step_rows import StepRow
from .._transport.registry import Registry
from .._transport.transport import Transport, backoffs
from .._values.codec import Duration, Large, Message, dumps
from .attempt import Attempt
from .host import Halted, Host
from .kept import Kept
from .workflow import Workflow

_PATIENCE_SECONDS = 1
_POSTPONE_MS = 1000
_MAX_POSTPONE_MS = 10_000
_BLOCKED_SECONDS = 2.0
_MAX_REPLAYED_CALLS = 10_000
_CANCEL_REQUESTS = {"event_type": "process.cancel_requested", "up_to_sequence": 2**53 - 1}
# The node stores equal warnings once, however many workers send them.
_REPLAYS = (
    f"a worker has replayed over {_MAX_REPLAYED_CALLS:,} calls of this job: set keep_in_memory=True"
    " on the workflow if its waits take under a minute, or continue as new"
)


class WorkerHost(Host):
    checked = True
    """A deploy check stops every workflow at its last recorded call."""
    resumed: Kept | None = None
    """The workflow of an earlier attempt, until this one runs it."""

    def __init__(
        self,
        lease: Lease,
        kind: Kind,
        transport: Transport,
        batcher: Batcher,
        sender: Sender,
        slots: Slots,
        receipts: Receipts,
        journals: JournalCache[Kept],
        worker_stopping: Callable[[], bool],
    ) -> None:
        super().__init__(lease, kind)
        self.transport = transport
        self.checking = transport.checking
        self.output = TextQueue(lease, sender)
        # Without a reference cycle, the attempt is freed at once. No transfer outlasts its caller.
        self.transfers = Transfers(weakref.proxy(self), self.output, transport, receipts)
        self.workflow: Workflow | None = None
        self.began = now()
        self.yielded = False
        self._timeout: float = lease.job.get("timeout_ms", 0) / 1000 or math.inf
        self._batcher = batcher
        self._slots = slots
        self._journals = journals
        self._worker_stopping = worker_stopping
        self._repeatable = False

    async def run(self, input: Any) -> Message:
        """Returns the outcome for FinishJobs."""
        if self.lease.job["confirm_start"]:
            advice = "submit it without once, and pass that option to its steps"
            message = f"a workflow cannot run at most once: {advice}"
            return {"failure": fault(codes.INVALID_STEP, message)}
        attempt = Attempt(self, input, self._journals if self.keeps else None, self.resumed)
        self.resumed = None
        if self.writes and not self.kind.handler.keep_in_memory and not self.checking:
            self._count_replay(attempt.workflow)
        self.workflow = attempt.workflow
        watchers: list[asyncio.Task[None] | asyncio.TimerHandle] = []
        if self._timeout < math.inf and not self.checking:
            # The node counts a release after that time as the attempt's timeout.
            watchers.append(self.loop.call_later(self.began + self._timeout - now(), self.stop))
        if self.lease.may_time_out_at < math.inf and not self.checking:
            watchers.append(asyncio.create_task(self._watch_total_timeout()))
        await self.lease.report("handler_began")
        try:
            outcome = await attempt.run()
        finally:
            self.workflow = None
            for watcher in watchers:
                watcher.cancel()
        await self.lease.report("handler_returned")
        # After a failure that is not final, a canceled job gets another attempt to clean up.
        final = outcome.get("failure", {}).get("final", False)
        return outcome | {"cleaning_up": final and self.lease.cancel_reason is not None}

    def _count_replay(self, workflow: Workflow) -> None:
        calls = len(self.journal.calls)
        total = self._journals.add_replayed(self.lease.job_id, calls)
        if total - calls <= _MAX_REPLAYED_CALLS < total:
            workflow.warn(codes.WORKFLOW_REPLAYS, _REPLAYS)

    async def _watch_total_timeout(self) -> None:
        await asyncio.sleep(self.lease.may_time_out_at - now())
        for delay in backoffs(1):
            await self.check_timeout()
            await asyncio.sleep(delay)

    async def check_timeout(self) -> None:
        lease = self.lease
        if now() < lease.may_time_out_at or self.halted:
            return
        request = {"process_id": lease.job_id, "fencing_token": lease.message["fencing_token"]}
        try:
            status = await io.call(self.transport.call("CheckFence", request, lease.ttl))
        except ClusterError:  # the job is gone, or the outage has outlasted the lease
            lease.lose()
            return
        if status.get("timed_out"):
            log.warning("job %s: the job timed out; stopping its workflow", lease.job_id)
            self.stop()  # the leader fails the job once the lease is released

    async def advance(self, request: Message, large: Large | None, repeatable: bool) -> Message:
        self.lease.releasing = request.get("suspend", False)
        self._repeatable = repeatable
        try:
            status = await self.transfers.send(self._batcher, request, large)
            if status["state"] == "running":
                await self.reclaim_slot()
            return status
        except ResourceError:  # the attempt has yielded
            pass
        except ProxyError as error:
            self.fail(error.failure_code, error.message)
        except ClusterError as error:
            too_large = large and error.code != "InvalidArgument"
            self.fail(codes.OUTPUT_REFUSED if too_large else codes.INVALID_STEP, error.message)
        finally:
            self.lease.releasing = self._repeatable = False
        raise Halted

    async def download(self, stored: Message, what: str) -> Large:
        value = await self.transfers.download(stored, what)
        if value is None:
            raise Halted
        return value

    async def needs_await(self, child_id: str) -> bool:
        read = Registry(self.transport, self.lease.ttl).read
        try:
            if (await read("GetJob", job_id=child_id))["state"] in ("completed", "cancelled"):
                return False
            requests = await read("CountEventsThrough", process_id=child_id, **_CANCEL_REQUESTS)
            return not requests["count"]
        except ClusterError as error:
            if error.code == "NotFound":  # retention has deleted it
                return False
            self.fail(codes.HANDLER_FAILED, f"cannot read the child {child_id}: {error}")
            raise Halted from None

    def is_draining(self) -> bool:
        return self._worker_stopping()

    def row(self, path: str, backend: Backend, timeout: Duration | None) -> StepRow:
        return StepRow(self, path, backend, timeout)

    def write_text(self, writer: Writer, stream: str, source: str, text: str, wait: bool) -> None:
        if text:
            self.output.append(writer, stream, source, text, wait)

    # The slot of the attempt.

    def try_yield(self, blocked_at: float, needs_store: bool) -> bool:
        """Makes way for the jobs that may free the room for which this one waits. Spec 9.4."""
        if self.yielded or self.functions or now() - blocked_at < _PATIENCE_SECONDS:
            return self.yielded
        if self._repeatable and not self.halted and self.lease.cancel_reason is None:
            longest = min(self.lease.job["attempt"] * _POSTPONE_MS, _MAX_POSTPONE_MS)
            delay = random.randint(longest // 2, longest)
            self.yielded = True
            self.stop({"failure": {"snooze": True, "retry_after_ms": delay}})
        elif self.transfers.closed or not self._slots.exclusive:
            self._slots.lend(self, self._held_bytes, needs_store)
        return self.yielded

    def hold_result(self, outcome: Message) -> None:
        """Frees the slot while a result is being stored."""
        self._slots.hold_result(self, self._held_bytes(outcome))

    def _held_bytes(self, outcome: Message | None = None) -> int:
        """Counts all the large values of the job, because its workflow may have retained them."""
        job, calls = self.lease.job, self.journal.calls
        stored = [job.get("large_input"), *(call.get("large_value") for call in calls.values())]
        large: int = sum(value["size"] for value in stored if value)
        return len(dumps([job["input"], calls, outcome])) + large + self.transfers.sending_bytes()

    async def reclaim_slot(self) -> None:
        await self._slots.wait(self)

    def deadline_for(self, since: float) -> float:
        return self.began + self._timeout

    def shut_down(self) -> bool:
        """Returns whether a step may still get its result."""
        self.stop()
        return self.in_handler

    @property
    def in_handler(self) -> bool:
        return bool(self.functions)

    def running_steps(self) -> list[str]:
        return list(self.functions.values())

    def is_overdue(self) -> bool:
        return bool(self.functions) and self.halted

    def busy_function(self) -> tuple[str, asyncio.Task[None] | None]:
        task, path = next(iter(self.functions.copy().items()), (None, ""))
        return f"step {path!r}", task


async def watch_turns(attempts: Callable[[], Iterable[object]]) -> None:
    """Warns of a workflow that blocks the worker's event loop. It runs on the I/O thread."""
    sightings: dict[tuple[WorkerHost, int], int] = {}
    while True:
        await asyncio.sleep(_BLOCKED_SECONDS)
        earlier, sightings = sightings, {}
        for host in attempts():
            if (
                isinstance(host, WorkerHost)
                and (workflow := host.workflow)
                and workflow.loop.in_turn
            ):
                turn = host, workflow.loop.turn
                sightings[turn] = earlier.get(turn, 0) + 1
                if sightings[turn] == 2:
                    _warn_of_block(host, workflow)


def _warn_of_block(host: WorkerHost, workflow: Workflow) -> None:
    message = (
        f"the workflow has blocked its worker for {_BLOCKED_SECONDS:g} s: move that into a step"
    )
    stack = "".join(traceback.format_stack(sys._current_frames().get(host.loop_thread)))
    log.warning("job %s: %s. It is at:\n%s", host.lease.job_id, message, stack.rstrip())
    workflow.warn(codes.WORKFLOW_BLOCKED, message)
