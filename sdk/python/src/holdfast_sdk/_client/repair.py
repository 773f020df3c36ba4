"""Continues and restarts jobs, as the CLI does."""

import asyncio
from collections.abc import Sequence

from .._errors import ClusterError
from .._jobs.amounts import valid_flag
from .._runtime import io
from .._transport.registry import Registry
from .._transport.transport import backoffs
from .._values.codec import Message


def rerun_message(names: Sequence[str]) -> Message:
    if isinstance(names, str):
        raise TypeError(f"rerun must be a list of names, such as [{names!r}]")
    if not names:
        raise ValueError("rerun must not be empty: pass None for a plain continue")
    return {"names": list(names)}


async def continue_job(registry: Registry, job_id: str, how: Message, force: bool) -> Message:
    if how.get("from") == "":
        raise ValueError("from_step must not be empty: pass None to keep all steps")
    valid_flag("include_once", how["include_once"])
    how = {name: value for name, value in how.items() if value is not None}
    if valid_flag("force", force):  # a node of the previous release rejects the field
        how["force"] = True
    deadline, delays = io.now() + registry.timeout, backoffs()
    while True:
        try:
            return await registry.write("ContinueProcess", process_id=job_id, how=how)
        except ClusterError as error:
            # The handler of a finished job, or of a child, may still be stopping.
            if error.code != "Busy" or error._field == "failure_handler" or io.now() >= deadline:
                raise
        await asyncio.sleep(next(delays))
