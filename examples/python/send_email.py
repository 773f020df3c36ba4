"""A first program: it runs a worker, submits a job and prints the result.

Start `holdfast dev`, and run `python send_email.py`.
"""

import asyncio
import os

from holdfast_sdk import Holdfast, Run, Worker


def send(key: str, to: str) -> str:
    """Stands in for a mail provider that ignores a repeated request with the same key."""
    return f"r-{to}"


app = Holdfast()  # uses HOLDFAST_HTTP, or the addresses of `dev`


@app.job("greet", version=1, checkable=True)
async def greet(run: Run, to: str) -> str:
    # A step's result is checkpointed: a retry of the job does not run it again.
    return await run.step("send", lambda: send(run.idempotency_key, to), returns=str)


async def main() -> None:
    worker = asyncio.create_task(Worker(app).serve())
    job = await app.submit(greet, "ann@example.com", id="greet-1")
    print(await app.result(job))
    worker.cancel()


if os.environ.get("HOLDFAST_CHECK"):  # `holdfast job check` needs only the worker
    Worker(app).run()
else:
    asyncio.run(main())
