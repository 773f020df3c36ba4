"""The snapshot of a job, as a client sees it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any

from .._values.codec import Message, decode, plain, time_of
from .options import In
from .questions import Question


@dataclass(frozen=True)
class OpenWait:
    """One thing that a job is waiting for."""

    type: str
    """For example signal, answer, children, time, retry or limit."""
    name: str
    count: int
    """The number of children."""
    until: datetime | None


@dataclass(frozen=True)
class JobView:
    """What a job is doing."""

    phase: str
    """One of queued, running, waiting, backing_off and finished."""
    holder: str | None
    """The worker that holds the job's lease."""
    waits: Sequence[OpenWait]


@dataclass(frozen=True)
class BudgetStatus:
    """The current state of a budget, in amounts by unit."""

    job_id: str
    """The job that was given the budget."""
    total: Mapping[str, int]
    """It includes what `raise_budget` has added."""
    spent: Mapping[str, int]
    reserved: Mapping[str, int]
    """The estimates of the steps that are running."""
    wait: bool
    """The job was submitted with `wait_for_budget`."""
    exhausted: bool
    """Steps are waiting until the budget is raised."""


@dataclass(frozen=True)
class Job[Out = Any]:
    """A snapshot of a job.

    Only `get` fills in `input`, `progress` and `questions`, and `get` and `jobs` the `view`.
    """

    id: str
    kind: str
    state: str
    """One of running, which includes waiting, completed, failed, cancelled and abandoned."""
    error_code: str | None
    """Why the job did not complete or, while it is running, why its last attempt failed."""
    error_message: str | None
    labels: Mapping[str, str]
    submitted_at: datetime | None
    started_at: datetime | None
    finished_at: datetime | None
    attempts: int
    """How often the job has been dispatched, including after suspensions."""
    failures: int
    duplicate: bool
    """The submission was merged into this job, which held its unique or debounce key."""
    input: Any
    progress: Any
    questions: Sequence[Question]
    _result_type: Any = field(repr=False, compare=False)
    view: JobView | None = None
    """What the job is doing. Only `get` and `jobs` report it."""
    usage: Mapping[str, int] = field(default_factory=dict)
    """What the job's steps have been charged."""
    tree_usage: Mapping[str, int] = field(default_factory=dict)
    """The same, plus the steps of its attached descendants."""
    budgets: Sequence[BudgetStatus] = ()
    """Its own budget and those of its ancestors, nearest first."""
    successor: str | None = None
    """The job that got the unread signals of `signal_or_submit` when this one completed."""
    on_failure: str | None = None
    """The kind of its failure handler."""
    failure_job: str | None = None
    """The ID of the job that handles its failure, which the cluster creates shortly afterward."""
    failure_of: str | None = None
    """The ID of the job whose failure this one handles."""


@dataclass(frozen=True)
class FailedJob[In = Any]:
    """The job that a failure handler is called for."""

    id: str
    kind: str
    state: str
    """Either failed, which includes timeouts, or abandoned."""
    error_code: str
    error_message: str
    _input: Any = field(repr=False, compare=False)
    _input_type: Any = field(repr=False, compare=False)

    @cached_property
    def input(self) -> In:
        """Raises ValueError if the input does not fit its type, which may be why the job failed."""
        value: In = decode(self._input, self._input_type)
        return value


def _view_of(view: Message) -> JobView:
    waits = [
        OpenWait(each["type"], each["name"], each["count"], time_of(each["until_ms"]))
        for each in view["waits"]
    ]
    return JobView(view["phase"], view["holder"] or None, waits)


def _budget_of(budget: Message) -> BudgetStatus:
    return BudgetStatus(
        job_id=budget["process_id"],
        total=budget.get("total") or {},
        spent=budget.get("spent") or {},
        reserved=budget.get("reserved") or {},
        wait=budget.get("wait", False),
        exhausted=budget.get("exhausted", False),
    )


def job_of(job: Message, result_type: Any) -> Job[Any]:
    return Job(
        id=job["id"],
        kind=job["kind"],
        state=job["state"],
        error_code=job.get("error", {}).get("code"),
        error_message=job.get("error", {}).get("message"),
        labels=job.get("labels") or {},
        submitted_at=time_of(job["submitted_at_ms"]),
        started_at=time_of(job["started_at_ms"]),
        finished_at=time_of(job["finished_at_ms"]),
        attempts=job["attempts"],
        failures=job["failures"],
        duplicate=job["duplicate"],
        input=plain(job.get("input")),
        progress=job.get("progress"),
        questions=[
            Question(each["name"], each["number"], time_of(each["deadline_ms"]))
            for each in job["questions"]
        ],
        _result_type=result_type,
        view=_view_of(job["view"]) if "view" in job else None,
        usage=job.get("usage", {}).get("own") or {},
        tree_usage=job.get("usage", {}).get("tree") or {},
        budgets=tuple(map(_budget_of, job.get("budgets", ()))),
        successor=job.get("successor") or None,
        on_failure=job.get("on_failure") or None,
        failure_job=job.get("failure_handler", {}).get("process_id") or None,
        failure_of=job.get("failure_of", {}).get("process_id"),
    )
