"""The Python worker of the command growth. ../growth_system.go describes its protocol."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from holdfast_sdk import Holdfast, Operation, Run, Worker


@dataclass(frozen=True)
class Load:
    calls: str
    items: int
    limit: int
    batch: int


def report(event: str) -> None:
    print(json.dumps(event), flush=True)


@contextmanager
def report_outcome(operation: Operation) -> Iterator[None]:
    try:
        yield
    finally:
        if operation.type == "run":
            report(operation.outcome)


async def identity(item: int) -> int:
    return item


async def call(run: Run, load: Load, item: int) -> int:
    match load.calls:
        case "map of children":
            return await run.spawn("child", "child", item)
        case "map of signals":
            return await run.wait_for(f"item {item}", int)
        case "map of timers":
            hours = 1 + item % load.limit // load.batch  # one batch is due in each hour
            await run.sleep("sleep", hours * 3600)
            return item
        case "loop of signals":
            return await run.wait_for("next", int)
        case "loop of steps" if item % load.batch == 0:
            await run.wait_for("next", int)
    return await run.step("step", identity, item)


async def workflow(run: Run, load: Load) -> int:
    report("started")
    items = range(load.items)
    if load.calls.startswith("map"):
        results = await run.map(
            "items", items, lambda item: call(run, load, item), limit=load.limit
        )
        return sum(results)
    total = 0
    for item in items:
        with run.scope(str(item)):
            total += await call(run, load, item)
    return total


if __name__ == "__main__":
    app = Holdfast(sys.argv[1], middleware=[report_outcome])
    app.workflow("job", keep_in_memory=sys.argv[2] == "true")(workflow)
    report("ready")
    Worker(app).run()
