"""Keeps a replay from overtaking a branch that is still busy with its outcome. Spec 9.12.

Such a branch may be about to change what it shares with the others, so they get their outcomes no
sooner after it than in the first run.
"""

from __future__ import annotations

import asyncio
import sys
from types import FrameType
from typing import Any, NamedTuple

from .._runtime.io import now
from .branches import Task, waiting_frame
from .frames import CallState, Frame
from .state import AttemptState
from .threads import caller_of

_LONGEST_REACTION_SECONDS = 60
_SHORTEST_POLL_SECONDS = 0.001
# In these, a task or thread waits for other branches or for work.
_IDLE_MODULES = (
    "asyncio.locks",
    "asyncio.queues",
    "concurrent.futures.thread",
    "queue",
    "threading",
)


class _Reaction(NamedTuple):
    frame: Frame
    began: float
    at_ms: int
    """When the first run got the outcome."""
    awaited: object
    """What the task was waiting for then. The outcome may have to end one of its own first."""


class Reactions:
    def __init__(self, attempt: AttemptState) -> None:
        self._attempt = attempt
        self._reactions: dict[Task, _Reaction] = {}

    def note_call(self, call: CallState) -> None:
        if call.task:
            self._reactions.pop(call.task, None)

    def note_outcome(self, call: CallState) -> None:
        frame = call.where.frame
        received = frame.order.earlier("received", call.path)
        if received is None or not call.task or not frame.order[received].overlapped:
            return
        at_ms = frame.order[received].at_ms
        self._reactions[call.task] = _Reaction(frame, now(), at_ms, None)
        for task in self._attempt.tasks.branches.creators(call.task):
            self._reactions.setdefault(task, _Reaction(frame, now(), at_ms, _awaited_by(task)))

    def delayed_until(self, call: CallState) -> float | None:
        """Applies to an outcome whose turn has come, and returns when to look again."""
        frame = call.where.frame
        received = frame.order.earlier("received", call.path)
        if received is None:
            return None
        self._reactions = {t: r for t, r in self._reactions.items() if self._is_busy(t, r)}
        for reaction in self._reactions.values():
            gap = (frame.order[received].at_ms - reaction.at_ms) / 1000
            until = min(
                reaction.began + min(gap, _LONGEST_REACTION_SECONDS),
                call.began + call.took,  # a timeout may be around it
                self._attempt.deadline_for(frame.began),
            )
            if reaction.frame is frame and now() < until:
                return min(until, next_poll(reaction.began))
        return None

    def _is_busy(self, task: Task, reaction: _Reaction) -> bool:
        if thread := caller_of(task):
            return _is_working(sys._current_frames().get(thread))
        if task.done() or (reaction.awaited is not None and reaction.awaited is _awaited_by(task)):
            return False
        return not self._attempt.tasks.seems_idle(task) and _is_working(waiting_frame(task))


def next_poll(since: float) -> float:
    """Returns when to look again at something that has no event. Long waits poll less often."""
    return now() + max(_SHORTEST_POLL_SECONDS, (now() - since) / 4)


def _awaited_by(task: Task) -> asyncio.Future[Any] | None:
    return getattr(task, "_fut_waiter", None)


def _is_working(frame: FrameType | None) -> bool:
    return frame is not None and frame.f_globals.get("__name__") not in _IDLE_MODULES
