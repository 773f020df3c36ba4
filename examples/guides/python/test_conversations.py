import itertools
import subprocess

from waiting import suspended

from holdfast_sdk import Holdfast, Run
from holdfast_sdk.testing import find_binary

app = Holdfast()


async def react(history: list[str], message: str) -> str:
    return f"re: {message}"


# region device
@app.workflow("device", keep_in_memory=True)
async def device(run: Run, history: list[str]) -> list[str]:
    for turn in itertools.count():
        with run.scope(f"turn {turn}"):
            message = await run.wait_for("message", str)
            if message == "retired":
                break
            action = await run.step("react", react, history, message)
            history = [*history, message, action][-20:]
            if await run.should_continue_as_new("long"):
                run.continue_as_new(history)
    return history
    # endregion


async def test_messages_reach_one_job_once() -> None:
    serial = "a1"
    jobs = []
    for message_id, text in [("message-1", "hot"), ("message-1", "hot"), ("message-2", "retired")]:
        # region send
        job = await app.signal_or_submit(
            device, f"device/{serial}", [], "message", text, id=message_id
        )
        # endregion
        jobs.append(job)
        if text != "retired":
            await suspended(app, job)
    assert len({job.id for job in jobs}) == 1
    assert await app.result(jobs[0]) == ["hot", "re: hot"]


def test_history_survives_continue_as_new() -> None:
    long = "x" * 600_000  # two such turns make the journal long
    for text in [long, long, "retired"]:
        job = app.sync.signal_or_submit(device, "device/bob", [], "message", text)
    assert len(app.sync.result(job)) == 4
    record = subprocess.check_output([find_binary(), "job", "get", job.id, "--output", "json"])
    assert b'"as_new"' in record
