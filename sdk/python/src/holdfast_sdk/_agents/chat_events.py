"""The events of a chat's turn, and their translation into the chunks of `useChat`. Spec 18.2."""

import json
from collections.abc import Iterator

from .._values.codec import Message

STREAM = "chat"
CALL_KEYWORD = "x-chat-call"
"""Names the tool call in the schema of its question, because a stream can lose events."""
OPEN_STATES = ("input-available", "approval-requested", "approval-responded")
"""The states of an unfinished tool call, in their order."""


def is_tool(part: Message) -> bool:
    return str(part.get("type")).startswith("tool-")


def closed(part: Message) -> Message:
    """Returns what remains of a part if its turn ends now."""
    if part.get("state") not in OPEN_STATES:
        return part
    part = {**part, "state": "output-error", "errorText": "The tool call did not finish."}
    if not part.get("approval", {}).get("approved"):
        part.pop("approval", None)
    return part


def _progress_of(part: Message) -> int:
    if part["state"] == "output-available":  # `job continue` may finish a call that has failed
        return len(OPEN_STATES) + 1
    return OPEN_STATES.index(part["state"]) if part["state"] in OPEN_STATES else len(OPEN_STATES)


def _call_in(part: Message) -> object:
    """A browser rounds large integers."""
    return json.loads(json.dumps([part["type"], part.get("input")]), parse_int=float)


class Page:
    """Tracks what the page shows, because each response reads the events from their start."""

    def __init__(self, message: object) -> None:
        """`message` comes from a browser, so this ignores whatever has another shape."""
        self.tools: dict[str, Message] = {}
        self._has_partial_response = False
        """The page has the start of a later response, as after a lost connection."""
        parts = message.get("parts") if isinstance(message, dict) else None
        for part in parts if isinstance(parts, list) else ():
            match part:
                case {"type": "step-start" | "text" | "reasoning"}:
                    self._has_partial_response = True
                case {"toolCallId": str(id), "state": str()} if is_tool(part):
                    self._has_partial_response = False
                    if isinstance(part.get("approval", {}), dict):
                        self.tools[id] = part
        self._shown_until = next(reversed(self.tools), None)
        """The page has all text up to this tool call."""
        self._request: int | None = None
        self._open_text: str | None = None

    def add(self, event: Message) -> Iterator[Message]:
        type = event.get("type")
        if is_tool(event):
            yield from self._update_tool(event)
        elif self._shown_until is not None:
            return
        elif type == "previous" and not self.tools:
            for part in event["parts"]:
                yield from self.add(part)
        elif type == "step-start":
            is_retry = "index" in event and event["index"] == self._request
            self._request = event.get("index")
            yield from self._close_text()
            yield {"type": "reset-step" if is_retry or self._has_partial_response else "start-step"}
            self._has_partial_response = False
        elif type in ("text", "reasoning"):
            if self._open_text != type:
                yield from self._close_text()
                yield {"type": f"{type}-start", "id": type}
            self._open_text = type
            yield {"type": f"{type}-delta", "id": type, "delta": event["text"]}

    def has_another_call(self, part: Message) -> bool:
        """A restarted job reuses its IDs, and must not get the approval of an earlier call."""
        return _call_in(self.tools.get(part["toolCallId"], part)) != _call_in(part)

    def close(self) -> Iterator[Message]:
        """Follows the end of the job."""
        yield from self._close_text()
        for part in self.tools.values():
            yield from self._update_tool(closed(part))

    def _close_text(self) -> Iterator[Message]:
        if self._open_text:
            yield {"type": f"{self._open_text}-end", "id": self._open_text}
        self._open_text = None

    def _update_tool(self, part: Message) -> Iterator[Message]:
        id, approval = part["toolCallId"], part.get("approval", {})
        shown = self.tools.get(id, {})
        if not shown or id == self._shown_until:
            self._shown_until = None
        if shown and _progress_of(part) <= _progress_of(shown):
            return
        self.tools[id] = part
        yield from self._close_text()
        if not shown:
            call = {"toolName": part["type"].removeprefix("tool-"), "input": part["input"]}
            yield {"type": "tool-input-available", "toolCallId": id, **call}
        if approval and "approval" not in shown:
            yield {"type": "tool-approval-request", "toolCallId": id, "approvalId": id}
        if "approved" in approval:  # the job's decision replaces that of a user who was too late
            decision = {key: approval[key] for key in ("approved", "reason") if key in approval}
            yield {"type": "tool-approval-response", "approvalId": id, **decision}
        if part["state"] not in OPEN_STATES:
            outcome: Message = {key: part[key] for key in ("output", "errorText") if key in part}
            yield {"type": f"tool-{part['state']}", "toolCallId": id, **outcome}
