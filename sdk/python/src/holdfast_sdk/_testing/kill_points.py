"""Names the writes in a worker's requests, in the same way in every run of a crash test."""

import re
from collections.abc import Iterator

from .._values.codec import Message

# What each field of a record stores. The others, such as warnings, depend on timing.
_RECORDS = {
    "result": "step",
    "large_result": "step",
    "failure": "the failure of step",
    "timer_ms": "timer",
    "signal": "the wait for signal",
    "question": "question",
    "sent_within_ms": "the sending of question",
    "spawn": "child",
    "version": "version marker",
    "progress": "progress",
    "take": "the outcome of",
    "fired": "the firing of",
    "canceled": "the cancellation",
}
_OUTCOMES = {
    "result": "the result",
    "large_result": "the result",
    "next_input": "the next generation",
    "large_next_input": "the next generation",
    "failure": "the failure",
}
# The number of a question, a repeated wait or a turn differs between runs.
_NUMBERED = re.compile(r"/work\.[a-z]+ \d+$|^work\.cancel/\d+$")


def writes_in(method: str, attempt: Message) -> Iterator[str]:
    """Takes one attempt's part of a request."""
    if method == "FinishJobs":
        yield from (what for field, what in _OUTCOMES.items() if field in attempt)
        return
    for record in attempt.get("records", ()):
        path = record.get("path", "")
        yield from (_name(what, path) for field, what in _RECORDS.items() if field in record)
    for wait in attempt.get("waits", ()):
        if "permit" in wait:
            yield _name("the permit of step", wait["path"])


def outcomes_in(status: Message) -> Iterator[str]:
    """Yields the writes with which the node has ended waits. Only its response shows them."""
    for call in status.get("resolved", ()):
        if call["done"]:
            yield _name("the outcome of", call["path"])


def _name(what: str, path: str) -> str:
    return f"{what} {_NUMBERED.sub('', path)}".rstrip()
