import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from holdfast_sdk import Holdfast, Lock, LockLostError, PermanentError, Run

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


async def test_lock() -> None:
    tokens: list[int] = []

    async def back_up(token: int) -> None:
        tokens.append(await write("nightly", token))

    async def back_up_alone() -> None:
        # region lock
        async with app.lock("locks/nightly") as lock:
            await back_up(lock.fencing_token)
        # endregion

    await asyncio.gather(back_up_alone(), back_up_alone(), back_up_alone())
    assert tokens[0] < tokens[1] < tokens[2]


async def campaign(my_address: str, lead: Callable[[Lock], Awaitable[None]]) -> None:
    # region election
    while True:
        with contextlib.suppress(LockLostError):
            async with app.lock("locks/leader", ttl=15, owner=my_address) as lock:
                await lead(lock)  # is canceled if the lock is lost
    # endregion


async def follow_leader(set_leader: Callable[[str | None], None]) -> None:
    # region observer
    async for changed in app.observe_locks(name="locks/leader"):
        for lock in changed:
            set_leader(lock.holder)  # an address, or None while there is no leader
    # endregion


async def test_leader_election() -> None:
    observed = asyncio.Queue[str | None]()
    deposed = asyncio.Event()

    async def lead(lock: Lock) -> None:
        await deposed.wait()
        deposed.clear()
        raise LockLostError(lock.name, "the test has deposed it")

    async def next_leader() -> str:
        return await observed.get() or await next_leader()

    observer = asyncio.create_task(follow_leader(observed.put_nowait))
    first = asyncio.create_task(campaign("10.0.0.1:8080", lead))
    assert await next_leader() == "10.0.0.1:8080"

    # A leader that has lost the lock campaigns again.
    deposed.set()
    assert await next_leader() == "10.0.0.1:8080"

    second = asyncio.create_task(campaign("10.0.0.2:8080", lead))
    first.cancel()
    assert await next_leader() == "10.0.0.2:8080"
    second.cancel()
    assert await observed.get() is None
    observer.cancel()
    await asyncio.wait([first, second, observer])
