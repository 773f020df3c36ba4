"""Cuts a worker off from its node at one of its writes, as a crash would."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable

from .._errors import ClusterError
from .._transport.credentials import Credentials
from .._transport.transport import Transport
from .._values.codec import Message, dumps, loads
from .kill_points import outcomes_in, writes_in

CALL_SECONDS = 30
# A kill waits for the polls in flight, which could otherwise lease a job for the dead worker.
_POLL_MS = 25
_WRITES = ("AdvanceJobs", "FinishJobs")


class KillInjector(Transport):
    """The transport of one worker. It lists the kill points that it passes, and dies at one."""

    def __init__(self, urls: list[str], target: str | None, stop: Callable[[], None]) -> None:
        """`stop` is called when the next worker can take over."""
        super().__init__(urls, Credentials(), cluster="")
        self._node = Transport(urls, Credentials(), cluster="")
        self._target, self._stop = target, stop
        self.points: dict[str, None] = {}
        self.death: asyncio.Task[None] | None = None
        """Is done when the node has taken the jobs from the dead worker."""
        self._in_flight: set[asyncio.Task[Message]] = set()
        self._leases: dict[str, Message] = {}
        self._names: dict[str, str] = {}
        self._namesakes = Counter[str]()
        self._lives: dict[str, list[int]] = {}
        self._generations: dict[str, str] = {}
        """The name of the generation that each lease token is for."""

    async def send(self, method: str, body: bytes, timeout: float, wait: float = 0) -> Message:
        if method == "ScheduleJobs":  # its jobs would depend on the time of day
            return {"warnings": []}
        request = loads(body)
        response: Message = {}
        if not self.death:
            self._pass("before", self._writes(method, request))
        if not self.death:
            # The worker abandons its poll when it stops, but the leases must still be noted.
            forwarding = asyncio.create_task(self._forward(method, request, body))
            self._in_flight.add(forwarding)
            forwarding.add_done_callback(self._land)
            self._pass("after", self._writes(method, request))
            response = await asyncio.shield(forwarding)
        if not self.death:
            return response
        await asyncio.shield(self.death)
        return await self._respond_to_dead(method, request, body)

    def _land(self, forwarding: asyncio.Task[Message]) -> None:
        self._in_flight.discard(forwarding)
        if not forwarding.cancelled():
            forwarding.exception()  # or asyncio would report the error of an abandoned poll

    def _writes(self, method: str, request: Message) -> list[str]:
        attempts = request["attempts"] if method in _WRITES else []
        return [self._of(each, what) for each in attempts for what in writes_in(method, each)]

    def _of(self, attempt: Message, what: str) -> str:
        return f"{what} of {self._generations[attempt['lease']['token']]}"

    def _pass(self, when: str, writes: list[str]) -> None:
        for write in writes:
            point = f"{when} {write} was stored"
            self.points[point] = None
            if point == self._target and not self.death:
                self.death = asyncio.create_task(self._die())

    async def _forward(self, method: str, request: Message, body: bytes) -> Message:
        if method == "PollJobs":
            body = dumps(request | {"wait_ms": min(request["wait_ms"], _POLL_MS)})
        response = await self._node.send(method, body, CALL_SECONDS)
        if method == "PollJobs":
            for attempt in response["attempts"]:
                lease = attempt["lease"]
                self._leases[lease["job_id"]] = lease
                self._generations[lease["token"]] = await self._name_generation(lease["job_id"])
        elif method == "AdvanceJobs":
            for attempt, status in zip(request["attempts"], response["statuses"], strict=True):
                self._pass("after", [self._of(attempt, what) for what in outcomes_in(status)])
        return response

    async def _name_generation(self, job_id: str) -> str:
        """Each generation has its own kill points, because it may run other code in a step."""
        name = await self._name(job_id)
        life = (await self._call("GetProcess", process_id=job_id))["life"]
        lives = self._lives.setdefault(job_id, [])
        if life not in lives:
            lives.append(life)
        number = lives.index(life) + 1
        return name if number == 1 else f"generation {number} of {name}"

    async def _name(self, job_id: str) -> str:
        """IDs may differ between runs, so a job goes by its kind, or by its parent and name."""
        if job_id in self._names:
            return self._names[job_id]
        job = await self._call("GetProcess", process_id=job_id)
        name: str = job["identity"]["kind"]
        if "parent" in job:
            parent = await self._name(job["provenance"]["caused_by"]["process_id"])
            name = f"{parent}>{job['parent']['name']}"
        if job_id not in self._names:  # another poll may have named it meanwhile
            self._namesakes[name] += 1
            number = self._namesakes[name]
            self._names[job_id] = name if number == 1 else f"{name}#{number}"
        return self._names[job_id]

    async def _die(self) -> None:
        """Brings about at once what would take the node 30 seconds."""
        try:
            await asyncio.gather(*self._in_flight, return_exceptions=True)
            worker = {"id": "killed", "kinds": ["killed"]}
            leases = list(self._leases.values())
            await self._call("HeartbeatJobs", worker=worker, leases=leases, lease_ms=1)
            for job_id in self._leases:
                await self._wake_if_unconfirmed(job_id)
        finally:
            self._stop()

    async def _wake_if_unconfirmed(self, job_id: str) -> None:
        job = await self._call("GetProcess", process_id=job_id)
        if job.get("runs", {}).get("parked", {}).get("provisional"):
            with contextlib.suppress(ClusterError):  # the test may have just canceled it
                await self._call("UpdateProcess", process_id=job_id, not_before={})

    async def _respond_to_dead(self, method: str, request: Message, body: bytes) -> Message:
        """Lets the worker shut down without storing anything."""
        if method == "PollJobs":
            return {"attempts": []}
        if method in (*_WRITES, "HeartbeatJobs"):
            parts = request["attempts" if method in _WRITES else "leases"]
            return {"statuses": [{"state": "lost"} for _ in parts]}
        return await self._node.send(method, body, CALL_SECONDS)  # its leases are over

    async def _call(self, method: str, **request: object) -> Message:
        return await self._node.call(method, request, CALL_SECONDS)
