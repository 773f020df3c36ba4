"""Finds out in memory whether a continue would replay, and what it has to discard. Spec 17.5."""

from collections.abc import Awaitable, Callable

from .._errors import causes_of
from .._jobs.journal import is_interruption
from .._values.codec import Message
from .calls import Call
from .causes import inputs_of, is_timeout
from .loop import TIMEOUT
from .replay import Replay
from .tasks import cleanups
from .workflow import Workflow

Rehearse = Callable[[set[str]], Awaitable[Replay]]
"""Replays the journal in a new workflow, without these inputs."""


async def verdict_on(original: Replay, rehearse: Rehearse) -> Message:
    """Returns the JobWorkflowEnd of a workflow that has failed or been canceled."""
    escaped = _escaped(original)
    failures = _failures(original.workflow)
    verdict = await _try_without(escaped | failures, original, rehearse)
    reaction = verdict["obstacle"]
    if reaction:
        # The workflow cannot have handled a failure that it never got.
        unseen = failures - original.delivered.keys()
        verdict = await _try_without(escaped | unseen, original, rehearse)
    if not escaped:  # only the operator can tell a fallback from a compensation
        verdict["obstacle"] = reaction or _first_undo(original.workflow)
    return verdict | {"canceled": original.workflow.cancel_reason is not None}


def _first_undo(workflow: Workflow) -> str:
    """The rehearsal raises the workflow's own error again, but corrected code would not."""
    errors = () if workflow.error is None else list(causes_of(workflow.error))
    for call in workflow.calls.values():
        handled = [call.handles, *(block.handles for block in call.context.get(cleanups, ()))]
        if any(error in errors for error in handled):
            return call.path
    return ""


def _escaped(original: Replay) -> set[str]:
    error, journal = original.workflow.error, original.workflow.journal
    paths = set(inputs_of(error)) & original.delivered.keys()
    if not paths and error is not None and is_timeout(error):  # AnyIO's does not name its timer
        paths.update([path for path in original.delivered if path.startswith(TIMEOUT)][-1:])
    cancellations = (p for p, entry in journal.calls.items() if entry.get("type") == "cancellation")
    return paths.union(cancellations)


def _failures(workflow: Workflow) -> set[str]:
    """Returns the timeouts and failures, except those of steps that run at most once."""
    paths = set()
    for path, entry in workflow.journal.calls.items():
        call = workflow.call_at(path)
        failed = workflow.journal.failed(path) and not is_interruption(entry)
        if path.startswith(TIMEOUT) or (failed and call and not call.runs_once):
            paths.add(path)
    return paths


async def _try_without(inputs: set[str], original: Replay, rehearse: Rehearse) -> Message:
    journal = original.workflow.journal
    rehearsal = await rehearse(inputs)
    twin = rehearsal.workflow
    lost = [call.path for call in original.workflow.calls.values() if _is_lost(call, twin)]
    lost += [p for p in original.delivered if p not in inputs and p not in rehearsal.delivered]
    reopened = [p for p in journal.calls if journal.interrupted(p) and not _stays_given_up(p, twin)]
    twin.close()
    sequences = sorted(journal.calls[path]["sequence"] for path in inputs.union(reopened))
    return {"discard": sequences, "obstacle": lost[0] if lost else ""}


def _is_lost(call: Call, twin: Workflow) -> bool:
    """Reports whether a call may have had an effect that a continue would not account for."""
    if call.type in ("timer", "signal") or not (call.recorded or call.path in twin.journal.calls):
        return False
    again = twin.calls.get(call.path)
    return again is None or again.digests(None) != call.digests(None)


def _stays_given_up(path: str, twin: Workflow) -> bool:
    """If the workflow would fail again, the code that corrects it may await its last calls."""
    call = twin.calls.get(path)
    if call is None or not call.given_up:
        return False
    return twin.ended_at is None or (call.turn or 0) < twin.ended_at
