"""Continues, restarts and retries jobs, as the CLI does. Each function returns a process record."""

import asyncio
import secrets

from . import _io, _large
from ._amounts import valid_flag
from ._errors import ClusterError
from ._registry import Listing, Registry
from ._transport import backoffs
from ._values import Message

_RETRY_MARK = "-retry-"

# The fields of a registration that a copy keeps. Without `parent` it is a root, and without
# `debounce` its old input cannot replace a newer one.
_COPIED = (
    "input",
    "disposition",
    "identity",
    "event_types",
    "env_ref",
    "wake_target",
    "fencing",
    "policy",
    "limit_keys",
    "unique",
    "serial",
    "budget",
)


async def continue_job(registry: Registry, job_id: str, how: Message) -> Message:
    if how.get("from") == "":
        raise ValueError("from_step must not be empty: pass None to keep all steps")
    valid_flag("include_once", how["include_once"])
    how = {name: value for name, value in how.items() if value is not None}
    deadline, delays = _io.now() + registry.timeout, backoffs()
    while True:
        try:
            return await registry.write("ContinueProcess", process_id=job_id, how=how)
        except ClusterError as error:
            # The handler of a finished job, or of a child, may still be stopping.
            if error.code != "Busy" or _io.now() >= deadline:
                raise
        await asyncio.sleep(next(delays))


async def retry(registry: Registry, job_id: str, again: bool) -> tuple[Message, bool]:
    """Also reports whether the record is that of a job which made a copy unnecessary."""
    valid_flag("again", again)
    try:
        return await registry.write("UpdateProcess", process_id=job_id, not_before={}), False
    except ClusterError as error:
        if error.code != "Terminal":
            raise
    job = await registry.read("GetProcess", process_id=job_id)
    if job["status"]["state"] == "running":  # another caller has just continued it
        return job, False
    if job["status"]["state"] == "completed":
        if not again:  # the caller may have seen only a failure or a backoff
            return job, True
        return await _copy(registry, job, job_id, f"{job_id}-{_random()}")
    original = _original_of(job)
    if again:
        return await _copy(registry, job, original, original + _RETRY_MARK + _random())
    if "parent" in job and not job["parent"].get("detached"):
        problem = f"the parent of {job_id} would never read a copy, and might repeat its work"
        raise ClusterError("InvalidArgument", f"{problem}: continue the parent, or pass again=True")
    return await _retry_once(registry, job, original)


async def _retry_once(registry: Registry, job: Message, original: str) -> tuple[Message, bool]:
    """Concurrent callers derive the same ID, and so create one copy."""
    rival, number = await _survey(registry, job, original)
    if rival:
        return rival, True
    copy_id = f"{original}{_RETRY_MARK}{number}"
    try:
        copy, merged = await _copy(registry, job, original, copy_id)
        if merged and _unsuccessful(copy):  # an earlier retry under this ID was merged into it
            return await _copy(registry, job, original, f"{copy_id}-{_random()}")
    except ClusterError as error:
        if error.code != "AlreadyExists":
            raise
        # The node rejects a numbered copy if another caller's repair has come first.
        rival, _ = await _survey(registry, job, original)
        if not rival:
            raise
        return rival, True
    return copy, merged


async def _survey(registry: Registry, job: Message, original: str) -> tuple[Message | None, int]:
    """Returns the job in which the work is running or has completed, or else the next number."""
    first = await _find(registry, original)
    if first and first["identity"]["kind"] == job["identity"]["kind"] and not _unsuccessful(first):
        return first, 0
    life = first["life"] if first else 0
    prefix, highest = original + _RETRY_MARK, 0
    request = {"filter": {"status": "any", "caused_by": original, "id_prefix": prefix}}
    copies = Listing[Message](registry, "ListProcesses", request, lambda page: page["records"])
    async for copy in copies.stream():
        # An older copy belongs to an earlier generation, or to a deleted job with the same ID.
        if copy["life"] > life and not _unsuccessful(copy):
            return copy, 0
        number = copy["id"].removeprefix(prefix)
        if number.isdecimal() and len(number) < 10:
            highest = max(highest, int(number))
    return None, highest + 1


async def _find(registry: Registry, job_id: str) -> Message | None:
    try:
        return await registry.read("GetProcess", process_id=job_id)
    except ClusterError as error:
        if error.code != "NotFound":
            raise
        return None


async def _copy(registry: Registry, job: Message, cause: str, copy_id: str) -> tuple[Message, bool]:
    registration = {name: job[name] for name in _COPIED if name in job}
    registration["id"] = copy_id
    registration["not_before"] = {"at_ms": job.get("runs", {}).get("not_before_ms", 0)}
    registration["provenance"] = job["provenance"] | {
        "caused_by": {"type": "process", "process_id": cause}
    }
    if "large_input" in job:
        registration["large_input"] = await _io.call(_copy_input(registry, job["id"]))
    copy = await registry.write("RegisterProcess", registration=registration)
    return copy, copy["id"] != copy_id


async def _copy_input(registry: Registry, job_id: str) -> Message | None:
    """Stores a large input again, because a value belongs to one job."""
    stored = (await registry.read("GetJob", job_id=job_id))["large_input"]
    value = await _large.download(registry.transport, stored, registry.timeout)
    await _large.upload(registry.transport, value, registry.timeout)
    return value.reference


def _original_of(job: Message) -> str:
    """A retry of a retry counts as one of the original job."""
    cause = job["provenance"].get("caused_by", {}).get("process_id")
    return str(cause if cause and job["id"].startswith(cause + _RETRY_MARK) else job["id"])


def _unsuccessful(job: Message) -> bool:
    return job["status"]["state"] not in ("running", "completed")


def _random() -> str:
    return f"r{secrets.token_hex(4)}"  # the letter tells it from the number of a retry
