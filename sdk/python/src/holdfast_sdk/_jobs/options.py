"""Job definitions, and the options of jobs and steps."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Generic, TypedDict, TypeVar

from .._values.codec import Duration, Message, Warn, encode, field_for, milliseconds
from .._values.round_trip import check, check_foreign, log_once
from .amounts import BUDGET_FLAGS, valid_amounts, valid_flag
from .validation import check_kind

In = TypeVar("In", default=Any)
Out = TypeVar("Out", default=Any)


@dataclass(frozen=True)
class Backoff:
    """Exponential backoff between failed attempts."""

    first: Duration = 1
    factor: float = 2
    longest: Duration = 3600


class StepOptions(TypedDict, total=False):
    """The keyword arguments of a step."""

    attempts: int
    """How many runs may fail, or 0 for no limit. The default is the job's."""
    backoff: Backoff
    """The default is the job's."""
    jitter: bool
    """Shortens each backoff by a random part of up to a half. It is the default in a workflow."""
    timeout: Duration
    """Interrupts one run, which then fails with the code "step_timeout"."""
    returns: Any
    """The type of the result. The default is the function's return annotation."""
    limit_keys: Sequence[str]
    """Each run waits until it has room under the limits of these keys."""
    estimate: Mapping[str, int]
    """What each run reserves in budgets and unit rates, and is charged unless it reports usage."""
    once: bool
    """At-most-once execution: if a run is cut off, the step fails with "outcome_unknown"."""
    title: str
    """The display name, for the console. Unlike the name, it can change at any time."""
    record_arguments: bool
    """Stores a short `repr` of the arguments, which may hold secrets. The worker has a default."""


class JobOptions(TypedDict, total=False):
    """The keyword arguments with which a job is defined, submitted, spawned or scheduled."""

    id: str
    """The idempotency key: submitting it again returns the existing job."""
    priority: int
    """0 to 9. Higher priorities are dispatched first."""
    attempts: int
    """How many attempts may fail, or 0 for no limit. The default is 25."""
    backoff: Backoff
    attempt_timeout: Duration
    timeout: Duration
    """Limits the whole job, from its submission."""
    cleanup_timeout: Duration
    """How long the job may clean up after it is canceled, even if it was suspended."""
    not_before: Duration | datetime
    """Delays the first attempt."""
    once: bool
    """At-most-once execution: the job is never started again, and cannot be suspended."""
    labels: Mapping[str, str]
    limit_keys: Sequence[str]
    """The keys whose concurrency and rate limits apply."""
    budget: Mapping[str, int]
    """Caps what the steps of the job and of its descendants spend, by unit."""
    wait_for_budget: bool
    """A step that exhausts the budget waits for `raise_budget` instead of failing."""
    cancel_over_budget: bool
    """Cancels the job as soon as usage overdraws its budget, instead of at the next charge."""
    lock_budget: bool
    """Only an operator may raise the budget."""
    on_failure: FailureHandler | str
    """The handler, or its kind, that runs each time the job fails, times out or is abandoned."""
    unique_key: str
    """Allows one unfinished job of the kind with this key."""
    unique_until_started: bool
    """Frees the unique key as soon as the job starts."""
    debounce_key: str
    """Delays the job until none of its kind has been submitted with this key for the period."""
    debounce_period: Duration
    debounce_max_wait: Duration
    serial_key: str
    """Jobs with this key run one at a time, in the order of their submission."""
    caused_by: str
    """The ID of a job that must finish before retention deletes this one."""


@dataclass(frozen=True)
class JobDefinition(Generic[In, Out]):
    """A kind of job with its types and default options.

    `Holdfast.job` returns one. Create one yourself for a kind that another application handles.
    """

    kind: str
    input_type: type[In]
    result_type: type[Out]
    options: JobOptions = field(default_factory=JobOptions)
    _has_handler: bool = field(default=False, init=False, repr=False, compare=False)


@dataclass(frozen=True)
class FailureHandler(JobDefinition[None, Any]):
    """What `Holdfast.failure_handler` returns. Pass it to other jobs as `on_failure`."""

    _failed_input_type: Any = field(default=Any, repr=False)


def definition_of(job: JobDefinition[In, Out] | str) -> JobDefinition[In, Out]:
    untyped: Any = Any
    return JobDefinition(job, untyped, untyped) if isinstance(job, str) else job


def check_options(options: Mapping[str, object], known: Any) -> None:
    if unknown := options.keys() - known.__optional_keys__:
        raise TypeError(f"unknown option {min(unknown)!r}")


def backoff_message(backoff: Backoff) -> Message:
    if not hasattr(backoff, "first"):
        raise TypeError(f"backoff must be a Backoff, such as Backoff(first=5), not {backoff!r}")
    return {
        "first_ms": milliseconds(backoff.first),
        "factor_percent": round(backoff.factor * 100),
        "longest_ms": milliseconds(backoff.longest),
    }


def control_fields(options: Mapping[str, object]) -> Message:
    """Returns a JobSpec's budget and failure handler."""
    budget, handler = options.get("budget"), options.get("on_failure")
    fields = {
        "budget": budget is not None and valid_amounts("budget", budget),
        "on_failure": handler is not None and _failure_kind(handler),
        **{name: valid_flag(name, options.get(name)) for name in BUDGET_FLAGS},
    }
    return {name: value for name, value in fields.items() if value}


def _failure_kind(handler: object) -> str:
    kind = handler.kind if isinstance(handler, FailureHandler) else handler
    if not isinstance(kind, str):
        raise TypeError(f"on_failure must be an @app.failure_handler or its kind, not {handler!r}")
    check_kind("on_failure", kind)
    return kind


def check_input(
    job: JobDefinition[Any, Any], input: object, spec: Message, warn: Warn = log_once
) -> None:
    """Raises ValueError, or warns, if the handler would not get the input as it is."""
    data = spec.get("large_input") or spec["input"]
    verdict = (check if job._has_handler else check_foreign)(input, data, job.input_type)
    verdict.enforce(f"the input of {job.kind!r}", warn)


def job_spec(
    job: JobDefinition[Any, Any],
    input: object,
    overrides: JobOptions,
    large: bool = True,
    stored: bool = False,
) -> Message:
    """Returns a JobSpec. The node validates the values of the options."""
    options: Message = {**job.options, **overrides}
    check_options(options, JobOptions)
    data = encode(input, job.input_type, large, stored)
    spec: Message = {"kind": job.kind} | field_for("input", data)
    if options.get("once") is None:  # None clears other defaults, but must not allow a second run
        options["once"] = job.options.get("once")
    spec |= control_fields(options)
    for name, value in options.items():
        if value is None or name in ("budget", "on_failure", *BUDGET_FLAGS):
            continue
        match name:
            case "attempt_timeout" | "timeout" | "cleanup_timeout":
                spec[f"{name}_ms"] = milliseconds(value)
            case "backoff":
                spec[name] = backoff_message(value)
            case "not_before" if isinstance(value, datetime):
                spec[name] = {"at_ms": milliseconds(value.timestamp())}
            case "not_before":
                spec[name] = {"after_ms": milliseconds(value)}
            case "labels":
                spec[name] = dict(value)
            case "unique_key" | "unique_until_started" | "debounce_key" | "serial_key":
                group, key = name.split("_", 1)
                spec.setdefault(group, {})[key] = value
            case "debounce_period" | "debounce_max_wait":
                group, key = name.split("_", 1)
                spec.setdefault(group, {})[f"{key}_ms"] = milliseconds(value)
            case _:
                spec[name] = value
    return spec
