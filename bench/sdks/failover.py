"""The Python client of the command failover. It submits a job for each ID that it reads."""

import asyncio
import json
import platform
import sys

from holdfast_sdk import Holdfast


async def main() -> None:
    app = Holdfast(sys.argv[1])
    print(json.dumps(f"Python {platform.python_version()}"), flush=True)
    for line in sys.stdin:
        job = await app.submit("bench", None, id=line.strip())
        print(json.dumps(job.id), flush=True)


asyncio.run(main())
