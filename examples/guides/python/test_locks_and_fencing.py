import asyncio

from holdfast_sdk import Holdfast, PermanentError, Run

app = Holdfast()
writing: set[str] = set()


async def write(job_id: str, token: int) -> int:
    if writing:
        raise PermanentError("overlap")
    writing.add(job_id)
    await asyncio.sleep(0.1)  # the other job would start meanwhile
    writing.remove(job_id)
    return token


@app.job("rebuild", version=1)
async def rebuild(run: Run, index: str) -> int:
    return await run.step("write", write, run.job_id, run.fencing_token)


async def test_serial_key_and_fence() -> None:
    index = "products"
    jobs = []
    for _ in range(2):
        job = await app.submit(rebuild, index, serial_key=f"index/{index}")
        jobs.append(job)
    for job in jobs:
        assert await app.result(job) > 0
