import asyncio
import sqlite3

import pytest

from holdfast_sdk import FailedJob, Holdfast, JobFailedError, PermanentError, Run, StepError

app = Holdfast()
unreadable = {"b.pdf", "cat.avi"}
published: list[str] = []


async def read(file: str) -> str:
    if file in unreadable:
        raise PermanentError("unreadable", file)
    return f"text of {file}"


async def publish(text: str) -> None:
    published.append(text)


# region second-map
@app.workflow("import")
async def import_files(run: Run, files: list[str]) -> None:
    async def try_read(file: str) -> str | None:
        try:
            return await run.step("read", read, file)
        except StepError:
            return None

    async def publish_if_read(text: str | None) -> None:
        if text is not None:  # skip the item here, so that the others keep their indexes
            await run.step("publish", publish, text)

    texts = await run.map("files", files, try_read, limit=8)
    await run.map("texts", texts, publish_if_read, limit=8)
    if None in texts:
        raise PermanentError("incomplete")
    # endregion


async def test_a_repair_publishes_each_text_once() -> None:
    files = ["a.pdf", "b.pdf", "c.pdf"]
    job = await app.submit(import_files, files)
    with pytest.raises(JobFailedError):
        await app.result(job)
    unreadable.remove("b.pdf")
    await app.continue_job(job, rerun=["files/*/read"], force=True)
    await app.result(job)
    assert sorted(published) == [f"text of {file}" for file in files]


db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)


async def execute(query: str, *values: object) -> None:
    db.execute(query, values)


async def convert(video: int) -> None:
    await read("cat.avi")


@app.failure_handler("transcode-failed", version=1)
async def mark_failed(run: Run, failed: FailedJob[int]) -> None:
    query = """UPDATE videos SET status = 'failed', error = ?
               WHERE job_id = ? AND status = 'processing'"""
    await run.step("mark failed", execute, query, failed.error_message, failed.id)


@app.workflow("transcode", timeout=3600, on_failure=mark_failed)
async def transcode(run: Run, video: int) -> None:
    await run.step("convert", convert, video)
    query = """UPDATE videos SET status = 'ready', error = NULL
               WHERE job_id = ? AND status IN ('processing', 'failed')"""
    await run.step("mark ready", execute, query, run.job_id)


async def test_a_repair_updates_a_row_that_was_marked_as_failed() -> None:
    db.execute("CREATE TABLE videos (job_id, status, error)")
    db.execute("INSERT INTO videos VALUES ('repaired-video', 'processing', NULL)")
    job = await app.submit(transcode, 1, id="repaired-video")
    while not (failure_job := (await app.get(job)).failure_job):  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    await app.result(failure_job)
    assert db.execute("SELECT status FROM videos").fetchall() == [("failed",)]

    unreadable.remove("cat.avi")
    await app.continue_job(job)
    await app.result(job)
    assert db.execute("SELECT status, error FROM videos").fetchall() == [("ready", None)]
    db.close()
