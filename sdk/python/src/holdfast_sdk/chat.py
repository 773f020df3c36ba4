"""Saves the turns of a chat, and shows them to `useChat`. It needs no agent framework."""

import json
from collections.abc import AsyncIterator, Iterator
from typing import Any

from . import codes
from ._agents.chat_events import CALL_KEYWORD, STREAM, Page, is_tool
from ._agents.chat_turn import Reply, Turn
from ._client.client import _id_of
from ._errors import ClusterError
from ._jobs.job import Job
from ._runtime.io import log
from ._values.codec import Message
from ._worker.app import Holdfast

__all__ = ["Reply", "Turn", "follow_turn"]

_FAILED = "The reply failed. Try again."
_LIMITED = "You have reached your usage limit. Try again later."
_STALLED = "The reply cannot proceed at the moment. Try again later, or send a new message."
_INCOMPLETE = "A part of the reply cannot be shown. Reload the page."
_NOT_APPROVER = "You may not answer this request. An approver must answer it."
_STALLS = (codes.REPLAY_DIVERGED, codes.STEP_CHANGED, codes.NOT_DETERMINISTIC)
# After this long without text, the job is asked what it is waiting for.
_SILENCE_MS = 1000


async def follow_turn(
    app: Holdfast,
    job: Job[Any] | str,
    *,
    message: object = None,
    user_approves: bool = True,
    spending_key: str | None = None,
) -> AsyncIterator[dict[str, Any]]:
    """Yields the chunks that `useChat` reads, until the job ends or waits for the user's approval.

    Check first that the job is the user's, and send each chunk as a server-sent event.

    `message` is the JSON of the reply that the page has sent back with its approvals. The job gets
    those if `user_approves`, and the page gets only the rest of the reply. A turn that has to wait
    for the limit key `spending_key` is canceled, and the page is told.
    """
    id = _id_of(job)
    yield {"type": "start", "messageId": id}
    try:
        async for chunk in _Follower(app, id, Page(message), user_approves, spending_key).read():
            yield chunk
    except ClusterError as error:  # the response has begun, so it has no other way to the page
        log.warning("job %s: cannot follow a chat's turn: %s", id, error)
        yield _error(_NOT_APPROVER if error._field == "approvers" else _INCOMPLETE)


def _error(text: str) -> Message:
    return {"type": "error", "errorText": text}


class _Follower:
    def __init__(
        self, app: Holdfast, id: str, page: Page, user_approves: bool, spending_key: str | None
    ) -> None:
        self._app, self._id, self._page = app, id, page
        self._user_approves, self._spending_key = user_approves, spending_key
        self._unfinished_lines: dict[str, str] = {}
        self._unanswered: set[int] = set()
        self._has_gap = False
        self._calls_before_gap: list[str] = []

    async def read(self) -> AsyncIterator[Message]:
        request = {"job_id": self._id, "stream": STREAM, "cursor": "", "wait_ms": _SILENCE_MS}
        end = None
        while end is None:
            read = await self._app._call("ReadStream", **request)
            request["cursor"] = read["cursor"]
            async for event in self._events_in(read):
                if self._user_approves and is_tool(event) and "question" in event:
                    if self._page.has_another_call(event):
                        yield _error(_INCOMPLETE)
                        return
                    await self._answer(event["toolCallId"], event["question"])
                for chunk in self._page.add(event):
                    yield chunk
            if read["state"] == "running":
                if not read["chunks"] or self._awaits_user():
                    end = await self._end_for_wait()
            elif self._has_gap:  # the missing text may have the results of tools
                end = _error(_INCOMPLETE)
            else:
                for chunk in self._page.close():
                    yield chunk
                end = _end_for(read["state"])
        yield end

    async def _events_in(self, read: Message) -> AsyncIterator[Message]:
        for event in self._parse(read["chunks"]):
            yield event
        if self._has_gap and (not read["chunks"] or self._awaits_user()):
            async for event in self._lost_approvals():
                yield event

    async def _lost_approvals(self) -> AsyncIterator[Message]:
        async for question in self._app.questions(job=self._id):
            call = (question.schema or {}).get(CALL_KEYWORD)
            if call and question.number not in self._unanswered:
                part = {**call, "state": "approval-requested", "input": question.payload or {}}
                yield {**part, "approval": {"id": call["toolCallId"]}, "question": question.number}

    def _parse(self, chunks: list[Message]) -> Iterator[Message]:
        for chunk in chunks:
            if chunk["gap"]:
                self._has_gap = True
                self._calls_before_gap = list(self._page.tools)
                self._unfinished_lines.clear()
            start = "" if chunk["reset"] else self._unfinished_lines.get(chunk["source"], "")
            *lines, self._unfinished_lines[chunk["source"]] = (start + chunk["text"]).split("\n")
            for line in lines:
                try:
                    yield json.loads(line)
                except ValueError:
                    self._has_gap = True  # the start of the line was dropped

    async def _answer(self, call_id: str, number: int) -> None:
        """The number comes from the job, so the page cannot answer any other question."""
        shown = self._page.tools.get(call_id, {})
        if shown.get("state") != "approval-responded":
            self._unanswered.add(number)
            return
        approved = shown.get("approval", {}).get("approved") is True
        try:
            await self._app.answer(self._id, approved, number=number)
        except ClusterError as error:
            # If the question is closed, later events say how.
            if error.code not in ("ReplayConflict", "Terminal"):
                raise

    def _awaits_user(self) -> bool:
        """`useChat` sends approvals after the response, if no other call lacks its result."""
        states = [part["state"] for part in self._page.tools.values()]
        return "approval-requested" in states and "input-available" not in states

    async def _end_for_wait(self) -> Message | None:
        job = await self._app.get(self._id, input=False)
        assert job.view  # every node with streams reports it
        if any(each.number in self._unanswered for each in job.questions):
            if self._awaits_user():
                return {"type": "finish", "finishReason": "tool-calls"}
            # The page would hold back its approval for a result that may be lost.
            states = [self._page.tools[id]["state"] for id in self._calls_before_gap]
            if "input-available" in states:
                return _error(_INCOMPLETE)
        if job.view.phase == "backing_off" and job.error_code in _STALLS:
            return _error(_STALLED)
        if any(wait.type == "limit" and wait.name == self._spending_key for wait in job.view.waits):
            try:
                await self._app.cancel(job, "the user has reached the spending limit")
            except ClusterError as error:
                if error.code != "Terminal":
                    raise
                return None  # the turn has just finished, and its stream says how
            return _error(_LIMITED)
        return None


def _end_for(state: str) -> Message:
    if state == "completed":
        return {"type": "finish", "finishReason": "stop"}
    return {"type": "abort"} if state == "cancelled" else _error(_FAILED)
