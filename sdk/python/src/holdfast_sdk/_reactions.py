"""Keeps a replay from overtaking what has happened outside of calls. Spec 9.12.

A branch that is still busy with its outcome may be about to change what it shares with the others,
so they get their outcomes no sooner after it than in the first run. Likewise an outcome waits for a
timeout that has won against it without canceling it.
"""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from types import FrameType
from typing import Any, NamedTuple

from ._branches import Task, Watch, waiting_frame
from ._frames import CallState, Frame
from ._io import now
from ._state import AttemptState
from ._threads import caller_of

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
        self._saved: defaultdict[Watch, float] = defaultdict(float)
        """How much faster than in the first run the calls under a watch have been."""

    def note_call(self, call: CallState) -> None:
        if call.task:
            self._reactions.pop(call.task, None)

    def note_outcome(self, call: CallState) -> None:
        for watch in call.watches:
            self._saved[watch] += max(0, call.began + call.took - now())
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
                return _next_poll(reaction.began, until)
        return self._await_timeout(call, frame.order[received].at_ms)

    def _await_timeout(self, call: CallState, at_ms: int) -> float | None:
        if not call.watches or not call.outlasted_watch:
            return None
        if any(watch.ended for watch in call.watches):
            return None
        # The timeout may also cover earlier calls. If those were concurrent, their sum is too much.
        saved = max(self._saved[watch] for watch in call.watches)
        longest = min(call.took + saved, at_ms / 1000)
        until = min(call.began + longest, self._attempt.deadline_for(call.where.frame.began))
        return _next_poll(call.began, until) if now() < until else None

    def _is_busy(self, task: Task, reaction: _Reaction) -> bool:
        if thread := caller_of(task):
            return _is_working(sys._current_frames().get(thread))
        if task.done() or (reaction.awaited is not None and reaction.awaited is _awaited_by(task)):
            return False
        return not self._attempt.tasks.seems_idle(task) and _is_working(waiting_frame(task))


def _next_poll(since: float, until: float) -> float:
    return min(until, now() + max(_SHORTEST_POLL_SECONDS, (now() - since) / 4))


def _awaited_by(task: Task) -> asyncio.Future[Any] | None:
    return getattr(task, "_fut_waiter", None)


def _is_working(frame: FrameType | None) -> bool:
    return frame is not None and frame.f_globals.get("__name__") not in _IDLE_MODULES
