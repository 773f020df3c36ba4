"""Shows a problem that does not stop a job in the log, and on the job."""

from __future__ import annotations

from .._errors import truncate
from .._runtime.io import log
from .advance import Advancer
from .state import AttemptState

# Each one is an event of the job, and a loop may have the same problem in every iteration.
_MAX_PER_CODE = 5


class JobWarnings:
    def __init__(self, attempt: AttemptState, advancer: Advancer) -> None:
        self._attempt, self._advancer = attempt, advancer
        self._places: dict[str, set[str]] = {}

    def add(self, code: str, message: str, place: str) -> None:
        attempt, job_id = self._attempt, self._attempt.lease.job_id
        places = self._places.setdefault(code, set())
        if place in places or len(places) == _MAX_PER_CODE:
            return
        places.add(place)
        if attempt.kind.is_news(job_id, code, place):
            log.warning("job %s: %s: %s", job_id, code, message)
        # An earlier attempt may have failed to store it, and the node ignores a repeat.
        if not attempt.closed:
            self._advancer.record({"warning": {"code": code, "message": truncate(message)}})
