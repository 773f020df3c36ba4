"""The steps and scopes of an agent in a workflow.

A replay is exact, so nothing here compares a call with its record.
"""

import asyncio
import uuid
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from typing import Any

from .. import codes
from .._workflow.loop import running
from .._workflow.run import WorkflowRun
from .._workflow.workflow import Aborted, Position, position
from .records import names_in


def run_at(where: Position) -> WorkflowRun:
    run: WorkflowRun = where.workflow.run
    return run


def own_scope(name: str) -> AbstractContextManager[None]:
    """Surrounds the run of an agent, or a tool that is workflow code. Plain jobs get no scope.

    If branches shared their numbers, a continue that resumes one would rename the others' steps.
    """
    where = position.get()
    return run_at(where).scope(names_in(where).take(name)) if where else nullcontext()


def clock() -> Callable[[], datetime] | None:
    """Returns `run.now` in workflow code, but not in a step."""
    where = position.get()
    return run_at(where).now if where and running() else None


def next_run_id(name: str) -> str | None:
    """It is the same in every replay. The start time tells a job's generations apart."""
    where = position.get()
    if where is None or not running():
        return None
    numbered = names_in(where).take(f"{name}__run_id")
    parts = (run_at(where).job_id, where.workflow.started_ms, where.scope, numbered)
    return str(uuid.uuid5(uuid.NAMESPACE_OID, ascii(parts)))


def tool_step(
    function: Callable[..., Coroutine[Any, Any, Any]], is_sync: bool, option: str
) -> Callable[..., Any]:
    """Returns the function for the step of a tool, which `option` would make workflow code."""
    where = position.get()
    if where is None:
        return function
    workflow = where.workflow

    async def call(*args: object) -> Any:
        try:
            return await function(*args)
        except Aborted:
            fault = workflow.fault
            if fault and fault["code"] == codes.INVALID_STEP and option not in fault["message"]:
                fault["message"] += f". A tool is a step, unless it has {option}"
            raise

    def call_and_block(*args: object) -> Any:
        """The engine waits for a sync step, whereas a canceled task leaves its thread behind."""
        return asyncio.run_coroutine_threadsafe(call(*args), workflow.loop.outer).result()

    return call_and_block if is_sync else call
