"""The exceptions of the SDK, and their conversion to the failures of the job API."""

import asyncio
import math
from collections.abc import Callable, Iterator
from datetime import timedelta

from . import codes
from ._values.codec import Duration, Message, milliseconds, seconds

IF_UNDONE = (
    "A job that has undone its work needs `job cancel --force` and `job restart` instead,"
    " once every undo has succeeded"
)
"""Follows all advice for --lenient, with which a job would proceed as if that work still stood."""

_MAX_TEXT_BYTES = 4096
_MAX_CAUSES = 1000
_DEFAULT_PAUSE_MS = 5000
_MAX_PAUSE_MS = 3_600_000
# A worker with other code may be able to replay the job, and a store, database or proxy can be
# repaired.
_RETRIED_FAILURES = (
    codes.DATABASE_UNAVAILABLE,
    codes.HANDLER_FAILED,
    codes.NOT_DETERMINISTIC,
    codes.REPLAY_DIVERGED,
    codes.REPLAY_RESTARTED,
    codes.REQUEST_REFUSED,
    codes.REQUEST_TOO_LARGE,
    codes.STEP_CHANGED,
    codes.VALUE_LOST,
)


class ClusterError(Exception):
    """The cluster rejected a call, or could not be reached in time.

    `code` is an error code of the API, such as "NotFound", or "Unavailable" if no node responded.
    If `definite` is false, the write may have been applied.
    """

    _field = ""
    """What the error is about, if its code has several causes."""
    _merged_into = ""
    """Of a NotFound: the job into which the outbox has merged the one that was requested."""
    _retry_after = 0.0
    """How many seconds the node has asked its caller to wait."""

    def __init__(self, code: str, message: str, definite: bool = True) -> None:
        super().__init__(code, message, definite)
        self.code, self.message, self.definite = code, message, definite

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.code!r}, {self.message!r}, {self.definite})"


class ProxyError(ClusterError):
    """A proxy has refused a request, so repeating it unchanged is unlikely to help."""

    @property
    def failure_code(self) -> str:
        return codes.REQUEST_TOO_LARGE if self.code == "TooLarge" else codes.REQUEST_REFUSED


class ResourceError(ClusterError):
    """The state has no room for a request, or the value store is unavailable."""


class ValueStoreError(ResourceError):
    """The value store is unavailable."""


class JobFailedError(Exception):
    """The job whose result was requested has failed, or was canceled or abandoned."""

    def __init__(self, job_id: str, state: str, code: str, message: str) -> None:
        super().__init__(job_id, state, code, message)
        self.job_id, self.state, self.code, self.message = job_id, state, code, message

    def __str__(self) -> str:
        return f"job {self.job_id} finished as {self.state}: {self.code}: {self.message}"


class LockBusyError(Exception):
    """A lock has not become available within `max_wait`.

    `holder` is the owner that has it, or None if it is free but other waiters are ahead.
    """

    def __init__(self, name: str, holder: str | None) -> None:
        super().__init__(name, holder)
        self.name, self.holder = name, holder

    def __str__(self) -> str:
        why = "other waiters are ahead" if self.holder is None else f"{self.holder!r} holds it"
        return f"lock {self.name!r} is busy: {why}"


class LockLostError(Exception):
    """A lock is no longer held, so another owner may have it. The work under it must stop."""

    def __init__(self, name: str, message: str) -> None:
        super().__init__(name, message)
        self.name, self.message = name, message

    def __str__(self) -> str:
        return f"lock {self.name!r} is no longer held: {self.message}"


class StepError(Exception):
    """The recorded failure of a step, question or child, which every replay raises again.

    A handler that lets it escape, or raises another error from it, fails its job without a retry.
    """

    def __init__(self, path: str, code: str, message: str) -> None:
        super().__init__(path, code, message)
        self.path, self.code, self.message = path, code, message
        self._causes = [path]

    def __str__(self) -> str:
        return f"step {self.path!r} failed: {self.code}: {self.message}"


class PermanentError(Exception):
    """Fails the step or job that raises it, without a retry. `code` is machine-readable."""

    def __init__(self, code: str, message: str = "") -> None:
        super().__init__(code, message)
        self.code, self.message = code, message

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class RetryableError(Exception):
    """Fails an attempt like any exception, with a code. `after` replaces the backoff."""

    def __init__(self, code: str, message: str = "", after: Duration | None = None) -> None:
        super().__init__(code, message, after)
        self.code, self.message, self.after = code, message, after

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class PauseKey(RetryableError):  # noqa: N818 - like Snooze, it is named after its effect
    """Fails a run of a step like `RetryableError`, and pauses one of its limit keys.

    The step is retried `after` that time, which is at most an hour, unless it runs at most once.
    Until then, no worker starts a job or step with the key. If `after` is not a positive duration,
    the key is paused for 5 s and the step's backoff applies.
    """

    def __init__(
        self,
        key: str,
        after: Duration | None = None,
        message: str = "",
        code: str = codes.RATE_LIMITED,
    ) -> None:
        if not isinstance(key, str):
            raise TypeError(f"a limit key is a str, not {key!r}")
        # The delay comes from a provider's response, which is no reason to skip the pause.
        remark = f" (the delay {after!r} is not a duration)" if isinstance(after, str) else ""
        if not isinstance(after, int | float | timedelta) or not 0 < seconds(after) < math.inf:
            after = None
        elif seconds(after) > _MAX_PAUSE_MS / 1000:
            after = _MAX_PAUSE_MS / 1000
        pause = _DEFAULT_PAUSE_MS / 1000 if after is None else seconds(after)
        super().__init__(code, (message or f"paused {key!r} for {pause:g} s") + remark, after)
        self.args = key, after, message, code
        self.key = key


class Snooze(Exception):  # noqa: N818 - it is not an error
    """Runs the step or job that raises it again after a delay, without counting a failure."""

    def __init__(self, delay: Duration) -> None:
        super().__init__(delay)
        self.delay = delay


class InterruptedStepError(StepError, TimeoutError):
    """Replays a call that the handler gave up, so that its `except TimeoutError` runs again."""


class SignalTimeoutError(PermanentError, TimeoutError):
    """It is permanent because the timeout is recorded: every retry would raise it again."""


def failure_of(error: BaseException) -> Message:
    """Returns the JobFailure for an exception. The outermost error with a code decides."""
    chain = list(_chain(error, set()))
    code, message = codes.HANDLER_FAILED, f"{type(error).__name__}: {text_of(error)}"
    causes = [path for link in chain if isinstance(link, StepError) for path in link._causes]
    failure: Message = {"causes": list(dict.fromkeys(causes))[:_MAX_CAUSES]}
    link = _deciding_link(error)
    if isinstance(link, Snooze):
        failure.update(_retry_after(link, "delay"), snooze=True)
    elif link is not None:
        # A subclass, such as a dataclass, may not have called the constructor.
        code = getattr(link, "code", code)
        if isinstance(link, StepError):
            message = text_of(link) if link is error else f"{message}: {text_of(link)}"
        else:
            cause = "" if link.__cause__ is None else text_of(link.__cause__)
            message = getattr(link, "message", type(link).__name__) or cause
        failure["final"] = isinstance(link, PermanentError)
        if isinstance(link, RetryableError):
            failure.update(_retry_after(link, "after"))
    return failure | {"code": truncate(text_of(code)), "message": truncate(text_of(message))}


def fault(code: str, message: str) -> Message:
    """Returns the JobFailure for a problem that the SDK has found, and no handler can catch."""
    return {"code": code, "message": truncate(message), "final": code not in _RETRIED_FAILURES}


def final_failure(failure: Message) -> Message:
    """Returns the failure of an at-most-once step, which neither a retry nor a snooze repeats."""
    message = failure["message"]
    if failure.get("snooze"):
        message = "the step was snoozed, but runs at most once"
    retained = {key: failure[key] for key in failure.keys() - {"snooze", "retry_after_ms"}}
    return retained | {"message": message, "final": True}


def timeout_error(timeout: Duration, once: bool) -> Exception:
    message = f"the step timed out after {seconds(timeout):g} s"
    if once:
        return PermanentError(codes.OUTCOME_UNKNOWN, f"{message}, and may have taken effect")
    return RetryableError(codes.STEP_TIMEOUT, message)


def _deciding_link(error: BaseException) -> BaseException | None:
    """In a group, an error that rules out a retry decides, whichever task has failed first."""
    outermost = [link for link in _chain(error, set(), until=_decides) if _decides(link)]
    final = [link for link in outermost if isinstance(link, PermanentError | StepError)]
    return next(iter(final or outermost), None)


def _decides(link: BaseException) -> bool:
    if isinstance(link, Snooze) and _retry_after(link, "delay"):
        return True
    return isinstance(link, PermanentError | RetryableError | StepError)


def is_cancellation(error: BaseException) -> bool:
    """Reports whether an error says only that a job or its children were canceled."""
    if isinstance(error, StepError):
        return getattr(error, "code", None) in (codes.INTERRUPTED, codes.CANCELLED)
    members = getattr(error, "exceptions", None)
    if isinstance(members, tuple):
        return all(map(is_cancellation, members))
    return isinstance(error, asyncio.CancelledError)


def is_unexpected(error: BaseException) -> bool:
    """Reports whether an error has more than cancellations and the recorded failures of steps."""
    if members := members_of(error):
        return any(is_unexpected(each) for each in members if isinstance(each, BaseException))
    return isinstance(error, Exception) and not isinstance(error, StepError | Snooze)


def _retry_after(error: BaseException, attribute: str) -> Message:
    """Returns the field for an error's own delay. Without a valid one, the backoff applies."""
    try:
        return {"retry_after_ms": milliseconds(getattr(error, attribute))}
    except AttributeError, TypeError, ValueError, OverflowError:
        return {}


def pause_in(error: BaseException) -> PauseKey | None:
    """Returns the pause that an error or one of its causes asks for."""
    pauses = (link for link in _chain(error, set()) if isinstance(link, PauseKey))
    # A subclass may not have called the constructor.
    return next((link for link in pauses if hasattr(link, "key")), None)


def pause_fields(pause: PauseKey) -> Message:
    """Returns the fields of a JobSettlement."""
    ms = _retry_after(pause, "after").get("retry_after_ms", _DEFAULT_PAUSE_MS)
    return {"pause_key": pause.key, "pause_ms": min(ms, _MAX_PAUSE_MS)}


def is_final(error: BaseException) -> bool:
    """Reports whether the function that has raised an error will not run again."""
    failure = failure_of(error)
    return bool(failure.get("final") or failure["causes"])


def decides_retry(error: BaseException) -> bool:
    """Reports whether an error or one of its causes is one of those that `failure_of` obeys."""
    ours = PermanentError | RetryableError | Snooze | StepError
    return any(isinstance(link, ours) for link in _chain(error, set()))


def stems_from_timeout(error: BaseException) -> bool:
    """Looks into exception groups, and at the errors in whose place others were raised."""
    links = (each for link in _chain(error, set()) for each in (link, link.__context__))
    return any(isinstance(each, TimeoutError | asyncio.TimeoutError) for each in links)


def causes_of(error: BaseException) -> Iterator[BaseException]:
    """Yields an error, the errors that it was raised from, and the members of groups."""
    return _chain(error, set())


def _chain(
    error: BaseException, seen: set[int], until: Callable[[BaseException], bool] | None = None
) -> Iterator[BaseException]:
    if id(error) in seen:
        return
    seen.add(id(error))
    yield error
    if until and until(error):
        return
    for inner in (*members_of(error), error.__cause__):
        if isinstance(inner, BaseException):
            yield from _chain(inner, seen, until)


def members_of(error: BaseException) -> tuple[object, ...]:
    """Returns the members of an ExceptionGroup, or of a library's own kind of group."""
    try:
        members = getattr(error, "exceptions", ())
    except Exception:  # as from a `__getattr__` that looks into a response
        return ()
    return members if isinstance(members, tuple) else ()


def drop_tracebacks(error: BaseException) -> None:
    """Lets go of the local variables of every function that an error or its causes have passed."""
    for link in _chain(error, set()):
        BaseException.with_traceback(link, None)  # a frozen dataclass would reject an assignment


def text_of(error: object) -> str:
    try:
        return str(error)
    except Exception:
        return "<str() failed>"


def truncate(text: str, limit: int = _MAX_TEXT_BYTES) -> str:
    """Returns valid UTF-8 of at most `limit` bytes, by default the API's limit for strings."""
    return text[:limit].encode(errors="replace")[:limit].decode(errors="ignore")
