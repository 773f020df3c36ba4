import logging
import subprocess
from collections.abc import Iterator

import pytest

from holdfast_sdk import Holdfast, LogHandler, Run
from holdfast_sdk.testing import find_binary

app = Holdfast()

# region details
log = logging.getLogger("shop")
log.setLevel(logging.INFO)
log.addHandler(LogHandler())  # or add it to the root logger


async def look_up(order: str) -> str:
    log.info("looking up order %s", order)
    return "shipped"


@app.job("status", version=1)
async def status(run: Run, order: str) -> str:
    return await run.step("look up", look_up, order, title="Find the order", record_arguments=True)
    # endregion


@pytest.fixture(autouse=True)
def _remove_handler() -> Iterator[None]:
    yield
    log.handlers.clear()


def holdfast(*args: str) -> str:
    return subprocess.check_output([find_binary(), *args], text=True)


def test_details_are_stored() -> None:
    job = app.sync.submit(status, "A-17")
    assert app.sync.result(job) == "shipped"
    assert "looking up order A-17" in holdfast("job", "logs", job.id, "--stream", "log")
    history = holdfast("job", "history", job.id, "--output", "json")
    assert "Find the order" in history
    assert "'A-17'" in history
