"""Sends an attempt's requests, one at a time, and adds their results to its journal. Spec 17.3."""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence

from .._errors import truncate
from .._runtime.io import log
from .._values.codec import MAX_VALUE_BYTES, Large, Message, dumps
from .calls import describe
from .host import Halted, Host
from .replay import RUNTIME, Replay
from .steps import Steps

MAX_INPUTS = 90
_MAX_RECORDS = 900
# What may share a request with its inputs or waits, which need the rest of it.
_SHARED_BYTES = MAX_VALUE_BYTES // 8
# Each warning is an event of the job, and a loop may have the same problem in every iteration.
_MAX_WARNINGS = 5
# It pays to let the node retain waits only after several requests, or with keep_in_memory.
_MIN_ASKS = 4
_STEP_RECORDS = {"result", "large_result", "failure", "sent_within_ms", "release"}


def _large_in(record: Message) -> Large | None:
    large: Large | None = record.get("spawn", {}).get("job", {}).get("large_input")
    return large or record.get("large_result")


def fitting(records: Iterable[Message], most: int, room: int = MAX_VALUE_BYTES) -> int:
    """Returns how many of the records fit into a request. A large value goes alone."""
    count = 0
    for record in itertools.islice(records, most):
        room -= MAX_VALUE_BYTES if _large_in(record) else len(dumps(record))
        if room < 0:
            break
        count += 1
    return count


class Writes:
    def __init__(self, host: Host, replay: Replay, steps: Steps, started_ms: int) -> None:
        self.now_ms: int = host.lease.job["workflow"]["now_ms"]
        """The cluster's time in the latest response."""
        self.suspended = False
        """The latest request has suspended the job, and its records are stored."""
        self._heard_at = host.loop.time()
        self._host = host
        self._replay = replay
        self._workflow = replay.workflow
        self._steps = steps
        self._started_ms = started_ms
        self._numbers = itertools.count(1)
        self._asks = 0
        self._reports = itertools.count(1)
        self._warnings: defaultdict[str, int] = defaultdict(int)
        self._warned: set[str] = set()

    def local_time(self, cluster_ms: int) -> float:
        """Says when to ask whether a timer is due. Only the node decides that."""
        return self._heard_at + (cluster_ms - self.now_ms) / 1000

    def collect(self) -> None:
        """Queues the warnings and the progress so far."""
        host, workflow = self._host, self._workflow
        while workflow.warnings:
            code, message = workflow.warnings.pop(0)
            if message in self._warned or self._warnings[code] == _MAX_WARNINGS:
                continue
            self._warned.add(message)
            self._warnings[code] += 1
            if host.kind.is_news(host.lease.job_id, code, message):
                log.warning("job %s: %s: %s", host.lease.job_id, code, message)
            workflow.records.append({"warning": {"code": code, "message": truncate(message)}})
        report, host.progress = host.progress, None
        if report:
            workflow.records.append(report | {"progress_number": next(self._reports)})

    @property
    def due(self) -> bool:
        """Records of defaults that restore nothing can wait for the next write."""
        records = self._workflow.records
        if not records:
            return False
        return any("result" not in record or record["result"]["parts"] for record in records)

    async def write(
        self,
        records: Sequence[Message] = (),
        inputs: Sequence[str] = (),
        question: Message | None = None,
    ) -> Message:
        """Stores the queued records and then these, and delivers the inputs."""
        queued = self._workflow.records
        while queued and fitting(queued, _MAX_RECORDS, _SHARED_BYTES) < len(queued):
            await self._write(_take_batch(queued), (), {})
        self._workflow.records = []
        return await self._write([*queued, *records], inputs, question or {})

    async def _write(self, records: list[Message], inputs: Sequence[str], rest: Message) -> Message:
        host, workflow = self._host, self._workflow
        request = {"records": records, **rest}
        has_new_turns = self._replay.recorded_turn < workflow.loop.turn
        if inputs or (has_new_turns and (records or rest.get("suspend"))):
            request["turns"] = self._turns(inputs)
        status = await self._send(request)
        if host.halted:
            raise Halted
        if "turns" in request:
            stored = status["turns"]
            decided = {"inputs": stored["inputs"], "at_ms": stored["at_ms"]}
            host.writes.append(request["turns"] | decided)
            await self._replay.apply(host.writes[-1])
        return status

    def _turns(self, inputs: Sequence[str]) -> Message:
        calls = describe(list(self._workflow.unrecorded))
        turns = {"write": next(self._numbers), "inputs": inputs, "calls": calls}
        if turns["write"] == 1:
            turns["runtime"] = RUNTIME
        if not self._host.writes:
            turns["started_ms"] = self._started_ms
        return turns

    async def leave(self, records: list[Message]) -> None:
        """Stores outcomes for the next attempt to deliver."""
        while records and not self._host.lease.released and self._host.lease.trusted():
            await self._send({"records": _take_batch(records)})

    async def _send(self, request: Message) -> Message:
        host, records = self._host, request["records"]
        request["cleaning_up"] = self._workflow.cancel_reason is not None
        large = next(filter(None, map(_large_in, records)), None)
        status = await host.advance(request, large, self._is_repeatable(request))
        if "wait_token" in status:
            self._asks += 1
            if self._asks >= _MIN_ASKS or host.kind.handler.keep_in_memory:
                self._workflow.waits.token = status["wait_token"]
        if status["state"] == "suspended" and request.get("suspend"):
            # A delayed copy of an earlier request may have suspended the job instead.
            self.suspended = len(status.get("recorded", ())) == len(records)
        if status["state"] != "running":
            self._note_end(status)
            raise Halted
        self.now_ms = status["now_ms"]
        self._heard_at = host.loop.time()
        if "cancel_reason" in status:
            host.lease.cancel_reason = status["cancel_reason"]
        host.uploaded.clear()
        for record, call in zip(records, status["recorded"], strict=True):
            if call.get("path") and "release" not in record:
                host.journal.merge(self._with_result(call, record))
        return status

    def _is_repeatable(self, request: Message) -> bool:
        if self._host.functions or self._steps.finished:
            return False
        if not all(map(_STEP_RECORDS.isdisjoint, request["records"])):
            return False
        return not any(wait.get("permit", {}).get("once") for wait in request.get("waits", ()))

    def _with_result(self, call: Message, record: Message) -> Message:
        """The node does not echo a result, unless the step had already got another outcome."""
        if call.keys() & {"value", "large_value", "error"}:
            return call
        if large := record.get("large_result"):
            self._host.uploaded[call["path"]] = large
            location = {"job_id": self._host.lease.job_id, "entry": str(call["sequence"])}
            size = len(large.text)
            call["large_value"] = {"location": location, "size": size, "sha256": large.sha256}
        return call | {"value": record.get("result"), "hints": record.get("hints")}

    def _note_end(self, status: Message) -> None:
        host = self._host
        if status["state"] == "lost":
            host.lease.lose()
        else:
            if error := status.get("error"):
                log.warning("job %s: %s: %s", host.lease.job_id, error["code"], error["message"])
            host.lease.released = host.lease.releasing = True
            host.ending = status
        host.stop()


def _take_batch(records: list[Message]) -> list[Message]:
    batch = records[: max(1, fitting(records, _MAX_RECORDS))]
    del records[: len(batch)]
    return batch
