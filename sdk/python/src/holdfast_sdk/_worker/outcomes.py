"""The outcomes of attempts that no handler has decided, and what middleware learns of any."""

from .. import codes
from .._errors import ProxyError, text_of, truncate
from .._jobs.middleware import Operation, note_failure
from .._leasing.leases import Lease
from .._runtime.io import log
from .._values.codec import Message


def refused(lease: Lease, error: ProxyError) -> Message:
    log.warning("job %s: %s: %s", lease.job_id, error.failure_code, error.message)
    return {"failure": {"code": error.failure_code, "message": truncate(error.message)}}


def crash(lease: Lease, error: BaseException) -> Message:
    log.error("job %s: failed to run the attempt", lease.job_id, exc_info=error)
    return {"failure": {"message": truncate(f"{type(error).__name__}: {text_of(error)}")}}


def note(operation: Operation, outcome: Message, status: Message) -> None:
    """Tells middleware how an attempt has ended, from what was sent and the node's response."""
    error = status.get("error", {})
    if status["state"] == "suspended":
        operation.outcome = "waiting"
    elif status["state"] == "lost":
        operation.outcome = "lost"
    elif error.get("code") == codes.CANCELLED or (
        outcome.get("cleaning_up") and "failure" in outcome
    ):
        operation.outcome = "cancelled"
    elif failure := error | {"final": True} if error else outcome.get("failure"):
        note_failure(operation, failure)
    elif outcome.keys() & {"next_input", "large_next_input"}:
        operation.outcome = "continued"
    else:
        operation.outcome = "released" if "release" in outcome else "completed"
