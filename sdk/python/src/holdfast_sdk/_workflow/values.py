"""Encodes what a workflow stores, and decodes what it gets, by the rules for a strict job."""

from typing import Any

from .. import codes
from .._errors import StepError, text_of
from .._jobs.defaults import with_recorded_defaults
from .._jobs.options import JobDefinition, check_input
from .._values.codec import Message, decode, encode, field_for, is_verbatim, shape_for
from .._values.iterators import drain
from .._values.renames import COMPLETE, find_renamed, reject_renamed_input
from .._values.round_trip import check, conversions_in
from .calls import Call
from .workflow import Workflow


def error_of(call: Call) -> StepError:
    assert call.outcome
    error = call.outcome["error"]
    return StepError(call.outcome["path"], error["code"], error["message"])


def value_of(workflow: Workflow, call: Call) -> Any:
    """Returns the delivered value of a call, or raises its error."""
    assert call.outcome
    if call.failed:
        raise error_of(call)
    data, hints = call.outcome.get("value"), call.outcome.get("hints") or {}
    if call.type == "step":  # it is read only once, and a large value should not stay in memory
        call.outcome = {}
    try:
        return read(workflow, call.path, data, call.returns, hints)
    except Exception as error:
        message = f"the recorded value of {call.path!r} does not fit its type, so correct the type"
        workflow.abort(codes.STEP_CHANGED, f"{message}: {text_of(error)}")


def read(workflow: Workflow, path: str, data: Any, annotation: Any, hints: Message) -> Any:
    """`path` is empty for the input. Raises ValueError if the data does not fit."""
    if not hints and is_verbatim(data, annotation):
        return data
    value = decode(data, annotation, hints.get("python"))
    shape = shape_for(annotation)
    if not path and not workflow.lenient:
        reject_renamed_input(value, data, shape)
    elif found := find_renamed(value, data, shape, COMPLETE in hints):
        subject = f"the recorded value of {path!r}" if path else "the input"
        advice = "keep the old name as an alias, or declare both fields for the jobs in flight"
        workflow.journal.renamed = f"{subject} {found}: {advice}"
        # Only what a step's own type has written proves that the type has changed.
        if COMPLETE in hints:
            workflow.abort(codes.STEP_CHANGED, workflow.journal.renamed)
    return with_recorded_defaults(workflow, path, value, data, annotation, hints.get("python"))


def step_result(workflow: Workflow, call: Call, value: object) -> Message:
    """Returns the fields of its JobRecord. Raises an error if it cannot be stored."""
    assert call.body
    if call.type == "question":
        return {"sent_within_ms": call.within_ms}
    if not call.body.hints and is_verbatim(value, call.returns):
        return {"result": value}
    data = encode(value, call.returns, large=True)
    verdict = check(value, data, call.returns, hinted=True)
    lenient = workflow.lenient and not verdict.wrong
    verdict.enforce(f"the result of {call.path!r}", workflow.warn, lenient)
    fields = field_for("result", data)
    if hints := (call.body.hints or {}) | (verdict.hints or {}):
        fields["hints"] = hints
    return fields


def job_result(workflow: Workflow, annotation: Any) -> Any:
    if is_verbatim(workflow.value, annotation):
        return workflow.value
    value = drain(workflow.value, shape_for(annotation), lambda: None)
    data = encode(value, annotation, large=True)
    check(value, data, annotation).enforce("the workflow's result", workflow.warn, workflow.lenient)
    return data


def next_input(workflow: Workflow, definition: JobDefinition[Any, Any], value: object) -> Message:
    data = encode(value, definition.input_type, large=True)
    decode(data, definition.input_type)  # or no attempt of the next generation could start
    check_input(definition, value, field_for("input", data), workflow.warn)
    if conversions := conversions_in(data, definition.input_type):
        raise ValueError(str(conversions[0]))
    return field_for("next_input", data)
