"""A simulated database, whose commits can be slow, lost or unconfirmed. Spec 14.4."""

import asyncio
from collections import defaultdict


class Database:
    bridge = True
    """As the backend of a step, it takes async functions."""

    def __init__(self, rng):
        self.rng = rng
        self.rows = {}
        """The results by the epochs and paths of their steps."""
        self.locks = defaultdict(asyncio.Lock)


class Row:
    """Mirrors `StepRow`."""

    def __init__(self, database, host, path):
        self._database = database
        self._host = host
        self._path = path
        self._key = host.lease.job["epoch"], path
        self._lock = database.locks[self._key]

    def wrap(self, function, shape, encode, supervise):
        async def run(*args):
            supervisor, commit = supervise(), None
            self._host.watch.step_starts(self._path)
            await self._lock.acquire()
            try:
                if stored := self._read():
                    return stored
                supervisor.check_awaited()
                fields = encode(await function(*args))
                await supervisor.ask_to_commit()
                commit = asyncio.create_task(self._commit(fields["result"]))
            finally:
                if commit is None:
                    self._lock.release()
            # A commit that has been sent takes its course, whatever happens to the worker.
            if not await asyncio.shield(commit):
                raise ConnectionError("the commit is not confirmed")
            return fields

        return run

    async def _commit(self, value):
        """Returns whether the worker gets a confirmation."""
        database, host = self._database, self._host
        await host.reach("before commit")
        lost = host.crashed or database.rng.random() < 0.1
        await host.reach("during commit")
        await asyncio.sleep(database.rng.choice([0.001, 0.001, 0.15, 2]))
        if not lost:
            database.rows[self._key] = value
        self._lock.release()
        await host.reach("after commit")
        return not lost and database.rng.random() > 0.1

    async def look(self, supervisor):
        async with self._lock:
            await asyncio.sleep(0.001)
            supervisor.check_attempt()
            return self._read()

    def _read(self):
        rows = self._database.rows
        return {"result": rows[self._key]} if self._key in rows else None
