"""Delays the suspension of a job that is always woken before a slow branch gets to its call.

Each attempt starts that branch again, so it needs one that lasts long enough. Keeping the suspended
handler alive instead would let its locks and `finally` blocks interfere with the next one.

A background task looks the same and never ends. So a job has to earn each extension, with about a
second for each attempt, and only some of a worker's slots are used in this way. Spec 9.14.
"""

from dataclasses import dataclass

_MIN_SUSPENSIONS = 3
_MAX_EARNED_SECONDS = 1.0
# Most slow branches need only the first extension, if that is not too short.
_MAX_EARNED_SECONDS_AT_FIRST = 3.0
_MAX_JOBS = 10_000


@dataclass
class _Account:
    previous: float = 0
    """The seconds of the job's latest extension. The other fields count from then on."""
    suspensions: int = 0
    seconds: float = 0


class Extensions:
    def __init__(self, slots: int) -> None:
        self._limit = max(1, slots // 2)
        self._accounts: dict[str, _Account] = {}
        self._extended: set[str] = set()

    def earn(self, job_id: str, seconds: float) -> None:
        """Notes for how long the branches of a suspended handler have run in vain."""
        account = self._accounts.pop(job_id, None) or _Account()
        account.suspensions += 1
        most = _MAX_EARNED_SECONDS if account.previous else _MAX_EARNED_SECONDS_AT_FIRST
        account.seconds += min(seconds, most)
        self._accounts[job_id] = account
        if len(self._accounts) > _MAX_JOBS:
            del self._accounts[next(iter(self._accounts))]

    def begin_attempt(self, job_id: str) -> float:
        """Returns for how many seconds the attempt is not suspended provisionally."""
        account = self._accounts.get(job_id)
        if account is None or len(self._extended) >= self._limit:
            return 0
        if account.suspensions < _MIN_SUSPENSIONS or account.seconds < 2 * account.previous:
            return 0
        self._accounts[job_id] = _Account(previous=account.seconds)
        self._extended.add(job_id)
        return account.seconds

    def end_attempt(self, job_id: str, has_branches: bool) -> None:
        self._extended.discard(job_id)
        if not has_branches:
            self._accounts.pop(job_id, None)
