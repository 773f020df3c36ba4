"""Selects jobs, and converts the registry's records to the job API's form."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypedDict, get_args

from .._jobs.amounts import valid_flag
from .._jobs.job import Job, job_of
from .._jobs.options import JobDefinition, definition_of
from .._transport.registry import Listing, Registry
from .._values.codec import Message, time_of

_State = Literal["running", "completed", "failed", "cancelled", "abandoned", "any"]
_Phase = Literal["queued", "running", "waiting", "backing_off"]
_Order = Literal["newest", "finished", "duration", "attempts"]

# The names that the registry has for the fields of a JobFilter.
_TEXTS = {"code": "code", "id_prefix": "id_prefix", "caused_by": "caused_by", "worker": "owner"}
_TIMES = {
    "submitted_since": "registered_since_ms",
    "submitted_until": "registered_until_ms",
    "finished_since": "ended_since_ms",
    "finished_until": "ended_until_ms",
}


class JobFilter(TypedDict, total=False):
    """The arguments of `jobs`. A job must match all of them, and None matches every job."""

    state: _State | None
    """The default is "running", which is every unfinished job, or "any" with a finish time."""
    phase: _Phase | None
    """What an unfinished job is doing. The client applies it, to all jobs that match the rest."""
    kind: JobDefinition[Any, Any] | str | None
    labels: Mapping[str, str] | None
    code: str | None
    """The code of the final failure, or of the attempt or step that is being retried."""
    id_prefix: str | None
    caused_by: str | None
    """The ID of the parent, or of the job that was retried."""
    worker: str | None
    """The ID of the worker that holds the lease."""
    handler_version: int | None
    """0 selects the jobs that a handler without a version has begun, and no new ones."""
    roots: bool | None
    """Omits children, except detached ones."""
    stuck: bool | None
    """Only jobs that are failing, or that no worker has picked up for an hour."""
    submitted_since: datetime | None
    submitted_until: datetime | None
    finished_since: datetime | None
    finished_until: datetime | None
    """Each period includes its start, and excludes its end."""
    order: _Order | None
    """Sorts in descending order, instead of by ID. Each page of 500 then scans all jobs."""
    limit: int | None
    """How many jobs to yield at most."""


@dataclass(frozen=True)
class QueueStatus:
    """Counts the unfinished jobs of a kind."""

    ready: int
    """They need only a worker."""
    running: int
    waiting: int
    """All the others: they are suspended, delayed, backing off or throttled."""
    throttled: int
    """The waiting jobs that would be ready but for a limit or a pause."""
    failing: int
    """The jobs whose last attempt failed, or that are retrying a step."""
    oldest_ready_at: datetime | None
    """When the oldest ready job was submitted."""


def queue_of(count: Message) -> QueueStatus:
    return QueueStatus(
        ready=count["ready"],
        running=count["running"],
        waiting=count["waiting"],
        throttled=count.get("held_back", 0),
        failing=count["failing"],
        oldest_ready_at=time_of(count.get("oldest_ready_ms", 0)),
    )


def list_jobs(registry: Registry, wanted: JobFilter, result_type: Any) -> Listing[Job[Any]]:
    _check(wanted)
    phase, order, limit = wanted.get("phase"), wanted.get("order"), wanted.get("limit")

    def jobs_of(page: Message) -> list[Job[Any]]:
        records = [each for each in page["records"] if not phase or each["view"]["phase"] == phase]
        return [job_of(job_message(record), result_type) for record in records]

    request = {"filter": _registry_filter(wanted)}
    if not order:
        return Listing(registry, "ListProcesses", request, jobs_of, limit)
    query = request | {"order": "ended" if order == "finished" else order}
    return Listing(registry, "SearchProcesses", {"query": query}, jobs_of, limit)


def _check(wanted: Mapping[str, Any]) -> None:
    for name, value in wanted.items():
        if name not in JobFilter.__annotations__:
            known = ", ".join(JobFilter.__annotations__)
            raise TypeError(f"jobs has no argument {name!r}: use {known}")
        if value == "":  # the node would list all jobs, which the caller may be about to change
            raise ValueError(f"{name} must not be empty: pass None to match all")
    for name, choices in (("state", _State), ("phase", _Phase), ("order", _Order)):
        if wanted.get(name) not in (None, *get_args(choices)):
            known = ", ".join(get_args(choices))
            raise ValueError(f"{name} must be one of {known}, not {wanted[name]!r}")
    limit = wanted.get("limit")
    if limit is not None and (type(limit) is not int or limit < 0):
        raise ValueError(f"limit must be a number of jobs, not {limit!r}")
    version = wanted.get("handler_version")
    if version is not None and (type(version) is not int or version < 0):
        raise ValueError(f"handler_version must be 0 or a handler's version, not {version!r}")


def _registry_filter(wanted: Mapping[str, Any]) -> Message:
    given = {name: value for name, value in wanted.items() if value is not None}
    fields = {field: given[name] for name, field in _TEXTS.items() if name in given}
    fields |= {field: _bound(name, given[name]) for name, field in _TIMES.items() if name in given}
    fields |= {name: True for name in ("roots", "stuck") if valid_flag(name, given.get(name))}
    if "state" in given:
        fields["status"] = given["state"]
    if "kind" in given:
        fields["kind"] = definition_of(given["kind"]).kind
    if "handler_version" in given:
        fields["handler_version"] = given["handler_version"]
    if "labels" in given:
        fields["labels"] = dict(given["labels"])
    return fields


def _bound(name: str, time: object) -> int:
    if not isinstance(time, datetime) or time.utcoffset() is None:
        raise TypeError(f"{name} must be a datetime with a time zone, not {time!r}")
    return max(1, round(time.timestamp() * 1000))  # 0 would mean no bound


def job_message(record: Message) -> Message:
    """Returns a process record as the job API would report it, without its input and result."""
    runs, status = record.get("runs", {}), record["status"]
    job = {
        "id": record["id"],
        "kind": record["identity"]["kind"],
        "state": status["state"],
        "labels": record.get("policy", {}).get("labels"),
        "submitted_at_ms": record["created_at_ms"],
        "started_at_ms": record.get("first_started", {}).get("started_at_ms", 0),
        "finished_at_ms": record.get("ended_at_ms", 0),
        "attempts": runs.get("attempts", 0),
        "failures": runs.get("failures", 0),
        "duplicate": False,
        "questions": [],
        "usage": runs.get("usage", {}),
        "budgets": record.get("budgets", []),
        "successor": runs.get("successor"),
        "on_failure": record.get("on_failure"),
        "failure_handler": runs.get("failure_handler", {}),
        "failure_of": runs.get("failure_of", {}),
    }
    if status["state"] == "running":
        job["error"] = runs.get("last_failure", {})
    elif status["state"] != "completed":
        output = status["await_output"]
        code = output.get("code") or status["state"]
        job["error"] = {"code": code, "message": output.get("message", "")}
    if view := record.get("view"):
        waits = [{"name": "", "count": 0, "until_ms": 0} | each for each in view.get("waits", ())]
        job["view"] = {"phase": view["phase"], "holder": view.get("holder"), "waits": waits}
    return job
