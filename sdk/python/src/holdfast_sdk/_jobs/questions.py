"""The open questions of jobs, as a client sees them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from .._values.codec import Message, time_of
from .options import JobDefinition, definition_of


@dataclass(frozen=True)
class Question:
    """A question that waits for its answer. It has no deadline while it is being sent."""

    name: str
    number: int
    deadline: datetime | None


@dataclass(frozen=True)
class OpenQuestion:
    """A question with what a person needs to decide it. Pass it to `answer`."""

    job_id: str
    kind: str
    labels: Mapping[str, str]
    """Those of the job."""
    name: str
    number: int
    asked_at: datetime | None
    deadline: datetime | None
    """None while the question is being sent."""
    title: str
    payload: Any
    """Plain JSON data, or None."""
    schema: Mapping[str, Any] | None
    """The JSON Schema of the answer."""
    validated: bool
    """An answer that does not match the schema is rejected."""
    approvers: Sequence[str] = ()
    """Unless it is empty, only these people, groups or credentials may answer."""


def question_filter(
    kind: JobDefinition[Any, Any] | str | None, labels: Mapping[str, str] | None, job_id: str | None
) -> Message:
    if "" in (kind, job_id):  # the node would list the questions of all jobs
        raise ValueError("kind and job must not be empty: pass None to match all")
    return {
        "kind": "" if kind is None else definition_of(kind).kind,
        "labels": dict(labels or {}),
        "process_id": job_id or "",
    }


def open_question_of(question: Message) -> OpenQuestion:
    return OpenQuestion(
        name=question["name"],
        number=question["number"],
        deadline=time_of(question["deadline_ms"]),
        job_id=question["process_id"],
        kind=question["kind"],
        labels=question.get("labels") or {},
        asked_at=time_of(question["asked_at_ms"]),
        title=question["title"],
        payload=question.get("payload"),
        schema=question.get("schema"),
        validated=question["validated"],
        approvers=tuple(question.get("approvers", ())),
    )
