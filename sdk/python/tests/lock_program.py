"""The programs that the tests of locks and reclaiming start. Its arguments are below."""

import asyncio
import os
import sys
import threading
from collections.abc import Iterator

from holdfast_sdk import Holdfast, LockLostError, SyncRun, Worker
from holdfast_sdk._runtime import liveness

program, url, name = sys.argv[1:]
app = Holdfast(url)


def say(*words: object) -> None:
    print(*words, flush=True)


def hold() -> None:
    """Holds a lock and the second slot of a semaphore, in a thread that must not delay the exit."""

    def block() -> None:
        slot = app.lock(f"{name}/pool", slots=2, ttl=600, reclaim=True)
        with app.lock(name, reclaim=True), slot:
            say("held")
            threading.Event().wait()

    threading.Thread(target=block, daemon=True).start()
    sys.stdin.readline()


async def be_paused() -> None:
    try:
        async with app.lock(name, ttl=1.5) as lock:
            say(lock.fencing_token)
            sys.stdin.readline()  # so that only the check can notice the loss
            lock.check()
            say("still trusted")
    except LockLostError:
        say("lost")


def fork() -> None:
    parent = liveness.own()
    with app.lock(f"{name}/warm-up"):  # it leaves a client session, which the child must not use
        pass
    try:
        with app.lock(name) as lock:
            if child := os.fork():
                os.waitpid(child, 0)
                lock.check()
                with app.lock(f"{name}/parent", max_wait=0):
                    say("parent", len(list(app.sync.list_locks(prefix=name, held=True))))
    except LockLostError as error:
        with app.lock(f"{name}/child"):
            say("child", "forked" in str(error), parent is None or liveness.own() != parent)


async def crowd() -> None:
    """Lets many tasks wait for one lock, and prints how many descriptors that has opened."""

    async def take() -> None:
        async with app.lock(name):
            pass

    await asyncio.gather(*(take() for _ in range(500)))
    say(len(os.listdir("/dev/fd")))


async def release_many() -> None:
    """Like `crowd`, for blocks that hold different locks and all end at once."""
    all_held = asyncio.Barrier(500)

    async def take(number: int) -> None:
        async with app.lock(f"{name}/{number}", ttl=600):
            await all_held.wait()

    await asyncio.gather(*map(take, range(all_held.parties)))
    say(len(os.listdir("/dev/fd")))


def exit_inside_a_generator() -> None:
    def rows() -> Iterator[None]:
        with app.lock(name):
            yield

    globals()["abandoned"] = abandoned = rows()
    next(abandoned)


def work() -> None:
    @app.job(name)
    def job(run: SyncRun, _: None) -> None:
        say("started")
        sys.stdin.readline()

    Worker(app, lease_ttl=600, reclaim=True).run()


if outcome := globals()[program]():
    asyncio.run(outcome)
