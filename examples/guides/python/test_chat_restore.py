"""The recipe for the turns of a chat after a restore, with a real backup."""

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pydantic_ai
import pytest
from pydantic_ai.models.test import TestModel as FakeModel
from waiting import suspended

from holdfast_sdk import Holdfast, Run
from holdfast_sdk.chat import Reply, Turn
from holdfast_sdk.pydantic_ai import HoldfastChat, HoldfastDurability
from holdfast_sdk.testing import Cluster, find_binary

app = Holdfast()
chats = [["answered"], ["overtaken", "later"], ["waiting"]]
replies: dict[str, Reply] = {}


def save(job: str, reply: Reply) -> None:
    replies[job] = reply


def replies_from(job: str) -> list[Reply] | None:
    for jobs in chats:
        if job in jobs:
            return [replies[each] for each in jobs[jobs.index(job) :] if each in replies]
    return None


# region cancel
def cancel_answered_turns(backup_ms: int) -> None:
    for job in app.sync.jobs(kind="chat-turn"):
        # From your database: the saved replies of this turn and of its chat's later turns,
        # or None if no turn has this job anymore, as after Regenerate.
        saved = replies_from(job.id)
        if saved is None or any(reply["revision"] >= backup_ms for reply in saved):
            subprocess.run(["holdfast", "job", "cancel", job.id, "--force"], check=True)


# endregion


def look_up() -> str:
    return "Found."


def refund() -> str:
    return "Refunded."


agent = pydantic_ai.Agent(
    FakeModel(),
    name="assistant",
    tools=[look_up, pydantic_ai.Tool(refund, requires_approval=True)],
    capabilities=[HoldfastDurability(approval_timeout=3600)],
)


@app.workflow("chat-turn")
async def turn(run: Run, text: str) -> None:
    await agent.run(text, capabilities=[HoldfastChat(Turn(partial(save, run.job_id)))])


@pytest.fixture
def worker() -> None:
    """The test starts a worker for each of its clusters."""


@pytest.fixture(autouse=True)
def shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "holdfast").symlink_to(find_binary().resolve())
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)


def holdfast(*args: str) -> bytes:
    return subprocess.check_output(["holdfast", *args])


@contextmanager
def restored(lost: Cluster, backup: str) -> Iterator[None]:
    """Runs a held node at the addresses of the lost one."""
    addr, http_addr = lost.addrs[0], lost.urls[0].removeprefix("http://")
    flags = ["--data-dir=data", f"--peers=n1={addr}"]
    holdfast("recover", *flags, "--from-backup", backup, "--yes")
    flags += ["--id=n1", f"--addr={addr}", f"--http-addr={http_addr}"]
    with subprocess.Popen(["holdfast", "serve", *flags]) as node:
        try:
            holdfast("job", "list", "--timeout=1m")  # waits for the election
            yield
        finally:
            node.kill()


async def begin(job: str) -> None:
    await suspended(app, await app.submit(turn, "Refund my order", id=job))


async def approve(job: str) -> None:
    await app.answer(job, True)
    await app.result(job)


async def test_only_an_unanswered_turn_resumes(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster() as lost, lost.worker(app):
        monkeypatch.setenv("HOLDFAST_ADDRS", lost.addrs[0])
        for job in ("waiting", "answered", "overtaken", "regenerated"):
            await begin(job)
        holdfast("backup", "save", "state.hfs")
        await approve("answered")
        await app.cancel("overtaken")
        await begin("later")
    answer = replies["answered"]

    with restored(lost, "state.hfs"), lost.worker(app):
        backup = json.loads(holdfast("backup", "inspect", "state.hfs", "--output", "json"))
        await asyncio.to_thread(cancel_answered_turns, backup["clock_ms"])
        holdfast("limit", "resume", "holdfast:hold")
        assert [job.id async for job in app.jobs()] == ["waiting"]
        await approve("waiting")
    assert replies["answered"] == answer
