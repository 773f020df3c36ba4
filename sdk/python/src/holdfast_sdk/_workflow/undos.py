"""Keeps an undo from overtaking the function of a step that was given up. Spec 17.6."""

import math
from collections.abc import Iterator
from contextvars import Context

from .._leasing import hung
from .calls import Call
from .execution import Execution
from .host import Host
from .loop import TIMEOUT
from .tasks import cleanups
from .workflow import Workflow

_MAX_WAIT_SECONDS = 60.0


class Undos:
    def __init__(self, host: Host, workflow: Workflow) -> None:
        self.given_up: dict[Execution, tuple[float, float]] = {}
        """When each running function was given up, on the worker's clock and the workflow's."""
        self.held_until: float | None = None
        self._host = host
        self._workflow = workflow

    def update(self) -> None:
        until = 0.0
        if self.given_up:
            local_time, workflow_time = next(reversed(self.given_up.values()))
            until = local_time + _wait_within(min(self._deadlines()) - workflow_time)
        if until and self._host.loop.time() < until:
            self.held_until = until
        elif self.held_until:
            self.held_until = None
            self._host.news.set()

    def _deadlines(self) -> Iterator[float]:
        lease, workflow = self._host.lease, self._workflow
        job = lease.job
        left_ms = min(job.get("timeout_ms") or math.inf, job.get("time_left_ms", math.inf))
        yield (job["workflow"]["now_ms"] + left_ms) / 1000
        if lease.cancel_reason is not None and job.get("cleanup_ms"):
            yield (workflow.canceled_at or workflow.loop.now) + job["cleanup_ms"] / 1000
        timers = workflow.loop.timers.values()
        if self._has_queued_start():  # it stalls the other branches too
            yield from (timer.when() for timer in timers if timer.path.startswith(TIMEOUT))
        calls = [call for call in workflow.open.values() if self._cleans_up(call.context)]
        if steps := [call for call in calls if call.body]:  # a timer may be about to give one up
            due = [(timer.when(), timer.context) for timer in timers]
            due += [(call.due_at, call.context) for call in calls if call.due_at]
            # A cleanup block holds back the timers outside it, such as a background task's sleep.
            in_blocks = all(call.context.get(cleanups) for call in steps)
            yield from (at for at, context in due if context.get(cleanups) or not in_blocks)

    def _has_queued_start(self) -> bool:
        records, calls = self._workflow.records, self._workflow.calls
        starts = (calls[each["path"]] for each in records if each.keys() & {"spawn", "question"})
        return any(self._cleans_up(call.context) for call in starts)

    def _cleans_up(self, context: Context) -> bool:
        return self._workflow.cancel_reason is not None or bool(context.get(cleanups))

    def holds(self, call: Call) -> bool:
        if not self.held_until or (call.body and call.body.undoes_nothing):
            return False
        return self._cleans_up(call.context)

    @property
    def holds_suspension(self) -> bool:
        """The next attempt would not know of the function."""
        if not self.held_until:
            return False
        canceled = self._workflow.cancel_reason is not None
        return canceled or any(task.cleanups for task in self._workflow.loop.tasks)

    @property
    def holds_writes(self) -> bool:
        """Any write would start the children and questions that are queued."""
        return self.held_until is not None and self._has_queued_start()


def _wait_within(left: float) -> float:
    """Leaves time for the undo, because an early one is better than none."""
    least = hung.GRACE_SECONDS if left > hung.GRACE_SECONDS else 0
    return max(least, min(left / 2, _MAX_WAIT_SECONDS))
