"""Steps, and the calls that are built on them or recorded like them."""

import asyncio
from collections.abc import Callable
from typing import Any

from ._advance import Waiter
from ._attempt import RELEASE, Attempt
from ._errors import RetryableError, failure_of
from ._frames import Frame, Position
from ._io import now
from ._middleware import note_failure
from ._options import StepOptions, backoff_message, check_options
from ._values import (
    Duration,
    Message,
    adapter_for,
    annotation_of,
    encode,
    field_for,
    milliseconds,
    seconds,
    writer_for,
)


async def step(
    attempt: Attempt,
    where: Position,
    name: str,
    function: Callable[..., object],
    args: tuple[object, ...],
    options: StepOptions,
) -> Any:
    check_options(options, StepOptions)
    if not callable(function):
        raise TypeError(f"step {name!r} needs a function and its arguments, not {function!r}")
    try:  # before the step has its effect
        returns = options["returns"] if "returns" in options else annotation_of(function, "return")
        writer_for(returns)
    except Exception as error:
        message = f"the result type of step {name!r} cannot be used; pass another as `returns`"
        raise TypeError(f"{message}: {error}") from error
    path = attempt.claim(where, name, "step")

    def success(value: object) -> Message:
        return field_for("result", encode(value, returns, large=True))

    with attempt.calling(where, path):
        await _complete(attempt, where, path, function, args, options, success)
        return await attempt.outcome(where, path, returns)


async def _complete(
    attempt: Attempt,
    where: Position,
    path: str,
    function: Callable[..., object],
    args: tuple[object, ...],
    options: StepOptions,
    success: Callable[[object], Message],
) -> None:
    """Runs the function, with retries, until the step is done."""
    journal, advancer = attempt.journal, attempt.advancer
    while not journal.done(path):
        await attempt.proceed(where, to_step=True)
        if retries := journal.calls.get(path, {}).get("retries", 0):
            await advancer.wait(Waiter(where, [{"path": path}]))
            if journal.done(path):
                return
        await advancer.flush()
        await attempt.proceed(where, to_step=True)
        record: Message = {"path": path, "after": journal.latest_failure}
        frame, began = Frame(attempt, path, where), now()
        canceled = await _run(attempt, where, frame, function, args, options.get("timeout"))
        record["took_ms"] = milliseconds(now() - began)
        if not frame.error and not frame.told:
            # A thread that could not be interrupted has had its effect, so its result is recorded.
            try:
                record |= success(frame.value)
            except Exception as error:
                attempt.abort(
                    where, "output_refused", f"cannot store the result of {path!r}: {error}"
                )
            attempt.carry_on(frame)
            advancer.record(record)
        elif not canceled:
            if frame.told or attempt.interrupter(where):
                await attempt.proceed(where)  # raises unless the step has merely timed out
            failure = await attempt.failure_in(frame, frame.error or asyncio.CancelledError())
            policy: Message = {"retries": retries, "attempts": options.get("attempts")}
            if backoff := options.get("backoff"):
                policy["backoff"] = backoff_message(backoff)
            advancer.record(record | {"failure": {"failure": failure, **policy}})
        if canceled:
            raise canceled
        await advancer.flush()


async def _run(
    attempt: Attempt,
    where: Position,
    frame: Frame,
    function: Callable[..., object],
    args: tuple[object, ...],
    timeout: Duration | None,
) -> asyncio.CancelledError | None:
    where.frame.started.add(frame.path)
    await attempt.lease.report("step_began", name=frame.path)
    timer = None
    if timeout is not None:
        timer = attempt.loop.call_later(seconds(timeout), attempt.interrupt, frame)
    with attempt.observed("step", frame.path) as operation:
        canceled = await attempt.execute(Position(frame, frame.path, where.cleanup), function, args)
        if timer:
            timer.cancel()
            if frame.interrupted and (frame.error or frame.told):
                frame.error = RetryableError("step_timeout", f"the step timed out after {timeout}")
        if not frame.error and not frame.told:
            operation.outcome = "completed"
        elif attempt.ending.get("state") == "suspended":
            operation.outcome = "waiting"
        elif attempt.verdict is RELEASE:
            operation.outcome = "lost" if attempt.lease.lost else "released"
        elif frame.error and not canceled and not attempt.interrupter(where):
            note_failure(operation, failure_of(frame.error))
    try:
        await attempt.lease.report("step_returned", name=frame.path)
    except asyncio.CancelledError as error:
        return error
    return canceled


async def ask(
    attempt: Attempt,
    where: Position,
    name: str,
    annotation: Any,
    send: Callable[[int], object],
    timeout: Duration,
) -> Any:
    adapter_for(annotation)
    sent = {"sent_within_ms": milliseconds(timeout)}
    journal, path = attempt.journal, attempt.claim(where, name, "question")
    with attempt.calling(where, path):
        await _record_once(attempt, where, {"path": path, "question": True})
        while not journal.done(path):  # an answer that does not decode starts another round
            number, send_path = journal.calls[path]["number"], journal.calls[path]["send_path"]
            await _complete(attempt, where, send_path, send, (number,), {}, lambda _: sent)
            if journal.failed(send_path):
                return await attempt.outcome(where, send_path)
            await attempt.proceed(where)
            await attempt.advancer.wait(Waiter(where, [{"path": path}], {path: annotation}))
        return await attempt.outcome(where, path, annotation)


async def version(attempt: Attempt, where: Position, name: str, latest: int) -> int:
    path = attempt.claim(where, name, "version")
    with attempt.calling(where, path):
        if path not in attempt.journal.calls:
            marker = {
                "latest": latest,
                "unreached": bool(attempt.journal.unreached()),
                "concurrent": attempt.overlapped,
            }
            # The replay of a canceled job must get past a new marker to reach its cleanup.
            exempt = where._replace(cleanup=where.cleanup or where.frame)
            await _record_once(attempt, exempt, {"path": path, "version": marker})
        recorded: int = await attempt.outcome(where, path, int)
    if recorded > latest:
        message = (
            f"the job has version {recorded} of {path!r}, and this worker knows up to {latest}"
        )
        attempt.abort(where, "step_changed", f"{message}: deploy the newer code")
    return recorded


async def _record_once(attempt: Attempt, where: Position, record: Message) -> None:
    while record["path"] not in attempt.journal.calls:
        await attempt.proceed(where)  # raises if the record was not stored
        attempt.advancer.record(record)
        await attempt.advancer.flush()
