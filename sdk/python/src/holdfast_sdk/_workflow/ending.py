"""Turns the end of a workflow into the outcome for FinishJobs."""

from typing import Any

from .. import codes
from .._errors import failure_of, is_cancellation
from .._jobs.prompts import difference
from .._values.codec import Message, field_for, plain
from .causes import inputs_of, is_timeout
from .execution import logged_failure
from .host import RELEASE, Host
from .rehearsal import Rehearse, verdict_on
from .replay import Replay
from .values import job_result
from .writes import Writes

_MAX_CAUSES = 1000


class Ending:
    def __init__(self, host: Host, replay: Replay, writes: Writes, rehearse: Rehearse) -> None:
        self._host = host
        self._replay = replay
        self._workflow = replay.workflow
        self._writes = writes
        self._rehearse = rehearse
        self._result_type = host.kind.handler.definition.result_type

    async def outcome(self) -> Message:
        host, workflow, error = self._host, self._workflow, self._workflow.error
        if error is not None and workflow.retries:
            return {"failure": logged_failure(host, "workflow", error)}
        if host.checking:
            return self._checked(error)
        for unread in workflow.unread_errors():
            logged_failure(host, "a task that was never awaited", unread)
        if workflow.cancel_reason is not None:
            outcome = {"failure": self._cancellation()}
        elif error is None or workflow.continues_as_new:
            outcome = await self._success()
        else:
            outcome = {"failure": self._failure(error)}
        self._writes.collect()
        if self._writes.due:
            await self._writes.write()
        if "failure" in outcome:
            outcome["workflow"] = await verdict_on(self._replay, self._rehearse)
        return outcome

    def _checked(self, error: BaseException | None) -> Message:
        """Only an error that no input explains can be the fault of new code."""
        if error is None or self._workflow.continues_as_new:
            return RELEASE
        if any(inputs_of(error)) or any(inputs_of(error.__context__)):
            return RELEASE
        return {"failure": self._failure(error)} if isinstance(error, Exception) else RELEASE

    def _cancellation(self) -> Message:
        workflow, error = self._workflow, self._workflow.error
        # A canceled job stores no failure.
        if error is not None and not is_cancellation(error) and not workflow.continues_as_new:
            logged_failure(self._host, "cleanup", error)
            workflow.warn_of_cleanup(error)
        return {"code": codes.CANCELLED, "message": workflow.cancel_reason, "final": True}

    def _failure(self, error: BaseException) -> Message:
        failure = logged_failure(self._host, "workflow", error)
        if is_timeout(error) and failure["code"] == codes.HANDLER_FAILED and not failure["causes"]:
            failure["code"] = codes.WORKFLOW_TIMEOUT
            failure["message"] = "a timeout in the workflow has elapsed, and was not caught"
        causes = dict.fromkeys([*failure["causes"], *inputs_of(error)])
        return failure | {"causes": list(causes)[:_MAX_CAUSES], "final": True, "snooze": False}

    async def _success(self) -> Message:
        workflow = self._workflow
        if workflow.next_input and workflow.error is None:
            advice = (
                "let its exception leave the workflow, which asyncio.wait and gather can prevent"
            )
            workflow.abort(codes.INVALID_STEP, f"continue_as_new had no effect: {advice}")
        for call in workflow.unawaited:
            child_id = self._host.journal.calls.get(call.path, {}).get("child_id")
            if not child_id or await self._host.needs_await(child_id):
                problem = f"the child {call.path!r} is never awaited, so its work may be lost"
                advice = (
                    "await it, or pass detached=True. If it is no longer needed, cancel it with"
                    " `await run.step(name, app.cancel, await run.child_id(child))`"
                )
                workflow.refuse(codes.STEP_DROPPED, f"{problem}: {advice}")
        try:
            result = None if workflow.next_input else job_result(workflow, self._result_type)
        except Exception as error:
            workflow.abort(codes.OUTPUT_REFUSED, f"cannot store the workflow's result: {error}")
        if self._host.verifies and workflow.strict and (problem := await self._verify(result)):
            message = f"a second run of the workflow differs from the first: {problem}"
            advice = (
                "use clocks and random numbers only in steps, and let no step change a variable"
            )
            # A test should fail at once, and a retry would take the second run for the truth.
            workflow.abort(codes.INVALID_STEP, f"{message}. To fix it, {advice}")
        return workflow.next_input or field_for("result", result)

    async def _verify(self, result: Any) -> str:
        """Replays the workflow once more, and returns how that differs."""
        rehearsal = await self._rehearse(set())
        twin = rehearsal.workflow
        try:
            if rehearsal.mismatch:
                return rehearsal.mismatch
            if twin.fault:
                return str(twin.fault["message"])
            if twin.error is not None and not twin.continues_as_new:
                return f"it has failed: {failure_of(twin.error)['message']}"
            if not twin.done or twin.calls.keys() != self._workflow.calls.keys():
                return "its last calls are others"
            again = None if twin.next_input else job_result(twin, self._result_type)
            field = difference("result", twin.value, plain(again), plain(result))
            return field and f"it has another {field}"
        finally:
            twin.close()
