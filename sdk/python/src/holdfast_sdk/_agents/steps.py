"""The steps, questions and usage of an agent, whatever its framework."""

import json
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import TextIOBase
from typing import Any, NamedTuple, NoReturn

from .. import codes
from .._engine import steps as _steps
from .._engine.attempt import Attempt, attempt_of
from .._engine.frames import Position, position
from .._engine.run import WatchedRun
from .._errors import StepError
from .._jobs.meter import needs_of
from .._jobs.options import StepOptions
from .._jobs.prompts import Prompt, encode_payload, valid_approvers
from .._values.codec import Duration, Message, seconds
from .._workflow import workflow
from .._workflow.calls import Body
from .._workflow.host import Host
from .records import Where, check_renamed, path_in
from .workflows import run_at

LONGEST_RETRY_AFTER_SECONDS = 3600
DEFAULT_PAUSE_SECONDS = 5
REJECTIONS = (400, 413, 422)
"""The statuses that blame the request. Credentials, quotas and models can come back."""

BYTES_PER_TOKEN = 4
FILE_TOKENS = 1500
_DEFAULT_OUTPUT_TOKENS = 1024

EXPIRED = "The tool call was not approved in time."


class ApprovalOptions(NamedTuple):
    timeout: Duration
    approvers: Sequence[str] | None


def approval_options(timeout: Duration | None, approvers: object) -> ApprovalOptions | None:
    """Returns None for an agent that asks no questions."""
    if timeout is None:
        if approvers is not None:
            raise ValueError("approvers needs an approval_timeout")
        return None
    if not 0 < seconds(timeout) < math.inf:
        raise ValueError(f"approval_timeout must be positive and finite: {timeout}")
    return ApprovalOptions(timeout, valid_approvers(approvers))


def check_steps(*steps: StepOptions | None) -> None:
    """Makes invalid options fail on import."""
    for options in filter(None, steps):
        needs_of(options)


def locate() -> Where | None:
    return workflow.position.get() or position.get()


def host_of(where: Where) -> Attempt | Host:
    return attempt_of(where.frame) if isinstance(where, Position) else run_at(where)._host


def stream_at(where: Where, name: str) -> TextIOBase:
    run = WatchedRun(attempt_of(where.frame)) if isinstance(where, Position) else run_at(where)
    return run.stream(name)


async def agent_step(
    where: Where,
    name: str,
    function: Callable[..., Any],
    args: tuple[object, ...],
    options: StepOptions,
    hints: Message,
) -> Any:
    if not isinstance(where, Position):
        # A tool's arguments follow from a recorded response, except for their generated defaults.
        body = Body(function, args, options, hints=hints, has_digest=False)
        return await run_at(where)._call_step(name, body)
    await check_renamed(where, name, hints)
    return await _steps.step(attempt_of(where.frame), where, name, function, args, options, hints)


@contextmanager
def warning_of_repeats(callback: str) -> Iterator[None]:
    """Surrounds a function that the model calls like a tool, but that cannot be a step.

    It may change the context or return any object, which a replay that skipped it would lack.
    """
    where = position.get()
    calls_made = where.frame.calls_made if where else 0
    yield
    if where and where.frame.order.replays and where.frame.calls_made == calls_made:
        message = f"each replay calls {callback} again: if it has effects, put them in a run.step"
        attempt_of(where.frame).warn(codes.CALLBACK_NOT_DURABLE, message)


def needs_estimate(where: Where, options: StepOptions, name: str) -> bool:
    """An estimate costs a commit, so a request has one only if something can depend on it."""
    host = host_of(where)
    limited = needs_of(options) or host.lease.job.get("budgeted")
    return bool(limited) and not host.journal.done(path_in(where, name))


def estimate_for(input_bytes: int, max_tokens: int | None) -> dict[str, int]:
    output = int(max_tokens or _DEFAULT_OUTPUT_TOKENS)
    return token_units(math.ceil(input_bytes / BYTES_PER_TOKEN), output)


def token_units(input: int, output: int) -> dict[str, int]:
    """Returns nothing if the provider has sent no counts, so that the estimate stands."""
    if not input and not output:
        return {}
    return {"tokens": input + output, "input_tokens": input, "output_tokens": output}


def report_usage(usage: Mapping[str, int]) -> None:
    inside = locate()
    if isinstance(inside, workflow.Position):
        run_at(inside).report_usage(**usage)
    elif inside and inside.frame.meter:
        inside.frame.meter.report(usage)


def warn(code: str, message: str) -> None:
    inside = locate()
    if isinstance(inside, workflow.Position):
        inside.workflow.warn(code, message)
    elif inside:
        attempt_of(inside.frame).warn(code, message)


def storable(value: object) -> Any:
    """Replaces half of a surrogate pair, which a node would reject, and joins two halves."""
    text = json.dumps(value, ensure_ascii=False)
    return json.loads(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace"))


def why_not_shown(arguments: object) -> str | None:
    """The model has chosen the arguments, so it gets the error if they do not fit a question."""
    try:
        encode_payload(arguments)
    except ValueError as error:
        return f"The tool call cannot be shown to a person for approval: {error}."
    return None


async def ask_approval(
    where: Where,
    name: str,
    options: ApprovalOptions,
    title: str,
    arguments: object,
    send: Callable[[int], object] = lambda _: None,
    schema: Mapping[str, Any] | None = None,
) -> bool | None:
    """Returns None if there is no answer in time."""
    timeout, approvers = options
    prompt = Prompt(title, arguments, schema, validate=True, approvers=approvers)
    try:
        if isinstance(where, Position):
            approved: bool = await _steps.ask(
                attempt_of(where.frame), where, name, bool, send, timeout, prompt
            )
        else:
            approved = await run_at(where).ask(
                name, bool, send, timeout=timeout, **prompt._asdict()
            )
    except StepError as error:
        if error.code != codes.NO_ANSWER:
            raise
        return None
    return approved


def abort_without_timeout(where: Position, question: str) -> NoReturn:
    attempt_of(where.frame).abort(
        where,
        codes.STEP_CHANGED,
        f"the job has asked {question!r} for the approval of a tool call, but the agent"
        " has no approval_timeout: keep that option for jobs in flight",
    )
