"""Makes a span of workflow code the same in every replay, whatever its tracing library."""

import time
from collections import Counter
from weakref import WeakKeyDictionary

from .._workflow.loop import running
from .._workflow.workflow import Workflow, position

_counts: WeakKeyDictionary[Workflow, Counter[str]] = WeakKeyDictionary()


def current_workflow() -> Workflow | None:
    """Returns None in a step, whose spans no replay repeats."""
    where = position.get()
    return where.workflow if where and running() else None


def next_id(workflow: Workflow, name: str) -> str:
    """Returns 32 hex digits. Counting by turn and name lets a deploy add other spans."""
    counts = _counts.setdefault(workflow, Counter())
    key = f"work.span {workflow.loop.turn} {name!a}"
    counts[key] += 1
    return str(workflow.run._host.idempotency_key(f"{key} {counts[key]}")).replace("-", "")


def original_time(workflow: Workflow) -> float:
    """Returns when a replayed turn was new. The cluster's clock may be ahead of the worker's."""
    return min(workflow.loop.now, time.time())
