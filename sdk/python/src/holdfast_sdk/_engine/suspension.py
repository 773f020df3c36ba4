"""Decides when an attempt is suspended, and notices the calls that come too late. Spec 9.14."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any, Literal

from .._jobs.journal import end_path
from .._jobs.meter import Meter
from .._runtime.io import now
from .._values.codec import Message, milliseconds
from .frames import Position
from .ordering import Ordering
from .state import AttemptState

Certainty = Literal["proven", "provisional"]

STOPPED = "work.stopped "
"""With a count, the path of the late call for branches that a worker had to stop."""


@dataclass(eq=False)
class Waiter:
    """A call that is blocked until the node resolves some waits."""

    where: Position
    waits: list[Message]
    """The JobWait messages. Those that are resolved are removed."""
    types: dict[str, Any] = field(default_factory=dict)
    """The types that offers must have, by the path of the signal wait or question."""
    fail_fast: bool = False
    meter: Meter | None = None
    """The run of a step whose permit it waits for."""
    prompt: Message | None = None
    """The JobPrompt for the next round of a question, if the answer is rejected."""
    over: asyncio.Future[None] = field(default_factory=asyncio.Future)
    task: asyncio.Task[Any] | None = field(default_factory=asyncio.current_task)


class Suspension:
    def __init__(self, attempt: AttemptState, ordering: Ordering) -> None:
        self._attempt, self._ordering = attempt, ordering
        self._activity = 0
        self._seen: tuple[int, float] = -1, 0
        """The activity at the latest check, and since when it has not changed."""
        self._calls, self._latest_path = 0, ""
        self._expected: Message | None = attempt.lease.job.get("late_call")
        self.stops = 0
        """How often in a row the job was woken because its branches were stopped."""
        if self._expected and self._expected["path"].startswith(STOPPED):
            self.stops = int(self._expected["path"].removeprefix(STOPPED))
            self._expected = None
        self._pauses = self._expected is not None
        """Its branches pause between calls, and each replay would repeat all earlier pauses."""
        self._calls_at_request: int | None = None
        self.extension = 0.0
        """For how many seconds of its run the handler is not suspended provisionally."""
        self.suspended_at = 0.0
        self.confirming = False
        """The worker has sent a confirmation, so the job may no longer wake by itself."""
        self.late: Message | None = None
        """The JobLateCall with which the job has to be woken."""

    def note_activity(self) -> None:
        self._activity += 1

    def note_call(self, path: str) -> None:
        """Notes something that the handler cannot do while the job is suspended."""
        self._activity += 1
        self._calls += 1
        self._latest_path = path
        if self._attempt.lingering and not self._attempt.halted:
            self._note_late()
            self._attempt.stop()

    def note_new_call(self, path: str) -> None:
        if self._expected and self._expected["path"] == path:
            self._expected = None

    def note_return(self, step: str) -> None:
        """Notes the end of a function, which counts as a call with a path of its own."""
        path = end_path(step)
        self.note_call(path)
        self.note_new_call(path)

    def _note_late(self) -> None:
        elapsed = now() - self._attempt.root.began
        self.late = {"path": self._latest_path, "at_ms": milliseconds(elapsed)}

    async def settle(self) -> bool:
        """Lets the tasks that are ready run. Returns whether no call began or ended meanwhile."""
        before = self._activity
        await self._attempt.tasks.settle()
        return before == self._activity

    def certainty(self, waiters: Collection[Waiter]) -> Certainty | None:
        """Returns how the job can be suspended, or None if the handler has something to do."""
        attempt = self._attempt
        if self._seen[0] != self._activity:
            self._seen = self._activity, now()
        if not waiters or attempt.step_in_flight() or self._ordering.pending:
            return None
        if any(waiter.over.done() or attempt.obstacle(waiter.where) for waiter in waiters):
            return None
        if self._awaits_timeout(waiters):
            return None
        if attempt.tasks.proven_idle():
            return "proven"
        patient = now() - self._seen[1] < attempt.delays.patience
        pausing = self._pauses and now() < attempt.deadline_for(self._seen[1])
        if patient and (pausing or self._loses_work()):
            return None
        if now() < max(self._seen[1] + attempt.delays.grace, self._expected_until()):
            return None
        if now() < min(attempt.root.began + self.extension, attempt.deadline_for(attempt.began)):
            return None
        return "provisional"

    def _awaits_timeout(self, waiters: Collection[Waiter]) -> bool:
        """Reports whether a step waits for its permit inside a timeout that this attempt can reach.

        A replay would restart the timeout, and run the function however late the permit comes.
        """
        attempt = self._attempt
        tasks = set()
        for waiter in waiters:
            if waiter.meter and not attempt.hands_back(waiter.meter):
                tasks.add(waiter.task)
                tasks.update(frame.call.task for frame in waiter.where.frame.chain() if frame.call)
        # Only a suspension frees the permits of outer steps, for which others may be waiting.
        if not tasks or any(frame.meter and frame.meter.granted for frame in attempt.frames()):
            return False
        latest = attempt.loop.time() + attempt.deadline_for(attempt.began) - now()
        timeouts = (at for task in tasks for at in attempt.tasks.branches.timeouts_around(task))
        return any(at < latest for at in timeouts)

    def _loses_work(self) -> bool:
        """Reports whether a late call could not make up for a premature suspension."""
        attempt = self._attempt
        finishes_instead = attempt.lease.job["confirm_start"] or attempt.cancel_requested
        return finishes_instead or attempt.tasks.busy_step() is not None

    def _expected_until(self) -> float:
        if not self._expected:
            return 0
        at: float = self._attempt.root.began + self._expected["at_ms"] / 1000
        return at + self._attempt.replay_timeout

    def note_request(self, certainty: Certainty) -> None:
        self._calls_at_request = self._calls
        self._attempt.may_linger = certainty == "provisional"

    def note_response(self, suspended: bool) -> None:
        calls, self._calls_at_request = self._calls_at_request, None
        provisional, self._attempt.may_linger = self._attempt.may_linger, False
        if calls is None or not suspended:
            return
        self.suspended_at = now()
        if step := self._attempt.tasks.busy_step():
            self._attempt.kind.warn_of_busy_step(step)
        if calls != self._calls:
            self._note_late()
        elif provisional and not self._attempt.halted:
            self._attempt.lingering = True
            self._attempt.root.release_caller()
