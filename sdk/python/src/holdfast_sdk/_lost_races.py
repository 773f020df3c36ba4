"""Makes a timeout that cancels nothing win again, although its loser has an outcome. Spec 9.12.

That outcome waits for the timeout. Meanwhile the function is paced, or the other branches would run
ahead, and then use up their own timeouts waiting behind it.
"""

from __future__ import annotations

from collections import defaultdict

from ._branches import Watch
from ._frames import CallState, Frame
from ._io import now
from ._reactions import next_poll
from ._state import AttemptState

# In the first run, the timeout may have begun this long before the call.
_HEAD_START_SECONDS = 0.1


class LostRaces:
    def __init__(self, attempt: AttemptState, hurried: bool) -> None:
        self._attempt = attempt
        self._hurried = hurried
        """Waiting has made other timeouts fire again and again, and a lenient job must not stop."""
        self._losers: dict[Frame, list[CallState]] = {}
        """The calls whose timeouts may not have fired yet."""
        self._saved: defaultdict[Watch, float] = defaultdict(float)
        """How much faster than in the first run the calls under a watch have been."""

    def note_call(self, call: CallState) -> None:
        if call.watches and call.outlasted_watch and not self._hurried:
            self._losers.setdefault(call.where.frame, []).append(call)

    def note_outcome(self, call: CallState) -> None:
        for watch in call.watches:
            self._saved[watch] += max(0, call.began + call.took - now())
        call.watches = []

    def delayed_until(self, call: CallState) -> float | None:
        """Applies to an outcome whose turn has come, and returns when to look again."""
        losers = self._losers.get(call.where.frame, [])
        while losers and now() >= self._timeout_due(losers[-1]):
            losers.pop()
        if not losers:
            return None
        until = max(self._timeout_due(call), self._paced_until(call, losers[-1]))
        if now() >= until:
            return None
        deadline = self._attempt.deadline_for(self._attempt.began)
        if now() >= deadline:
            self._give_up(losers.pop())
            return None
        return min(until, deadline, next_poll(call.began))

    def _give_up(self, loser: CallState) -> None:
        attempt = self._attempt
        problem = f"the replay has no time for the native timeout around {loser.path!r}"
        advice = "use the call's own timeout instead"
        if attempt.strict and not attempt.cancel_requested:  # nothing may block a cleanup
            remedy = "run `holdfast job release --lenient` for this job"
            attempt.fail("replay_diverged", f"{problem}: {advice}, and {remedy}")
        else:
            attempt.warn("replay_timeout", f"{problem}, and may take another path: {advice}")

    def _timeout_due(self, call: CallState) -> float:
        """Returns until when an outcome waits for its timeout, or 0."""
        watches, at = call.watches, _received_at(call)
        if not watches or at is None or not call.outlasted_watch:
            return 0
        if any(each.timed_out for each in watches) or all(each.has_winner for each in watches):
            return 0
        # The timeout may also cover earlier calls. If those were concurrent, their sum is too much.
        saved = max(self._saved[watch] for watch in watches)
        return call.began + min(call.took + saved, at) + _HEAD_START_SECONDS

    def _paced_until(self, call: CallState, loser: CallState) -> float:
        """An outcome comes as long before that of a loser as it did, but is never slower."""
        at, loser_at = _received_at(call), _received_at(loser)
        if at is None or loser_at is None:
            return 0
        return min(loser.began + loser.took - (loser_at - at), call.began + call.took)


def _received_at(call: CallState) -> float | None:
    order = call.where.frame.order
    received = order.earlier("received", call.path)
    return None if received is None else order[received].at_ms / 1000
