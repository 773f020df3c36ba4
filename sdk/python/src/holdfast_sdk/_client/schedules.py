"""Lists, pauses and triggers cron schedules."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from .._jobs.job import Job, job_of
from .._runtime import io
from .._transport.registry import Listing, Registry
from .._values.codec import Message, time_of
from .limits import Pause, pause_of
from .listing import job_message


@dataclass(frozen=True)
class ScheduleStatus:
    """The current state of a schedule."""

    name: str
    kind: str
    cron: Sequence[str]
    """Its expressions: one for each time that it was declared under this name."""
    next_run_at: datetime | None
    last_job_id: str | None
    paused: Pause | None
    active: bool
    """False if the workers of its kind have stopped declaring it."""
    problem: str | None
    """Why the latest run created no job."""
    warnings: Sequence[str]


class Schedules:
    """The schedules of a cluster, from `Holdfast.schedules`.

    `kind` is needed only if several kinds have a schedule of the same name.
    """

    def __init__(self, registry: Callable[[], Registry]) -> None:
        self._registry = registry

    def list(self) -> AsyncIterator[ScheduleStatus]:
        """Yields all schedules, by name."""
        return self._listing().stream()

    async def pause(self, name: str, *, kind: str = "", reason: str = "") -> None:
        """Stops creating jobs, which are not backfilled. It needs the role operator."""
        key = {"name": name, "kind": kind}
        await self._registry().write("PauseSchedule", key=key, reason=reason)

    async def resume(self, name: str, *, kind: str = "") -> None:
        """Lifts the pause, if there is one. It needs the role operator."""
        await self._registry().write("ResumeSchedule", key={"name": name, "kind": kind})

    async def run(self, name: str, *, kind: str = "") -> Job[Any]:
        """Creates an extra job now, even if the schedule is paused."""
        record = await self._registry().write("RunSchedule", key={"name": name, "kind": kind})
        return job_of(job_message(record), Any)

    def _listing(self) -> Listing[ScheduleStatus]:
        return Listing(self._registry(), "ListSchedules", {}, _statuses_of)


class SyncSchedules:
    """The blocking form of each call of `Holdfast.schedules`."""

    def __init__(self, schedules: Schedules) -> None:
        self._schedules = schedules

    def list(self) -> Iterator[ScheduleStatus]:
        return iter(self._schedules._listing())

    def pause(self, name: str, *, kind: str = "", reason: str = "") -> None:
        io.block_on(self._schedules.pause(name, kind=kind, reason=reason))

    def resume(self, name: str, *, kind: str = "") -> None:
        io.block_on(self._schedules.resume(name, kind=kind))

    def run(self, name: str, *, kind: str = "") -> Job[Any]:
        return io.block_on(self._schedules.run(name, kind=kind))


def _statuses_of(page: Message) -> list[ScheduleStatus]:
    return [
        ScheduleStatus(
            name=record["name"],
            kind=record["kind"],
            cron=[job["times"] for job in record["spec"]["jobs"]],
            next_run_at=time_of(record["next_ms"]),
            last_job_id=record.get("last", {}).get("process_id"),
            paused=pause_of(record),
            active=not record["resting"],
            problem=record["problem"] or None,
            warnings=record.get("warnings", []),
        )
        for record in page["schedules"]
    ]
