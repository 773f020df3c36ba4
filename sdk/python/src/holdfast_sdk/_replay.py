"""Keeps a run of the handler on the path of its earlier runs. Spec 9.12 and 9.13.

It applies the rules of the trace to calls, and decides what follows if the handler leaves them:
a restart, a divergence or a warning. `Ordering` does the waiting.
"""

from __future__ import annotations

import asyncio
import enum
import math
from typing import TYPE_CHECKING

from ._errors import is_final, truncate
from ._frames import Frame, Position
from ._io import log, now
from ._trace import Event, EventType, Order, Trace, ends_with, name_of

if TYPE_CHECKING:
    from ._attempt import Attempt
    from ._calls import Call

_MAX_RESTARTS = 3
# A function that spends longer between two events may be racing against a clock.
_DAWDLE_MS = 50
# How much of a long first run a replay sits out, so that a deploy does not tie up the slots.
_PATIENCE_MS = 60_000
# A cancellation this soon after an outcome may be the handler's reaction to it.
_REACTION_SECONDS = 0.1


class Mode(enum.IntEnum):
    INSTANT = 0
    """A replay has a budget of time for timeouts, and beyond that delivers errors instead."""
    WITHHOLDING = 1
    """Every call that was given up is withheld until its caller gives it up again."""
    PACED = 2
    """In addition, no outcome is delivered sooner than in the first run."""


class Replay:
    def __init__(self, attempt: Attempt) -> None:
        self._attempt, job = attempt, attempt.lease.job
        self.trace = Trace()
        self.traced: bool = job.get("traced", False)
        self.strict: bool = self.traced and job["strict"]
        self.mode = Mode.INSTANT
        self._restartable = not job["confirm_start"]
        self._restarts = 0
        self._has_paced = False
        self.begin_run()

    def begin_run(self) -> None:
        self._instant = False
        """An outcome with a `gave_up` has been delivered."""
        self._overheld = False
        """An outcome has been withheld for longer than its call took."""
        timeout = self._attempt.lease.job.get("timeout_ms") or math.inf
        self._budget = timeout / 2000 if self.strict else self._attempt.delays.expiry
        """How long it may still wait for timeouts in the instant mode."""
        self._spent_until = 0.0
        self._found = ""
        """The first call that has been held."""

    def order_for(self, frame: Frame) -> Order:
        absent = () if self.strict else self._attempt.kind.absent
        outer = frame.caller.frame.order if frame.caller else None
        return Order(self.trace, frame.path, outer, absent)

    # Recording events.

    def note(
        self,
        frame: Frame,
        type: EventType,
        path: str = "",
        overlapped: bool = False,
        foreign: bool = False,
    ) -> None:
        if not self.traced or frame.returned:
            return
        if frame.unnoted:
            self.restart_if_struck(frame)
            self.note_give_ups(frame)
        self._happen(frame, frame.event(type, path, overlapped, foreign))

    def note_give_ups(self, frame: Frame) -> None:
        """Records what the function has given up, now that it carries on instead of failing."""
        for event in frame.unnoted:
            self._happen(frame, event)
        frame.unnoted.clear()

    def note_retry(self, frame: Frame) -> None:
        # A strict run that has failed halfway through its replay has done nothing new.
        if not self._strictly(frame, frame.order.missing()):
            self._happen(frame, frame.event("retried"))

    def _happen(self, frame: Frame, event: Event) -> None:
        if self.traced and not self._attempt.halted:
            frame.order.happen(event)
            frame.active_ms = max(frame.active_ms, event.at_ms)
            if not frame.order.disordered:
                frame.early_since = None
            self._attempt.ordering.reconsider()

    # Making calls.

    def identify(self, where: Position, path: str) -> tuple[Position, str]:
        """Matches a call with its entry if either was made in another job's async context."""
        if where.foreign:
            found = self._scoped_call(path)
        elif self.trace.foreign and self._is_new(where.frame, path):
            found = self._foreign_call(path)
        else:
            found = None
        if found is None:
            return where, path
        frame, path = found
        return where._replace(frame=frame, scope=path.rpartition("/")[0]), path

    def _scoped_call(self, unscoped: str) -> tuple[Frame, str] | None:
        """Returns the first missing call, of any running function, whose path ends like this."""
        candidates = [
            (position, frame, path)
            for frame in self._attempt.frames()
            for position in frame.order.unmade_calls()
            if ends_with(path := frame.order[position].path, unscoped) and path not in frame.names
        ]
        return min(candidates, key=lambda each: each[0])[1:] if candidates else None

    def _foreign_call(self, scoped: str) -> tuple[Frame, str] | None:
        root = self._attempt.root
        for position in self.trace.foreign:
            path = root.order[position].path
            if ends_with(scoped, path) and path not in root.names:
                return root, path
        return None

    def _is_new(self, frame: Frame, path: str) -> bool:
        return not frame.order.knows(path) and path not in self._attempt.journal.calls

    def admit(self, where: Position, path: str) -> bool:
        """Reports whether a call can begin, instead of being held. It may restart the handler."""
        attempt, frame = self._attempt, where.frame
        if attempt.kind.absent:
            attempt.kind.absent.discard(name_of(path))
        if frame.order.knows(path):
            attempt.tasks.vouch()
            self._check_overtaking(frame, path)
            return True
        if frame.order.replays and self._is_new(frame, path):
            self._check_departure(frame)
        if self.holder(where) is None:
            return True
        self._found = self._found or path
        return False

    def note_call(self, where: Position, path: str, overlapped: bool) -> bool:
        """Notes that a call begins. Returns whether the function took long to get there."""
        attempt, frame = self._attempt, where.frame
        dawdled = self.strict and frame.elapsed_ms() - frame.active_ms > _DAWDLE_MS
        new = (where.foreign or attempt.cancellation.requested) and self._is_new(frame, path)
        if not (new and attempt.cancellation.reaches(where)):
            self.note(frame, "called", path, overlapped=overlapped, foreign=where.foreign)
        if new and where.foreign and len(attempt.frames()) > 1:
            # It may belong to a running step, which no replay enters once that has finished.
            self.note(frame, "waived", path)
        return dawdled

    def start_is_unstored(self, call: Call) -> bool:
        """Reports whether a step may be one of several paths, and a replay could not tell which."""
        if not self.strict or not (call.dawdled or self.trace.branches()):
            return False
        called = self.trace.find("called", call.where.frame.path, call.path)
        return called is not None and called >= self.trace.stored

    def holder(self, where: Position) -> Frame | None:
        """Returns the function whose missing events keep new calls from starting."""
        if not self.strict:
            return None
        for frame in where.frame.chain():
            if frame.order.replays and self._strictly(frame, self.missing(frame)):
                return frame
        return None

    def missing(self, frame: Frame) -> int | None:
        unordered = not self.strict and self._attempt.lease.cancel_reason is not None
        return None if frame.concluded or unordered else frame.order.missing()

    def _strictly(self, frame: Frame, position: int | None) -> bool:
        if not self.strict or position is None or self._attempt.cancellation.reason is not None:
            return False
        return frame.order.binding(position)

    # Withholding. These methods return the time until which something has to wait, or None.

    def held_until(self, where: Position) -> float | None:
        while not self._attempt.obstacle(where) and (frame := self.holder(where)):
            if until := self._await_missing(frame, frame.order.end):
                return until
        return None

    def withheld_until(self, call: Call) -> float | None:
        """Applies to the outcome of a call, and to a wait that has none yet."""
        frame, order = call.where.frame, call.where.frame.order
        if not order.replays:
            return None
        self.restart_if_struck(frame)
        place = order.place(call.path)
        while not self._attempt.obstacle(call.where):
            missing = self.missing(frame)
            if missing is None or missing >= place:
                return self._await_give_up(call)
            limit = math.inf if self._strictly(frame, missing) else self._limit(call, missing)
            if now() >= limit:
                return self._await_give_up(call)
            if until := self._await_missing(frame, place):
                call.withheld_since = call.withheld_since or now()
                return min(until, limit)
        return None

    def _limit(self, call: Call, missing: int) -> float:
        """Returns the time at which a lenient replay stops withholding."""
        frame, order = call.where.frame, call.where.frame.order
        if self.is_untraced(call) or not order.overlapped(call.path, call.origin, call.overlapped):
            return 0
        if self._has_paced and order.earlier("received", call.path) is not None:
            # Withholding has made a timeout fire, and the deadline matters more than the order.
            return call.began + order.took_ms(call.path) / 1000
        if not order.is_early(call.path):
            return math.inf
        frame.early_since = frame.early_since or now()
        return frame.early_since + self._attempt.delays.early + order.lead_ms(missing) / 1000

    def is_untraced(self, call: Call) -> bool:
        """Reports whether an older worker has recorded the outcome."""
        order = call.where.frame.order
        return call.was_done and not order.knows(call.origin) and not order.knows(call.path)

    def _await_missing(self, frame: Frame, before: int) -> float | None:
        """Returns when the first missing event expires, or deals with that and returns None."""
        self.restart_if_struck(frame)
        expires = self.expiry_of(frame)
        if now() < expires:
            return expires
        if not self._attempt.halted:
            self._expire(frame, before)
        return None

    def expiry_of(self, frame: Frame) -> float:
        """Returns when the first missing event expires. The first call for it starts its clock."""
        missing = frame.order.missing()
        assert missing is not None
        if frame.awaited[0] != missing:
            frame.awaited = missing, now()
        return frame.awaited[1] + self._allowance(frame, missing)

    def _allowance(self, frame: Frame, position: int) -> float:
        """Returns for how many seconds the replay waits for an event."""
        order = frame.order
        ms = min(order[position].at_ms, _PATIENCE_MS + order.since_previous_ms(position))
        return ms / 1000 + self._attempt.delays.expiry

    def _give_up_of(self, call: Call) -> int | None:
        """Returns the position of the `gave_up` that this run has yet to repeat for a call."""
        frame, order = call.where.frame, call.where.frame.order
        if call.path in frame.abandoned or call.path in frame.started:
            return None
        if order.earlier("received", call.path) is not None:
            return None
        position = order.earlier("gave_up", call.path)
        if position is None or self._attempt.journal.interrupted(call.path):
            return position
        # Otherwise a retry would repeat the timeout with which the function has failed.
        return position if order.acted_on(position) else None

    def _await_give_up(self, call: Call) -> float | None:
        if (position := self._give_up_of(call)) is None:
            return None
        attempt, frame = self._attempt, call.where.frame
        if call.budget is None and self.mode is Mode.INSTANT:
            affordable = frame.order.lasted_ms(position) / 1000 <= self._budget
            call.budget = self._budget if affordable else 0
        call.due_since = call.due_since or now()
        lasted = frame.order.lasted_ms(position) / 1000
        expires = call.due_since + max(
            self._allowance(frame, position), lasted + attempt.delays.expiry
        )
        spent = math.inf if call.budget is None else call.began + call.budget
        if now() < min(expires, spent):
            return min(expires, spent)
        if now() < spent and self._strictly(frame, position):
            if attempt.cancellation.withheld:
                attempt.cancellation.receive()
            else:
                self._diverge(frame.order[position], "waited")
        return None

    def not_before(self, call: Call) -> float:
        """Returns the earliest time for an outcome whose turn has come."""
        frame, order = call.where.frame, call.where.frame.order
        jitter = self._attempt.delays.jitter() if call.was_done else 0
        earliest = now() + jitter if jitter else 0
        received = order.earlier("received", call.path) if self.mode is Mode.PACED else None
        if received is None:
            return earliest
        ms = order[received].at_ms if self.strict else min(order[received].at_ms, _PATIENCE_MS)
        due = frame.began + ms / 1000
        if order.knows(call.path):
            # A call that comes sooner than it did must not be paced beyond a timeout around it.
            due = min(due, call.began + order.took_ms(call.path) / 1000)
        return max(earliest, due)

    # Ending calls.

    def note_outcome(self, call: Call) -> None:
        frame = call.where.frame
        given_up = frame.order.replays and self._review_outcome(call)
        if self._attempt.journal.interrupted(call.path):
            # It may also be that of another function, which this one will never give up itself.
            given_up |= call.path in frame.abandoned or (not self.strict and self.is_untraced(call))
            frame.abandoned.add(call.path)
        # A `received` would keep later replays from waiting for the caller to give the call up.
        type: EventType = "gave_up" if given_up else "received"
        self.note(frame, type, call.path, call.overlapped)

    def _review_outcome(self, call: Call) -> bool:
        """Notes how an outcome was replayed. Returns whether the first run has given it up."""
        attempt, frame = self._attempt, call.where.frame
        frame.delivered_at = now()
        # Nothing is missing after an outcome at the end of the trace.
        if frame.order.place(call.path) < frame.order.end:
            self._overheld |= self._is_overheld(call)
        give_up = self._give_up_of(call)
        if give_up is None:
            attempt.tasks.vouch()
        elif self.mode is Mode.INSTANT:
            self._instant = True
            attempt.tasks.doubt(frame)
        return give_up is not None

    def spend_budget(self, call: Call) -> None:
        self._budget -= now() - max(call.began, self._spent_until)  # concurrent calls share it
        self._spent_until = now()

    def _is_overheld(self, call: Call) -> bool:
        order = call.where.frame.order
        if call.withheld_since is None or not call.was_done or self._give_up_of(call) is not None:
            return False
        place = order.place(call.path)
        if not self.strict and place < order.end and order[place].at_ms > _PATIENCE_MS:
            return False
        took = order.took_ms(call.path) / 1000
        return not order.is_early(call.path) and now() - call.withheld_since > took

    def note_strike(self, call: Call) -> None:
        """Notes that the handler has canceled a call, probably with a timeout."""
        frame, order = call.where.frame, call.where.frame.order
        if not self._restartable or not order.replays or self._attempt.halted:
            return
        received = order.earlier("received", call.path)
        exhausted = self._restarts >= _MAX_RESTARTS
        reacts = frame.delivered_at > max(call.began, now() - _REACTION_SECONDS)
        if received is not None:
            # New code may cancel what the old code awaited, and that must not stop a lenient job.
            struck = order.is_missing(received) and not (exhausted and reacts and not self.strict)
        else:
            # The run that recorded this outcome has ended before it could store the `received`.
            unreceived = call.was_done and order.place(call.path) == order.end
            explained = exhausted or reacts or call.withheld_since or self.is_untraced(call)
            struck = unreceived and not explained
            self._overheld |= unreceived and self._is_overheld(call)
        if not struck:
            return
        if self._restarts == _MAX_RESTARTS - 1 and call.withheld_since and not frame.struck:
            self._waive_for(call)
        if frame.struck is None or call.withheld_since:
            frame.struck = call

    def _waive_for(self, call: Call) -> None:
        """Prepares the last restart. An event cannot expire under a timeout that is shorter."""
        frame, order = call.where.frame, call.where.frame.order
        place = order.place(call.path)
        while (missing := self.missing(frame)) is not None and missing < place:
            if self._attempt.halted or not self._waive(frame, missing, place):
                return

    def restart_if_struck(self, frame: Frame) -> None:
        """Keeps a function from carrying on after a timeout that only its replay has had."""
        call, attempt = frame.struck, self._attempt
        if call is None or frame.concluded or attempt.halted:
            return
        self._restarts += 1
        if self._restarts > _MAX_RESTARTS:
            message = f"a timeout keeps striking {call.path!r}, whose outcome is recorded"
            attempt.fail("replay_restarted", f"{message}: is the event loop blocked?")
        elif self._restarts == _MAX_RESTARTS and not self.strict:
            # The pacing may be at fault, which must not stop a lenient job.
            self.mode, self._has_paced = min(self.mode, Mode.WITHHOLDING), True
            self._restart(self.mode)
        else:
            self._restart(Mode.PACED if call.withheld_since else self.mode)

    # Leaving the record.

    def conclude(self, frame: Frame) -> None:
        """Checks a function that has just returned or failed."""
        attempt, order, error = self._attempt, frame.order, frame.error
        if order.replays and not (frame.told or attempt.halted or attempt.cancellation.requested):
            final = error is None or is_final(error)
            # Any other error has canceled the call itself, as in a task group.
            if final or isinstance(
                error, TimeoutError | asyncio.TimeoutError | asyncio.CancelledError
            ):
                self.restart_if_struck(frame)
            if final:
                self._check_departure(frame)
                self._require_calls(frame)
            frame.told |= attempt.halted
        frame.concluded = True
        if frame.waived and not self.strict:
            uncalled = frame.waived - frame.names.keys()
            calls = (path for path in uncalled if order.earlier("called", path) is not None)
            attempt.kind.note_absent(map(name_of, calls))

    def _require_calls(self, frame: Frame) -> None:
        for position in frame.order.unmade_calls():
            if self._strictly(frame, position) and not frame.order.skippable(position):
                self._diverge(frame.order[position], "returned")
                return

    def _check_departure(self, frame: Frame) -> None:
        """Restarts the handler if the way of replaying may be why it does something new."""
        attempt = self._attempt
        if not frame.order.replays or frame.concluded or attempt.cancellation.reason is not None:
            return
        self.restart_if_struck(frame)
        missing = self.missing(frame) is not None
        # An error does not stop the other branches that the timeout has canceled in the first run.
        if self._instant and (missing or attempt.tasks.doubted()):
            self._restart(Mode.WITHHOLDING)
        elif missing and not self._has_paced and self._has_overheld():
            self._restart(Mode.PACED)

    def _check_overtaking(self, frame: Frame, path: str) -> None:
        """Restarts a strict handler that makes a recorded call without an overdue earlier outcome.

        A timeout may have won against that outcome, on a path that makes the same calls.
        """
        order = frame.order
        called, missing = order.earlier("called", path), self.missing(frame)
        if called is None or missing is None or missing >= called:
            return
        if not self._restartable or not self._strictly(frame, missing):
            return
        for call in self._attempt.ordering.calls():
            overtaken = call.where.frame is frame and order.place(call.path) < called
            if overtaken and self._is_overheld(call):
                frame.struck = call
                self.restart_if_struck(frame)
                return

    def _has_overheld(self) -> bool:
        return self._overheld or any(map(self._is_overheld, self._attempt.ordering.calls()))

    def _expire(self, frame: Frame, before: int) -> None:
        attempt, order = self._attempt, frame.order
        missing = order.missing()
        assert missing is not None
        if attempt.cancellation.withheld:
            attempt.cancellation.receive()
            return
        if self._instant and attempt.cancellation.reason is None:
            self._restart(Mode.WITHHOLDING)
        if not attempt.halted and not self._waive(frame, missing, before):
            self._diverge(order[missing], "waited")

    def _waive(self, frame: Frame, missing: int, before: int) -> bool:
        """Stops waiting for the first missing event, unless a strict replay requires it."""
        attempt, order = self._attempt, frame.order
        if order.skippable(missing):
            self.note(frame, "waived", order[missing].path)
            return True
        if self._strictly(frame, missing):
            return False
        paths = [order[position].path for position in order.all_missing() if position < before]
        for path in paths:
            self.note(frame, "waived", path)
        frame.waived.update(paths)
        message = f"the replay has stopped waiting for {paths[0]!r}, and may take another path"
        log.warning("job %s: replay_timeout: %s", attempt.lease.job_id, message)
        attempt.advancer.record({"warning": {"code": "replay_timeout", "message": message}})
        return True

    def _diverge(self, missing: Event, did: str) -> None:
        if not self._has_paced:
            self._restart(Mode.PACED)
        if self._attempt.halted:
            return
        found = f"called {self._found!r}" if self._found else did
        wanted = {"called": "call", "gave_up": "give up"}.get(missing.type, "get the outcome of")
        message = f"the replay {found}, but did not {wanted} {missing.path!r} as recorded"
        self._attempt.fail("replay_diverged", truncate(message))

    def _restart(self, mode: Mode) -> None:
        if self._restartable and not self._attempt.halted:
            self.mode = max(self.mode, mode)
            self._has_paced |= mode is Mode.PACED
            log.debug("job %s: restarting the handler, %s", self._attempt.lease.job_id, self.mode)
            self._attempt.restart()
