"""Sends the records and waits of one attempt, with one AdvanceJobs in flight."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from .. import codes
from .._errors import ClusterError, ProxyError, ResourceError, text_of, truncate
from .._jobs.meter import Meter
from .._leasing.batch import Batcher
from .._runtime.io import log, now
from .._values.codec import MAX_VALUE_BYTES, Large, Message, decode, dumps
from .frames import Frame
from .permits import Permits
from .replay import Replay
from .state import AttemptState
from .suspension import Certainty, Suspension, Waiter
from .tasks import start_untracked
from .transfers import Transfers

_MAX_RECORDS = 1000
_IDLE_CHECK_SECONDS = 0.05
_STEP_OUTCOMES = {"result", "large_result", "failure", "sent_within_ms"}
_UNREPEATABLE = {*_STEP_OUTCOMES, "interrupted", "version", "progress", "release"}


class _Pending(NamedTuple):
    record: Message
    """It is empty if only the trace has to be stored."""
    size: int
    events: int
    """The length of the trace when it was queued."""
    sent: asyncio.Event


def _large_in(record: Message) -> Large | None:
    large: Large | None = record.get("spawn", {}).get("job", {}).get("large_input")
    return large or record.get("large_result")


class Advancer:
    def __init__(
        self,
        attempt: AttemptState,
        replay: Replay,
        suspension: Suspension,
        transfers: Transfers,
        batcher: Batcher,
    ) -> None:
        self._attempt, self._replay, self._suspension = attempt, replay, suspension
        self._transfers, self._batcher = transfers, batcher
        self.permits = Permits(attempt)
        self.waiters: dict[Waiter, None] = {}
        self._queue: deque[_Pending] = deque()
        self.deferred: list[_Pending] = []
        self._sending: list[_Pending] = []
        self._last_sent: asyncio.Event | None = None
        self._suspending: asyncio.Future[None] | None = None
        self._verdicts: dict[str, Message] = {}
        self._recheck_at = 0.0
        self._asked_to_suspend = False
        self._unsent_waits = False
        self._singly = False
        """A proxy has refused a request, so records and waits no longer share one."""
        self._news = asyncio.Event()
        self._sender: asyncio.Task[None] | None = None
        self.losers: dict[str, list[asyncio.Task[Any]]] = {}
        """The `CallState.losers` of the calls that were given up, by path."""
        self.spawners: set[Frame] = set()
        """The functions that have queued a spawn beside a call that they may have canceled."""

    def record(self, record: Message) -> None:
        """Queues a record. Records are stored in their order."""
        self._queue_deferred()
        # A large value goes alone, because a request to suspend would be stale after its upload.
        size = MAX_VALUE_BYTES if _large_in(record) else len(dumps(record))
        if "progress" in record and self._queue and "progress" in self._queue[-1].record:
            sent = self._queue.pop().sent  # only the latest report matters
        else:
            sent = self._last_sent = asyncio.Event()
        self._queue.append(_Pending(record, size, len(self._replay.trace.events), sent))
        if "settlement" in record and any(waiter.meter for waiter in self.waiters):
            self._recheck_at = 0  # it may free what they wait for
        self._wake()

    def defer(self, record: Message) -> None:
        """Holds a record of generated defaults until the next record, flush or wait."""
        events = len(self._replay.trace.events)
        self.deferred.append(_Pending(record, len(dumps(record)), events, asyncio.Event()))

    def queue_for_step(self, sql: bool) -> None:
        """Queues the deferred records, in their order, if one has to be stored before a step.

        Digests restore nothing, so they can go with the step's outcome. But the fingerprint of a
        SQL step covers them, and must be the same in the attempt that finds its row.
        """
        if sql or any(each.record["result"]["parts"] for each in self.deferred):
            self._queue_deferred()

    def _queue_deferred(self) -> None:
        if self.deferred:
            self._queue.extend(self.deferred)
            self._last_sent = self.deferred[-1].sent
            self.deferred = []
            self._wake()

    def release(self, meter: Meter) -> None:
        """Settles a run of a step, unless its outcome does, or the end of the lease has."""
        record = meter.release()
        if record and not self._attempt.lease.released and self._attempt.lease.trusted():
            self.record(record)

    def withdraw_requests(self) -> None:
        """Releases the permits that steps are waiting for, before their callers are stopped."""
        for waiter in self.waiters:
            if waiter.meter:
                self.release(waiter.meter)

    def store_trace(self) -> None:
        """Queues the events so far, which otherwise wait for the next record."""
        self.record({})

    @property
    def stored(self) -> bool:
        if self._suspending:
            return False
        return not self._last_sent or self._last_sent.is_set()

    def holds_work(self) -> bool:
        """Reports whether another attempt would lack a record, or cut a step's backoff short."""
        calls = self._attempt.journal.calls
        waits = (wait for waiter in self.waiters for wait in waiter.waits)
        if any(calls.get(wait["path"], {}).get("retries") for wait in waits):
            return True
        # Its permit may have been granted, and the next attempt would then get none.
        if any(each.meter and each.meter.needs.once for each in self.waiters):
            return True
        return any(each.record.keys() & _UNREPEATABLE for each in (*self._sending, *self._queue))

    def queued_bytes(self) -> int:
        sizes = ((_large_in(each.record), each.size) for each in self._queue)
        return sum(len(large.text) if large else size for large, size in sizes)

    async def flush(self) -> None:
        """Returns when the records so far are stored, or the attempt has stopped."""
        self._queue_deferred()
        await self.await_stored()

    async def await_stored(self) -> None:
        """Like `flush`, but the deferred records keep waiting."""
        if self._last_sent:
            await self._last_sent.wait()
        if self._suspending:  # no step may start while the node decides
            await asyncio.shield(self._suspending)

    async def wait(self, waiter: Waiter) -> None:
        self._queue_deferred()
        self.waiters[waiter] = None
        self._recheck_at, self._unsent_waits = 0, True
        self._wake()
        try:
            with self._attempt.tasks.parked(asyncio.current_task(), waiter.over):
                await waiter.over
        finally:
            del self.waiters[waiter]
            self._asked_to_suspend = False
            if waiter.meter and self.permits.deferred:
                self._recheck_at = 0
            self._news.set()

    async def confirm_start(self) -> None:
        """Uses up the only start of an at-most-once job."""
        await self._advance([], [], suspend=None)

    def _wake(self) -> None:
        self._news.set()
        self._sender = self._sender or start_untracked(self._run())

    async def _run(self) -> None:
        attempt = self._attempt
        try:
            while self._queue or (self.waiters and not attempt.lingering):
                self._news.clear()
                suspend = await self._consider_suspension() if self.waiters else None
                if self.spawners:
                    await self._note_canceled_steps()
                    continue  # the handler has run meanwhile
                if suspend and any(attempt.hands_back(each.meter) for each in self.waiters):
                    suspend = None  # nothing would wake the job for a step that has not asked
                    if not self._queue:
                        attempt.stop()
                batch = self._take()
                waits = self._waits() if self.waiters and self._may_wait(batch, suspend) else []
                if batch or waits:
                    await self._advance(batch, waits, suspend if waits else None)
                else:
                    await self._pause()
        except Exception:
            log.exception("job %s: unexpected response to AdvanceJobs", attempt.lease.job_id)
            attempt.lease.lose()
        finally:
            if self._queue:
                self._discard(lambda record: True)
            self._sender = None

    async def _note_canceled_steps(self) -> None:
        """Stores a cancellation with the spawn, even if it needs some turns to reach its step."""
        attempt = self._attempt
        frames, self.spawners = self.spawners, set()
        await attempt.tasks.settle()
        for frame in frames:
            if frame.unnoted and not frame.returned and not frame.struck and not attempt.halted:
                self._replay.note_give_ups(frame)
                events = len(self._replay.trace.events)
                self._queue = deque(each._replace(events=events) for each in self._queue)

    def _may_wait(self, batch: list[_Pending], suspend: Certainty | None) -> bool:
        due = now() >= self._recheck_at or (suspend is not None and not self._asked_to_suspend)
        if self._singly and batch:
            return False
        # A wait must follow the record that starts it, and a request has room for only one large
        # part.
        return due and not self._queue and sum(each.size for each in batch) < MAX_VALUE_BYTES // 8

    async def _pause(self) -> None:
        delay = self._recheck_at - now()
        # No event says that a task has become idle.
        if delay <= 0 or not self._asked_to_suspend:
            delay = _IDLE_CHECK_SECONDS if delay <= 0 else min(delay, _IDLE_CHECK_SECONDS)
        timer = asyncio.get_running_loop().call_later(delay, self._news.set)
        await self._news.wait()
        timer.cancel()

    async def _consider_suspension(self) -> Certainty | None:
        attempt, suspension = self._attempt, self._suspension
        # Racing branches must first reach their waits, which the node orders within one request.
        racing, self._unsent_waits = self._unsent_waits and attempt.tasks.concurrent, False
        if not racing and not suspension.certainty(self.waiters):
            return None
        if not await suspension.settle() or not suspension.certainty(self.waiters):
            return None
        for frame in attempt.frames():  # or a replay would start a canceled step again
            attempt.carry_on(frame)
        if self._exceeds_request(len(self._replay.trace.events)):
            self.store_trace()
            return None
        return suspension.certainty(self.waiters)

    def _take(self) -> list[_Pending]:
        """Takes records for a request. Interruptions go alone, as what follows relies on them."""
        if self._attempt.lease.released or not self._attempt.lease.trusted():
            self._discard(lambda record: True)
        elif self._attempt.yielded:
            self._discard(lambda record: "release" not in record)
        batch: list[_Pending] = []
        room = MAX_VALUE_BYTES
        while self._queue and len(batch) < _MAX_RECORDS:
            record, size = self._queue[0].record, self._queue[0].size
            mixed = batch and ("interrupted" in record) != ("interrupted" in batch[0].record)
            alone = self._singly and "interrupted" not in record
            if mixed or (batch and (alone or size > room)):
                break
            if "interrupted" in record and not batch and self._handle_overtaken(self._queue):
                continue
            batch.append(self._queue.popleft())
            room -= size
        if batch and self._exceeds_request(batch[-1].events):
            # The records wait, or a replay would have outcomes without the calls before them.
            self._queue.extendleft(reversed(batch))
            return [_Pending({}, 0, batch[-1].events, asyncio.Event())]
        return batch

    def _exceeds_request(self, events: int) -> bool:
        """Reports whether the trace up to a position needs requests of its own."""
        trace = self._replay.trace
        return not self._attempt.halted and trace.sendable() < min(events, len(trace.events))

    def _handle_overtaken(self, pending: Iterable[_Pending]) -> bool:
        """Reports whether the handler gave up a call just as that got another outcome.

        It has taken a fallback that it does not need, so it restarts, and nothing of that path is
        stored. But if it has also stopped another call, that must stand: a replay gives up both.
        """
        attempt, journal = self._attempt, self._attempt.journal
        paths = {each.record["path"] for each in pending if "interrupted" in each.record}
        overtaken = {path for path in paths if journal.done(path) and not journal.interrupted(path)}
        if not overtaken:
            return False
        if not self._can_take_back(overtaken, paths):
            self._discard(lambda record: "interrupted" in record and record["path"] in overtaken)
            return True
        attempt.restart()
        self._replay.trace.forget_give_ups(paths)
        self._discard_calls()
        return True

    def _discard_calls(self) -> None:
        """Retains only the outcomes of steps, unless a step would be stored without its child."""
        spawns = [each.record["path"] for each in self._queue if "spawn" in each.record]

        def has_spawned(step: str) -> bool:
            return any(path.startswith(f"{step}/") for path in spawns)

        for frame in self._attempt.frames():
            frame.told |= has_spawned(frame.path)

        def unwanted(record: Message) -> bool:
            if "release" in record:
                return False
            return not record.keys() & _STEP_OUTCOMES or has_spawned(record["path"])

        dropped = [each.record for each in self._queue if unwanted(each.record)]
        self._discard(unwanted)
        for record in dropped:
            if "settlement" in record:
                self.record(self.permits.release_instead(record))

    def _can_take_back(self, overtaken: set[str], given_up: set[str]) -> bool:
        attempt = self._attempt
        if attempt.lease.job["confirm_start"]:  # it has no replay
            return False
        if self.avoids_restart() and all(map(self._has_lost_race, overtaken)):
            return False
        # A cleanup has to learn of the results, and a wait may be awaited again.
        steps = all(attempt.journal.calls[path].get("type") == "step" for path in overtaken)
        repeatable = steps and not attempt.cancel_requested
        unwinding = any(frame.interrupted for frame in attempt.frames())
        return not repeatable or (overtaken == given_up and not unwinding)

    def avoids_restart(self) -> bool:
        """Reports whether a restart would await or repeat a step, and a replay can do without."""
        attempt = self._attempt
        return not attempt.cancel_requested and attempt.step_in_flight()

    def _has_lost_race(self, path: str) -> bool:
        """A restart would only cancel such a call again. A task with a timeout lives on instead."""
        is_child = self._attempt.journal.calls[path].get("type") == "child"
        return not is_child and any(task.cancelled() for task in self.losers.get(path, ()))

    def _discard(self, unwanted: Callable[[Message], bool]) -> None:
        queue, self._queue = self._queue, deque()
        for pending in queue:
            if unwanted(pending.record):
                pending.sent.set()
            else:
                self._queue.append(pending)
                self._last_sent = pending.sent

    def _waits(self) -> list[Message]:
        waits: dict[str, Message] = {}
        steps = []
        for group, waiter in enumerate(self.waiters, 1):
            if waiter.over.done() or self._attempt.obstacle(waiter.where):
                continue
            if waiter.meter:
                steps.append(waiter)
                continue
            for wait in waiter.waits:
                path = wait["path"]
                if path in waits:  # of two waiters, one may need to wake before the other's group
                    wait = {key: wait[key] for key in wait.keys() - {"group", "settle"}}
                elif "group" in wait:
                    wait = wait | {"group": group}
                waits[path] = wait | self._verdicts.get(path, {})
        return [*waits.values(), *self.permits.requests(steps)]

    async def _advance(
        self, batch: list[_Pending], waits: list[Message], suspend: Certainty | None
    ) -> None:
        attempt, trace = self._attempt, self._replay.trace
        request: Message = {
            "records": [each.record for each in batch if each.record],
            "waits": waits,
            "suspend": suspend is not None,
            "cleaning_up": attempt.cancel_requested,
        }
        # What follows an interruption that is still queued may have to be taken back.
        events = trace.unstored(batch[-1].events if batch and not waits else len(trace.events))
        if events:
            request["trace"] = events
            if any(not each.record for each in batch):
                request["store_trace"] = True
        if waits:
            self._recheck_at, self._verdicts = float("inf"), {}
            self._asked_to_suspend = suspend is not None
        if suspend:
            self._suspending, attempt.lease.releasing = asyncio.Future(), True
            self._suspension.note_request(suspend)
            if releases := self.permits.on_suspend():
                request["on_suspend"] = releases
        if suspend == "provisional":
            request["provisional"] = True
        large = _large_in(batch[0].record) if batch else None
        self._sending = batch
        try:
            status = await self._transfers.send(self._batcher, request, large)
            granted = self.permits.answered(status.get("granted", ()))
            if not attempt.has_slot():
                for meter in granted:  # it asks again, because a late start might exceed a rate
                    self.release(meter)
            if status["state"] == "running" and (batch or granted or status.get("resolved")):
                await attempt.reclaim_slot()
            if attempt.accept(status):
                trace.stored += len(events) if status.get("trace_stored") else 0
                self._merge([each for each in batch if each.record], status)
                if waits:
                    delay = (status["recheck_ms"] or 1000) / 1000
                    self._recheck_at = min(self._recheck_at, now() + delay)
        except ResourceError:  # the attempt has yielded
            self._suspension.note_response(suspended=False)
        except ProxyError as error:
            self._suspension.note_response(suspended=False)
            if not self._singly and len(batch) + bool(waits) > 1:
                self._singly, self._recheck_at, self._asked_to_suspend = True, 0, False
                self._queue.extendleft(reversed(batch))
                batch = []
            else:
                attempt.fail(error.failure_code, error.message)
        except ClusterError as error:
            too_large = large and error.code != "InvalidArgument"
            attempt.fail(codes.OUTPUT_REFUSED if too_large else codes.INVALID_STEP, error.message)
        finally:
            self._sending = []
            for each in batch:
                each.sent.set()
            if self._suspending:
                self._suspending.set_result(None)
                self._suspending, attempt.lease.releasing = None, attempt.lease.released

    def _merge_permits(self, status: Message) -> None:
        for meter in self.permits.answered(status.get("granted", ())):
            meter.granted = True
            self._suspension.note_activity()
        for meter in self.permits.answered(status.get("stale", ())):
            meter.number, self._recheck_at = 0, 0

    def _merge(self, batch: list[_Pending], status: Message) -> None:
        journal = self._attempt.journal
        for (record, *_), call in zip(batch, status["recorded"], strict=True):
            # The node does not echo a result, unless the step had already got another outcome.
            if not call.keys() & {"value", "large_value", "error"}:
                if "result" in record:
                    call["value"] = record["result"]
                elif large := record.get("large_result"):
                    call["large_value"] = self._transfers.remember(call, large)
                if "hints" in record:
                    call["hints"] = record["hints"]
            if "path" in record and "release" not in record:
                journal.merge(call)
        for call in status["resolved"]:
            journal.merge(call)
        if batch and "interrupted" in batch[0].record:
            self._handle_overtaken(batch)
        self._merge_permits(status)
        offers = status["offers"]
        resolved = {call["path"] for call in status["resolved"]}

        def is_over(path: str) -> bool:
            if path in resolved:
                return True
            # An offered signal may have been ready before a recorded outcome, which has to wait.
            return journal.done(path) and not (offers and "ready_ms" in journal.calls[path])

        for waiter in self.waiters:
            # The node suspends no job that has news, even if it ends only a part of `run.all`.
            if any(wait["path"] in resolved for wait in waiter.waits):
                self._asked_to_suspend = False
            failed = waiter.fail_fast and any(journal.failed(w["path"]) for w in waiter.waits)
            waiter.waits = [wait for wait in waiter.waits if not is_over(wait["path"])]
            granted = waiter.meter and waiter.meter.granted
            if (failed or granted or not waiter.waits) and not waiter.over.done():
                waiter.over.set_result(None)
        for offer in offers:
            self._judge(offer)
            self._recheck_at = 0

    def _judge(self, offer: Message) -> None:
        member = offer["member"] or offer["path"]
        for waiter in self.waiters:
            if member in waiter.types:
                verdict = self._verdicts[offer["path"]] = {"offer_id": offer["offer_id"]}
                try:
                    decode(offer["value"], waiter.types[member])
                except BaseException as error:  # a validator may raise anything
                    verdict["rejection"] = truncate(f"cannot decode the value: {text_of(error)}")
                    if waiter.prompt is not None:
                        verdict["prompt"] = waiter.prompt
                return
