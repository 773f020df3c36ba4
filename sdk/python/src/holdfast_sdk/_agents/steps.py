"""The steps, questions and usage of an agent, whatever its framework."""

import json
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NoReturn

from .. import codes
from .._engine import steps as _steps
from .._engine.attempt import attempt_of
from .._engine.frames import Position, position
from .._errors import StepError
from .._jobs.meter import needs_of
from .._jobs.options import StepOptions
from .._jobs.prompts import Prompt, encode_payload
from .._values.codec import Duration, Message, seconds
from .records import check_renamed

LONGEST_RETRY_AFTER_SECONDS = 3600
DEFAULT_PAUSE_SECONDS = 5
REJECTIONS = (400, 413, 422)
"""The statuses that blame the request. Credentials, quotas and models can come back."""

BYTES_PER_TOKEN = 4
FILE_TOKENS = 1500
_DEFAULT_OUTPUT_TOKENS = 1024

EXPIRED = "The tool call was not approved in time."


def check_settings(approval_timeout: Duration | None, *steps: StepOptions | None) -> None:
    """Makes invalid options fail on import."""
    if approval_timeout is not None and not 0 < seconds(approval_timeout) < math.inf:
        raise ValueError(f"approval_timeout must be positive and finite: {approval_timeout}")
    for options in filter(None, steps):
        needs_of(options)


async def agent_step(
    where: Position,
    name: str,
    function: Callable[..., Awaitable[object]],
    args: tuple[object, ...],
    options: StepOptions,
    hints: Message,
) -> Any:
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


def needs_estimate(where: Position, options: StepOptions, path: str) -> bool:
    """An estimate costs a commit, so a request has one only if something can depend on it."""
    attempt = attempt_of(where.frame)
    limited = needs_of(options) or attempt.lease.job.get("budgeted")
    return bool(limited) and not attempt.journal.done(path)


def estimate_for(input_bytes: int, max_tokens: int | None) -> dict[str, int]:
    output = int(max_tokens or _DEFAULT_OUTPUT_TOKENS)
    return token_units(math.ceil(input_bytes / BYTES_PER_TOKEN), output)


def token_units(input: int, output: int) -> dict[str, int]:
    """Returns nothing if the provider has sent no counts, so that the estimate stands."""
    if not input and not output:
        return {}
    return {"tokens": input + output, "input_tokens": input, "output_tokens": output}


def report_usage(usage: Mapping[str, int]) -> None:
    inside = position.get()
    if inside and inside.frame.meter and attempt_of(inside.frame).traced:
        inside.frame.meter.report(usage)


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
    where: Position, name: str, timeout: Duration, title: str, arguments: object
) -> bool | None:
    """Returns None if there is no answer in time."""
    prompt = Prompt(title=title, payload=arguments, validate=True)
    try:
        approved: bool = await _steps.ask(
            attempt_of(where.frame), where, name, bool, lambda _: None, timeout, prompt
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
