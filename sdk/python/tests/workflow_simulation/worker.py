"""Runs the real engine for one attempt, against the simulated node, and lets faults strike it."""

import asyncio
import math

from holdfast_sdk._jobs.details import Recording
from holdfast_sdk._jobs.kinds import Handler, Kind
from holdfast_sdk._jobs.options import definition_of
from holdfast_sdk._leasing.leases import Lease
from holdfast_sdk._workflow.attempt import Attempt
from holdfast_sdk._workflow.host import Halted, Host

from .database import Row

_DEFINITION = definition_of("simulated")


class _Lease(Lease):
    expired = False

    def trusted(self):
        """As with a real clock, the worker notices the expiry only when it looks."""
        if self.expired:
            self.lose()
        return not self.lost


class _World:
    def __init__(self, run, trial, observed):
        self._run = run
        self._trial = trial
        self._observed = observed

    @property
    def _host(self):
        return self._run._host

    def observe(self, event):
        if self._observed and not self._host.is_over:
            self._host.watch.observe(event)

    def note_winner(self, race, path):
        if self._observed and not self._host.is_over:
            self._host.watch.winners[race] = path

    async def act(self, kind, path, argument):
        with self._host.watch.function(kind, path, argument) as function:
            try:
                await self._trial.behave(kind, path, argument)
            except asyncio.CancelledError:
                function.canceled_at = self._host.loop.time()
                if self._host.crashed or not await self._trial.resist():
                    raise
            return next(self._trial.node.values)

    def sql_step(self, run, name, path, argument, **options):
        args = "sql", path, argument
        return run._sql_step(name, self._trial.database, self.act, args, options | {"returns": int})


class SimulatedHost(Host):
    recording = Recording(tracebacks=False, arguments=False)

    def __init__(self, trial, job):
        handler = Handler(_DEFINITION, self._workflow, 1, keep_in_memory=bool(trial.caches))
        super().__init__(_Lease(job, math.inf, 0), Kind(handler))
        self._cache = trial.caches and trial.caches.assign(job)
        if not self._cache:
            self.inherit(job)
        self.watch = trial.oracle.watch_attempt()
        self.crashed = False
        self._trial = trial
        self._node = trial.node
        self._token = job["lease"]["fencing_token"]
        self._draining = False
        self._runs = 0

    async def _workflow(self, run, _):
        self._runs += 1  # the later ones are rehearsals
        return await self._trial.workflow(run, _World(run, self._trial, self._runs == 1))

    @property
    def is_over(self):
        return self.verdict is not None or self.lease.lost

    async def _read_journal(self):
        """Returns the workflow that the attempt resumes, if any."""
        job, counts = self.lease.job, self._trial.oracle.counts
        if kept := self._cache.take_workflow(job):
            counts["resumes"] += 1
            counts["resumes after another worker"] += kept._host._token < self._token - 1
            counts["resumes after a repair"] += self._node.life > 1
            self.watch.resume(kept._host.watch)
            self._runs = 1
            kept.move_to(self)
        await self._cache.read(job, self.inherit, only_new=kept is not None)
        return kept

    async def run(self):
        kept = self._cache and await self._read_journal()
        self._attempt = Attempt(self, None, self._cache, kept)
        outcome = await self._attempt.run()
        fault = kept and kept.replay.workflow.fault
        self._trial.oracle.expect(not fault, "a resumed workflow has diverged", fault)
        if (
            not self.lease.released
            and self.lease.trusted()
            and await self._reaches_node(writes=True)
        ):
            self.watch.finishes(outcome)
            self._node.finish(outcome)

    # Faults.

    async def reach(self, point):
        """Lets the trial's fault for this point strike, if it has one."""
        if self.crashed or self.lease.expired:
            return
        match self._trial.fault_at(point):
            case "crash":
                self.crashed = True
                self.lease.lose()
                self.loop.call_later(self._outage(), self._node.release, self._token)
            case "pause":
                await asyncio.sleep(self._outage())
                self.lease.expired = True
                self._node.release(self._token)
                await asyncio.sleep(self._outage())
            case "delay":
                await asyncio.sleep(self._outage())
            case "shutdown":
                self._draining = True
                self.stop()
            case "drain":
                self._draining = True
            case "cancel":
                self._trial.cancel()

    def _outage(self):
        return self._trial.rng.choice([0.0037, 0.37, 3.7])

    def heartbeat(self):
        if self._node.token == self._token:
            self.lease.cancel_reason = self._node.cancel_reason
            self.watch.knows_of_cancellation = bool(self._node.cancel_reason)
            self.lease.on_change()

    # The way to the cluster.

    async def _reaches_node(self, writes):
        await asyncio.sleep(self._trial.rng.uniform(0.001, 0.01))
        if writes:
            await self.reach("before write")
        return not self.crashed and self._node.token == self._token

    async def advance(self, request, large, repeatable):
        has_permits = any("permit" in wait for wait in request.get("waits", ()))
        writes = request["records"] or "turns" in request or request.get("suspend") or has_permits
        if not await self._reaches_node(writes):
            return {"state": "lost"}
        if changes := request.get("wait_changes"):
            self._trial.oracle.counts["requests with a wait token"] += bool(changes["token"])
            calls = [call for call in self._attempt.workflow.open.values() if not call.body]
            changes["awaited"] = sorted(call.path for call in calls for _ in call.waiters)
        permits = self._node.permits
        status = self._node.advance(request)
        if status["state"] == "suspended":
            self.watch.suspends(permits)
        if writes:
            await self.reach("after write")
        if self.crashed:
            raise Halted
        self.watch.knows_of_cancellation |= "cancel_reason" in status
        return status

    async def needs_await(self, child_id):
        return True

    def is_draining(self):
        return self._draining

    def row(self, path, backend, timeout):
        return Row(backend, self, path)

    async def check_timeout(self):
        """The job has no total timeout."""

    async def download(self, stored, what):
        raise NotImplementedError

    def write_text(self, writer, stream, source, text, wait):
        raise NotImplementedError
