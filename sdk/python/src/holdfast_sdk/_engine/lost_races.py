"""Makes a timeout that cancels nothing win again, although its loser has an outcome. Spec 9.12.

That outcome waits for the timeout. Meanwhile the function is paced, or the other branches would run
ahead, and then use up their own timeouts waiting behind it.
"""

from __future__ import annotations

from collections import defaultdict

from .. import codes
from .._errors import IF_UNDONE
from .._runtime.io import now
from .branches import Watch
from .frames import CallState, Frame
from .reactions import next_poll
from .state import AttemptState

# How much sooner than its calls a timeout may have begun, if a longer wait is probably in vain.
_SHORT_HEAD_START_SECONDS = 0.1


class LostRaces:
    def __init__(self, attempt: AttemptState, hurried: bool) -> None:
        self._attempt = attempt
        self._hurried = hurried
        """Waiting has made other timeouts fire again and again, and this job must not stop."""
        self._losers: dict[Frame, list[CallState]] = {}
        """The calls whose timeouts may not have fired yet."""
        self._saved: defaultdict[Watch, float] = defaultdict(float)
        """How much faster than in the first run the calls under a watch have been."""
        self._overdue: CallState | None = None
        """The latest call whose timeout has got a last chance to fire."""
        self._head_start = attempt.replay_timeout
        """How long the code between a timeout's start and its calls may have taken in that run."""

    def note_call(self, call: CallState) -> None:
        if call.watches and call.outlasted_watch:
            self._losers.setdefault(call.where.frame, []).append(call)

    def note_outcome(self, call: CallState) -> None:
        for watch in call.watches:
            self._saved[watch] += max(0, call.began + call.took - now())
        call.watches = []

    def note_nested_timeouts(self, call: CallState) -> None:
        """Warns, unless the handler restarts, because the trace has one flag for all of them."""
        if not self._attempt.halted:
            problem = f"several native timeouts seem to have fired around {call.path!r}"
            advice = "a replay may take another path, so use the call's own timeout instead"
            self._attempt.warn(codes.NESTED_TIMEOUTS, f"{problem}: {advice}", call.path)

    def delayed_until(self, call: CallState) -> float | None:
        """Applies to an outcome whose turn has come, and returns when to look again."""
        until, deadline = self._due(call), self._deadline(call)
        if now() < min(until, deadline):
            return min(until, deadline, next_poll(call.began))
        out_of_time = now() < until
        if self._is_pending(call) and (out_of_time or _in_first_wait(call)):
            # After the event loop was blocked, the timer may be due and not have had its turn.
            if self._overdue is not call:
                self._overdue = call
                return next_poll(now())
            self._skip(call, out_of_time)
        return None

    def _due(self, call: CallState) -> float:
        losers = self._losers.get(call.where.frame, [])
        while losers and now() >= self._timeout_due(losers[-1]):
            losers.pop()
        paced = self._paced_until(call, losers[-1]) if losers else 0
        return 0 if self._hurried else max(paced, self._timeout_due(call))

    def _deadline(self, call: CallState) -> float:
        attempt = self._attempt
        deadline = attempt.deadline_for(attempt.began)
        if attempt.cancel_reaches(call.where):
            return min(deadline, attempt.catch_up_deadline)
        return deadline

    def _skip(self, loser: CallState, out_of_time: bool) -> None:
        """Reports an outcome that is delivered although its timeout has not fired."""
        attempt = self._attempt
        self._head_start = _SHORT_HEAD_START_SECONDS
        problem = f"the replay has no time for the native timeout around {loser.path!r}"
        advice = "use the call's own timeout instead"
        # Nothing may block a cleanup, and a wait that has had its time may not have been a timeout.
        if attempt.strict and out_of_time and not attempt.cancel_requested:
            remedy = "run `holdfast job release --lenient` for this job"
            attempt.fail(codes.REPLAY_DIVERGED, f"{problem}: {advice}, and {remedy}. {IF_UNDONE}")
        else:
            attempt.warn(codes.REPLAY_TIMEOUT, f"{problem}, and may take another path: {advice}")

    def _is_pending(self, call: CallState) -> bool:
        """Reports whether the timeout that has won against a call has yet to fire again."""
        if not call.watches or not call.outlasted_watch:
            return False
        fired = any(each.timed_out for each in call.watches)
        return not fired and not all(each.has_winner for each in call.watches)

    def _timeout_due(self, call: CallState) -> float:
        """Returns until when an outcome waits for its timeout, or 0."""
        if not self._is_pending(call) or (at := _received_at(call)) is None:
            return 0
        # The timeout may also cover earlier calls. If those were concurrent, their sum is too much.
        saved = max(self._saved[watch] for watch in call.watches)
        head_start = self._head_start if _in_first_wait(call) else _SHORT_HEAD_START_SECONDS
        return call.began + min(call.took + saved + head_start, at + _SHORT_HEAD_START_SECONDS)

    def _paced_until(self, call: CallState, loser: CallState) -> float:
        """An outcome comes as long before that of a loser as it did, but is never slower."""
        at, loser_at = _received_at(call), _received_at(loser)
        if at is None or loser_at is None:
            return 0
        return min(loser.began + loser.took - (loser_at - at), call.began + call.took)


def _in_first_wait(call: CallState) -> bool:
    """Otherwise a timeout has fired, and a loop waits again, perhaps sooner than it did."""
    return all(each.waiting for each in call.watches)


def _received_at(call: CallState) -> float | None:
    order = call.where.frame.order
    received = order.earlier("received", call.path)
    return None if received is None else order[received].at_ms / 1000
