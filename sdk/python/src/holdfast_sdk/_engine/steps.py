"""Steps, and the calls that are built on them or recorded like them."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, cast

from .. import codes
from .._errors import (
    failure_of,
    final_failure,
    is_final,
    pause_fields,
    pause_in,
    timeout_error,
)
from .._jobs.details import step_details
from .._jobs.meter import Meter, Needs, needs_of
from .._jobs.middleware import note_failure, observed
from .._jobs.options import StepOptions, backoff_message
from .._jobs.prompts import Prompt, difference, encode_payload, prompt_message, schema_message
from .._jobs.steps import result_type, retry_policy
from .._runtime.io import log, now
from .._sql.backend import Backend
from .._sql.step_rows import StepRow
from .._values.codec import (
    Duration,
    Message,
    adapter_for,
    encode,
    field_for,
    milliseconds,
    seconds,
    shape_for,
)
from .._values.round_trip import check
from .._values.shapes import Shape
from . import dropped, sql_steps, transactions
from .attempt import Attempt
from .calls import Call, claim
from .frames import Frame, Position
from .state import RELEASE
from .suspension import Waiter
from .tasks import anyio_shield
from .total_timeout import stop_if_timed_out


class _Body(NamedTuple):
    function: Callable[..., object]
    args: tuple[object, ...]
    success: Callable[[object], Message]
    """Returns the fields of the record for the function's result."""
    returns: Shape | None = None
    row: StepRow | None = None
    """That of a SQL step."""


async def step(
    attempt: Attempt,
    where: Position,
    name: str,
    function: Callable[..., object],
    args: tuple[object, ...],
    options: StepOptions,
    hints: Message | None = None,
    backend: Backend | None = None,
) -> Any:
    """`hints` are stored beside the result, if the cluster can. A SQL step has a `backend`."""
    options = _with_valid_retries(attempt, options)
    needs = needs_of(options)
    returns = result_type(name, function, options, backend is not None and not backend.bridge)
    where, path = claim(attempt, where, name, "step")
    if hints is None and attempt.replay.is_new(where.frame, path):  # no agent has called it
        dropped.note_canceled_step(attempt, where, path)
    attempt.kind.warn_if_unversioned()

    def success(value: object) -> Message:
        data = encode(value, returns, large=True)
        verdict = check(value, data, returns, hinted=True, versioned=attempt.versioned)
        verdict.enforce(
            f"the result of {path!r}", attempt.warn, attempt.lenient and not verdict.wrong
        )
        fields = field_for("result", data)
        if hints or verdict.hints:
            fields["hints"] = (hints or {}) | (verdict.hints or {})
        return fields

    async with Call(attempt, where, path) as call:
        if call.was_done:
            attempt.unread.note_skipped_step(path)
        else:
            call.marks |= step_details(attempt.recording, options, args)
        body = _Body(function, args, success, shape_for(returns))
        if backend and not attempt.transport.checking:
            row = StepRow(attempt, path, backend, options.get("timeout"))
            await _complete_sql(call, row, body, options, needs)
        else:
            await call.begin()
            await _complete(call, path, body, options, needs)
        return await call.outcome(returns)


async def _complete_sql(
    call: Call, row: StepRow, body: _Body, options: StepOptions, needs: Needs
) -> None:
    """Like `_complete`. The result is encoded inside the transaction."""
    assert body.returns is not None
    function = row.wrap(body.function, body.returns, body.success, sql_steps.current_supervisor)
    body = _Body(function, body.args, lambda fields: cast(Message, fields), row=row)
    try:
        await call.begin()
        await _complete(call, call.path, body, options, needs)
    except asyncio.CancelledError:
        if not call.held and not call.was_done:
            await _settle_interruption(call, row)
        raise


async def _settle_interruption(call: Call, row: StepRow) -> None:
    """Lets a SQL step be given up only if no run of it has committed, in any attempt."""
    attempt, path = call.attempt, call.path
    attempt.note_canceled(call)
    call.recordable = False
    while not call.recordable:
        if attempt.halted:
            return
        with suppress(asyncio.CancelledError), anyio_shield():  # the caller is about to raise one
            await attempt.advancer.flush()
            if attempt.halted or attempt.lease.released or not attempt.lease.trusted():
                return
            if not attempt.journal.done(path):
                await _recover(call, row)
            call.recordable = True
    committed = attempt.journal.done(path) and not attempt.journal.failed(path)
    # The caller would take the step for undone. A replay gives it the result instead.
    if committed and not attempt.lease.job["confirm_start"]:
        attempt.restart()


async def _recover(call: Call, row: StepRow) -> bool:
    """Records the result that an earlier run has committed, and returns whether there is one."""
    attempt = call.attempt
    after = attempt.journal.latest_failure
    if fields := await sql_steps.look(row, call.where):
        attempt.advancer.record({"path": call.path, "after": after, **call.marks, **fields})
        await attempt.advancer.flush()
    return fields is not None


def _with_valid_retries(attempt: Attempt, options: StepOptions) -> StepOptions:
    """Checks the options that are first used when the step has failed, and has to be recorded."""
    if options.get("attempts") == math.inf:
        options = {**options, "attempts": 0}
    try:
        if backoff := options.get("backoff"):
            backoff_message(backoff)
    except (TypeError, ValueError, OverflowError) as error:
        if attempt.versioned:
            raise
        # The backoff matters only if the step fails.
        attempt.kind.warn_of_invalid_backoff(error)
        options = options.copy()
        del options["backoff"]
    return options


async def _complete(call: Call, path: str, body: _Body, options: StepOptions, needs: Needs) -> None:
    """Runs the function, with retries, until the step is done."""
    attempt, where = call.attempt, call.where
    journal, advancer = attempt.journal, attempt.advancer
    while not journal.done(path):
        cleans_up = _may_clean_up(call, path)
        if not cleans_up and not await _prepare(call, path, body.row is not None):
            return
        await transactions.check_call(attempt, where, path)
        if attempt.transport.checking:
            await call.wait_in_check(path, cleans_up)
            continue
        # The node would record a denied permit as the step's failure.
        if needs and body.row and await _recover(call, body.row):
            continue
        meter, canceled = advancer.permits.meter(path, needs), None
        # A failure that is recorded during the wait for a permit cannot be the reason for this run.
        after = journal.latest_failure
        try:
            if needs:
                canceled = await _acquire(call, meter)
                cleans_up = _may_clean_up(call, path)
            if meter.granted or not needs:
                if now() >= attempt.lease.may_time_out_at:
                    await stop_if_timed_out(attempt, where)
                canceled = await _run_once(call, meter, body, options, cleans_up, after) or canceled
        finally:
            advancer.release(meter)
        if canceled:
            raise asyncio.CancelledError(*canceled.args)  # a local would be in a cycle with it
        await advancer.flush()


async def _acquire(call: Call, meter: Meter) -> asyncio.CancelledError | None:
    """Waits until a permit is granted or denied, and releases it if the step may not start.

    A step that has to clean up keeps waiting when its job is canceled. This then returns the
    CancelledError, for the caller to raise afterwards.
    """
    attempt, path, canceled = call.attempt, meter.path, None

    def position() -> Position:
        where = call.where
        exempt = where._replace(cleanup=where.cleanup or where.frame)
        return exempt if _may_clean_up(call, path) else where

    while not meter.granted and not attempt.journal.done(path):
        attempt.check(position())
        try:
            with anyio_shield(canceled is not None):
                await attempt.advancer.wait(Waiter(position(), [{"path": path}], meter=meter))
        except asyncio.CancelledError as error:
            if attempt.cancel_reason is None or not _may_clean_up(call, path):
                raise
            canceled = error.with_traceback(None)
    stopped = attempt.obstacle(position()) or attempt.cancel_reaches(position())
    if stopped or attempt.hands_back(meter):
        attempt.advancer.release(meter)
    return canceled


async def _run_once(
    call: Call, meter: Meter, body: _Body, options: StepOptions, cleans_up: bool, after: str
) -> asyncio.CancelledError | None:
    """Runs the function, and queues its outcome if it has one."""
    attempt, where, path = call.attempt, call.where, meter.path
    journal, advancer, job_id = attempt.journal, attempt.advancer, attempt.lease.job_id
    retries = journal.calls.get(path, {}).get("retries", 0)
    record: Message = {"path": path, "after": after, **call.marks}
    frame = Frame(attempt, path, where, call, body.returns, meter, cleans_up=cleans_up)
    frame.sql = body.row is not None
    attempt.replay.begin(frame)
    call.running = frame
    attempt.unrecorded.add(frame)
    attempt.slots.take(attempt)  # another branch may have lent it
    canceled = await _run(attempt, where, frame, body.function, body.args, options.get("timeout"))
    record["took_ms"] = max(1, frame.elapsed_ms())
    record |= attempt.unread.step_fields(frame)
    if frame.error is None and not frame.told:
        await transactions.check_return(attempt, where, frame)
        # A thread that could not be interrupted has had its effect, so its result is recorded.
        try:
            record |= body.success(frame.value)
        except Exception as error:
            attempt.abort(
                where, codes.OUTPUT_REFUSED, f"cannot store the result of {path!r}: {error}"
            )
        attempt.carry_on(frame)
        # The usage of a question's `send` goes into a release, because it has no result.
        advancer.record(record if "sent_within_ms" in record else record | meter.settle())
    elif not canceled:
        timed_out = attempt.draining and frame.interrupted and not frame.calls_made
        if (frame.told and not timed_out) or attempt.interrupter(where):
            if attempt.cancel_reaches(where):  # the handler may take long to receive that
                advancer.release(meter)
            await attempt.proceed(where)  # raises unless the step has merely timed out
        cause = asyncio.CancelledError() if frame.error is None else frame.error
        # Only the node knows whether this failure would be the last.
        if body.row and (fields := await sql_steps.look(body.row, where)):
            log.warning("job %s: step %r has committed despite: %r", job_id, path, cause)
            advancer.record(record | fields | meter.settle())
            call.drop_outcome()
            return None
        failure = await attempt.failure_in(frame, cause)
        if frame.runs_once:
            failure = final_failure(failure)
        elif not is_final(cause):
            attempt.replay.note_retry(frame)
        policy = {"retries": retries, **retry_policy(options)}
        pause = pause_in(cause)
        record |= meter.settle(pause_fields(pause) if pause and frame.may_pause(pause.key) else {})
        advancer.record(record | {"failure": {"failure": failure, **policy}})
    call.drop_outcome()
    return canceled


def _may_clean_up(call: Call, path: str) -> bool:
    """Reports whether a step of a canceled job is entered, because it may have work to undo."""
    attempt, where = call.attempt, call.where
    if not attempt.cancel_reaches(where) or path in where.frame.started:
        return False
    return attempt.replay.has_inner_calls(path) and not (attempt.halted or where.frame.returned)


async def _prepare(call: Call, path: str, sql: bool) -> bool:
    """Waits until the function may run. Returns False if the step is done by then."""
    attempt, where, advancer = call.attempt, call.where, call.attempt.advancer
    if where.frame.order.replays and attempt.replay.was_canceled(call):
        await attempt.ordering.wait(
            attempt.ordering.gate(lambda: attempt.withholding.start_withheld_until(call))
        )
    if where.frame.calls > 1:  # it may be the reaction to a cancellation that is on its way
        await attempt.tasks.settle()
    await _proceed(call, path)
    # A check would take this wait for the end of the replay, before a missing call has expired.
    if attempt.journal.calls.get(path, {}).get("retries") and not attempt.transport.checking:
        await advancer.wait(Waiter(where, [{"path": path}]))
        if attempt.journal.done(path):
            return False
        await _proceed(call, path)
    events = attempt.replay.events_before_start(call, sql)
    advancer.queue_for_step(sql)
    if not advancer.stored:
        await advancer.await_stored()
        await _proceed(call, path)
    while attempt.replay.trace.stored < events:
        advancer.store_trace()
        await advancer.flush()
        await _proceed(call, path)
    return True


async def _proceed(call: Call, path: str) -> None:
    dropped.note_call(call.attempt, call.where, path)
    # A suspension may have come with the step's own record. Nothing else would wake the job.
    if call.attempt.lingering:
        call.attempt.suspension.note_call(path)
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
    with observed(attempt.middleware, attempt.lease.job, "step", frame.path) as operation:
        canceled = await attempt.execute(Position(frame, frame.path, where.cleanup), function, args)
        if timer and timeout is not None:
            timer.cancel()
            # A thread may outlast its timeout, and then fail for good.
            retried = frame.error is not None and not is_final(frame.error)
            if frame.interrupted and (retried or frame.told):
                frame.drop_outcome()
                frame.error = timeout_error(timeout, frame.runs_once)
        if frame.error is None and not frame.told:
            operation.outcome = "completed"
        elif attempt.ending.get("state") == "suspended":
            operation.outcome = "waiting"
        elif attempt.verdict is RELEASE:
            operation.outcome = "lost" if attempt.lease.lost else "released"
        elif frame.error is not None and not canceled and not attempt.interrupter(where):
            failure = failure_of(frame.error)
            note_failure(operation, final_failure(failure) if frame.runs_once else failure)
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
    prompt: Prompt,
) -> Any:
    adapter_for(annotation)
    sent = {"sent_within_ms": milliseconds(timeout)}
    journal = attempt.journal
    where, path = claim(attempt, where, name, "question")
    async with Call(attempt, where, path) as call:
        await call.begin()
        await _open_question(call, annotation, prompt)
        while not journal.done(path):  # an answer that does not decode starts another round
            number, send_path = journal.calls[path]["number"], journal.calls[path]["send_path"]
            await _complete(call, send_path, _Body(send, (number,), lambda _: sent), {}, Needs())
            if journal.failed(send_path):
                return await call.outcome(source=send_path)
            current = None
            with suppress(TypeError, ValueError):  # the next round then keeps the first one's
                current = schema_message(prompt, annotation)
            await call.wait([{"path": path}], {path: annotation}, prompt=current)
        return await call.outcome(annotation)


async def _open_question(call: Call, annotation: Any, prompt: Prompt) -> None:
    """Records a question, or checks that it is the recorded one."""
    attempt, where, path = call.attempt, call.where, call.path
    record: Message = {"path": path, "question": True}
    is_new = path not in attempt.journal.calls
    needs_prompt = is_new or (prompt.approvers is not None and not attempt.journal.done(path))
    try:
        payload = encode_payload(prompt.payload, stored=not is_new)
        if needs_prompt:
            record["prompt"] = prompt_message(prompt, payload, annotation)
    except (TypeError, ValueError) as error:
        attempt.abort(where, codes.INVALID_STEP, f"question {path!r}: {error}")
    await _record_once(attempt, where, record)
    recorded = attempt.journal.calls[path].get("payload")
    if payload is None or recorded is None:
        return
    if field := difference("payload", prompt.payload, payload, recorded):
        attempt.abort(
            where,
            codes.STEP_CHANGED,
            f"question {path!r} was asked with another {field}, so its answer does not apply:"
            " deploy the code that asked it, and keep the payload the same in every replay",
        )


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
        attempt.abort(where, codes.STEP_CHANGED, f"{message}: deploy the newer code")
    return recorded


async def _record_once(attempt: Attempt, where: Position, record: Message) -> None:
    while record["path"] not in attempt.journal.calls:
        await attempt.proceed(where)  # raises if the record was not stored
        attempt.advancer.record(record)
        await attempt.advancer.flush()
