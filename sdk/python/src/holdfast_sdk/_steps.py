"""Steps, and the calls that are built on them or recorded like them."""

import asyncio
import math
from collections.abc import Callable
from typing import Any

from . import _dropped, _transactions
from ._annotations import annotation_of
from ._attempt import Attempt
from ._calls import Call, claim
from ._errors import RetryableError, failure_of, is_final
from ._frames import Frame, Position
from ._middleware import note_failure
from ._options import StepOptions, backoff_message, check_options
from ._round_trip import CHANGED, check
from ._shapes import Shape
from ._state import RELEASE
from ._suspension import Waiter
from ._values import (
    Duration,
    Message,
    adapter_for,
    encode,
    field_for,
    milliseconds,
    seconds,
    shape_for,
    writer_for,
)


async def step(
    attempt: Attempt,
    where: Position,
    name: str,
    function: Callable[..., object],
    args: tuple[object, ...],
    options: StepOptions,
    hints: Message | None = None,
) -> Any:
    """`hints` are stored beside the result, if the cluster can store them."""
    check_options(options, StepOptions)
    options = _with_valid_retries(attempt, options)
    if not callable(function):
        raise TypeError(f"step {name!r} needs a function and its arguments, not {function!r}")
    try:  # before the step has its effect
        returns = options["returns"] if "returns" in options else annotation_of(function, "return")
        writer_for(returns)
    except Exception as error:
        message = f"the result type of step {name!r} cannot be used; pass another as `returns`"
        raise TypeError(f"{message}: {error}") from error
    where, path = claim(attempt, where, name, "step")
    if attempt.traced:  # an older cluster would reject a version
        attempt.kind.warn_if_unversioned()

    def success(value: object) -> Message:
        data = encode(value, returns, large=True)
        verdict = check(value, data, returns, hinted=attempt.traced)
        if verdict.refused(attempt.strict):
            raise ValueError(verdict.problem)
        if verdict.problem:
            attempt.warn(CHANGED, f"the result of {path!r} changes: {verdict.problem}", path)
        fields = field_for("result", data)
        if attempt.traced and (hints or verdict.hints):
            fields["hints"] = (hints or {}) | (verdict.hints or {})
        return fields

    async with Call(attempt, where, path) as call:
        await call.begin()
        await _complete(call, path, function, args, options, success, shape_for(returns))
        return await call.outcome(returns)


def _with_valid_retries(attempt: Attempt, options: StepOptions) -> StepOptions:
    """Checks the options that are first used when the step has failed, and has to be recorded."""
    if options.get("attempts") == math.inf:
        options = {**options, "attempts": 0}
    try:
        if backoff := options.get("backoff"):
            backoff_message(backoff)
    except (TypeError, ValueError, OverflowError) as error:
        if attempt.lease.job.get("handler_version"):
            raise
        # With 0.3.0, such a step works as long as it does not fail.
        attempt.kind.warn_of_invalid_backoff(error)
        options = options.copy()
        del options["backoff"]
    return options


async def _complete(
    call: Call,
    path: str,
    function: Callable[..., object],
    args: tuple[object, ...],
    options: StepOptions,
    success: Callable[[object], Message],
    returns: Shape | None = None,
) -> None:
    """Runs the function, with retries, until the step is done."""
    attempt, where = call.attempt, call.where
    journal, advancer = attempt.journal, attempt.advancer
    while not journal.done(path):
        cleans_up = _may_clean_up(call, path)
        if not cleans_up and not await _prepare(call, path):
            return
        await _transactions.check_call(attempt, where, path)
        retries = journal.calls.get(path, {}).get("retries", 0)
        record: Message = {"path": path, "after": journal.latest_failure, **call.marks}
        frame = Frame(attempt, path, where, call, cleans_up=cleans_up, returns=returns)
        attempt.replay.begin(frame)
        call.running = frame
        attempt.unrecorded.add(frame)
        attempt.slots.take(attempt)  # another branch may have lent it
        canceled = await _run(attempt, where, frame, function, args, options.get("timeout"))
        record["took_ms"] = max(1, frame.elapsed_ms())
        if frame.error is None and not frame.told:
            await _transactions.check_return(attempt, where, frame)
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
            timed_out = attempt.draining and frame.interrupted and not frame.calls_made
            if (frame.told and not timed_out) or attempt.interrupter(where):
                await attempt.proceed(where)  # raises unless the step has merely timed out
            cause = asyncio.CancelledError() if frame.error is None else frame.error
            failure = await attempt.failure_in(frame, cause)
            if not is_final(cause):
                attempt.replay.note_retry(frame)
            policy: Message = {"retries": retries, "attempts": options.get("attempts")}
            if backoff := options.get("backoff"):
                policy["backoff"] = backoff_message(backoff)
            advancer.record(record | {"failure": {"failure": failure, **policy}})
        call.drop_outcome()
        if canceled:
            raise asyncio.CancelledError(*canceled.args)  # a local would be in a cycle with it
        await advancer.flush()


def _may_clean_up(call: Call, path: str) -> bool:
    """Reports whether a step of a canceled job is entered, because it may have work to undo."""
    attempt, where = call.attempt, call.where
    if not attempt.cancel_reaches(where) or path in where.frame.started:
        return False
    return path in attempt.journal.parents and not (attempt.halted or where.frame.returned)


async def _prepare(call: Call, path: str) -> bool:
    """Waits until the function may run. Returns False if the step is done by then."""
    attempt, where, advancer = call.attempt, call.where, call.attempt.advancer
    if where.frame.order.replays and attempt.replay.was_canceled(call):
        await attempt.ordering.wait(
            attempt.ordering.gate(lambda: attempt.withholding.start_withheld_until(call))
        )
    if where.frame.calls > 1:  # it may be the reaction to a cancellation that is on its way
        await attempt.tasks.settle()
    await _proceed(call, path)
    if attempt.journal.calls.get(path, {}).get("retries"):
        await advancer.wait(Waiter(where, [{"path": path}]))
        if attempt.journal.done(path):
            return False
        await _proceed(call, path)
    events = attempt.replay.events_before_start(call)
    if not advancer.flushed:
        await advancer.flush()
        await _proceed(call, path)
    while attempt.replay.trace.stored < events:
        advancer.store_trace()
        await advancer.flush()
        await _proceed(call, path)
    return True


async def _proceed(call: Call, path: str) -> None:
    _dropped.note_call(call.attempt, call.where, path)
    await call.attempt.proceed(call.where, to_step=True)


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
            # A thread may outlast its timeout, and then fail for good.
            retried = frame.error is not None and not is_final(frame.error)
            if frame.interrupted and (retried or frame.told):
                frame.drop_outcome()
                frame.error = RetryableError("step_timeout", f"the step timed out after {timeout}")
        if frame.error is None and not frame.told:
            operation.outcome = "completed"
        elif attempt.ending.get("state") == "suspended":
            operation.outcome = "waiting"
        elif attempt.verdict is RELEASE:
            operation.outcome = "lost" if attempt.lease.lost else "released"
        elif frame.error is not None and not canceled and not attempt.interrupter(where):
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
    journal = attempt.journal
    where, path = claim(attempt, where, name, "question")
    async with Call(attempt, where, path) as call:
        await call.begin()
        await _record_once(attempt, where, {"path": path, "question": True})
        while not journal.done(path):  # an answer that does not decode starts another round
            number, send_path = journal.calls[path]["number"], journal.calls[path]["send_path"]
            await _complete(call, send_path, send, (number,), {}, lambda _: sent)
            if journal.failed(send_path):
                return await call.outcome(source=send_path)
            await call.wait([{"path": path}], {path: annotation})
        return await call.outcome(annotation)


async def version(attempt: Attempt, where: Position, name: str, latest: int) -> int:
    where, path = claim(attempt, where, name, "version")
    async with Call(attempt, where, path) as call:
        await call.begin()
        if path not in attempt.journal.calls:
            marker = {
                "latest": latest,
                "unreached": bool(attempt.journal.unreached()),
                "concurrent": attempt.overlapped,
            }
            # The replay of a canceled job must get past a new marker to reach its cleanup.
            exempt = where._replace(cleanup=where.cleanup or where.frame)
            await _record_once(attempt, exempt, {"path": path, "version": marker})
        recorded: int = await call.outcome(int)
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
