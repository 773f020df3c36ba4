"""The Python worker of `bench chat`. Its arguments are a node's URL and the size of a reply.

It writes its settings as a JSON string, and then the number of each turn whose reply it generates.
"""

import json
import sys

from protocol import versions

from holdfast_sdk import Holdfast, Run, Worker

app = Holdfast(sys.argv[1])


async def reply(turn: int) -> str:
    print(turn, flush=True)
    return "x" * int(sys.argv[2])


@app.job("chat")
async def chat(run: Run, turns: int) -> None:
    for turn in range(1, turns + 1):
        with run.scope(f"turn {turn}"):
            message = await run.wait_for("message", int)
            await run.step("reply", reply, message)


print(json.dumps(versions("holdfast-sdk")), flush=True)
Worker(app).run()
