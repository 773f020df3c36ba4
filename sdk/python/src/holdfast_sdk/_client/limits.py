"""Manages concurrency limits, rate limits, shares and pauses."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, TypedDict, Unpack

from .._jobs.amounts import MAX_AMOUNT, valid_flag
from .._runtime import io
from .._transport.registry import Listing, Registry
from .._values.codec import Duration, Message, milliseconds, seconds, time_of


class LimitOptions(TypedDict, total=False):
    """The limits of a key. One that is omitted is unchanged, and None removes it."""

    concurrency: int | None
    """How many jobs and steps run at once."""
    rate: tuple[int, Duration] | None
    """How many start in any period of that length."""
    unit_rates: Mapping[str, tuple[int, Duration]] | None
    """How much of each unit the steps use in any period. It replaces the rates of all units."""
    unfinished: int | None
    bytes: int | None
    """The key's share: caps on the number and the size of its unfinished jobs."""
    pausable_by: Sequence[str] | None
    """The kinds whose steps may pause the key with a token that is restricted to kinds."""


@dataclass(frozen=True)
class Pause:
    """Who has paused a limit key or a schedule, and why."""

    by: str
    reason: str
    since: datetime | None
    until: datetime | None
    """Only the pause that a step sets ends by itself."""


@dataclass(frozen=True)
class LimitStatus:
    """The limits of a key or prefix, and its usage. A prefix has no usage of its own."""

    key: str
    each: bool
    concurrency: int | None
    rate: tuple[int, timedelta] | None
    unit_rates: Mapping[str, tuple[int, timedelta]]
    unfinished: int | None
    bytes: int | None
    pausable_by: Sequence[str]
    paused: Pause | None
    running: int
    """The slots that jobs and steps hold."""
    starts: int
    """The starts in the current period of the rate."""
    throttled: int
    """The jobs that are due while the key is at its limit or paused."""
    used_unfinished: int
    used_bytes: int
    """What counts against the share."""


class Limits:
    """The limits of a cluster, from `Holdfast.limits`. Changing them needs the role operator.

    Every job has the key "kind/KIND". With `each`, a key is a prefix, whose limits apply
    separately to each key that starts with it.
    """

    def __init__(self, registry: Callable[[], Registry]) -> None:
        self._registry = registry

    async def set(
        self, key: str, *, each: bool | None = None, **limits: Unpack[LimitOptions]
    ) -> None:
        """Sets the limits that are given. Running jobs are not affected.

        An omitted limit is unchanged, or follows the prefix that has applied to the key so far.
        """
        target, limit = _target(key, each), _limit_fields(limits)
        if "concurrency" not in limits:
            limit["keep_running"] = True
        if "rate" not in limits:
            limit["keep_rate"] = True
        limit = {name: value for name, value in limit.items() if value is not None}
        await self._registry().write("SetLimit", target=target, limit=limit)

    async def get(self, key: str, *, each: bool | None = None) -> LimitStatus | None:
        """Returns None if the key is not in use, and has no limit or pause of its own.

        A key that is in use also reports what it inherits from a prefix.
        """
        target = _target(key, each)
        if not each:
            page = await self._registry().read("ListLimitKeys", prefix=key, page={"size": 1})
            if page["keys"] and page["keys"][0]["key"] == key:
                return _status_of(page["keys"][0])
        async for status in self.list():
            if (status.key, status.each) == (key, target["each"]):
                return status
        return None

    def list(self, prefix: str | None = None) -> AsyncIterator[LimitStatus]:
        """Yields all limits and pauses or, with a prefix, the keys in use that start with it."""
        return self._listing(prefix).stream()

    async def pause(self, key: str, *, each: bool | None = None, reason: str = "") -> None:
        """Stops starting the jobs and steps with a key. Running ones finish."""
        await self._registry().write("PauseLimit", target=_target(key, each), reason=reason)

    async def resume(self, key: str, *, each: bool | None = None) -> None:
        """Lifts the key's own pause, if it has one."""
        await self._registry().write("ResumeLimit", target=_target(key, each))

    async def remove(self, key: str, *, each: bool | None = None) -> None:
        """Removes the key's limits, so that those of a prefix apply. A pause stays."""
        await self._registry().write("RemoveLimit", target=_target(key, each))

    def _listing(self, prefix: str | None) -> Listing[LimitStatus]:
        if prefix is None:
            return Listing(self._registry(), "ListLimits", {}, _statuses_in("limits"))
        return Listing(self._registry(), "ListLimitKeys", {"prefix": prefix}, _statuses_in("keys"))


class SyncLimits:
    """The blocking form of each call of `Holdfast.limits`."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits

    def set(self, key: str, *, each: bool | None = None, **limits: Unpack[LimitOptions]) -> None:
        io.block_on(self._limits.set(key, each=each, **limits))

    def get(self, key: str, *, each: bool | None = None) -> LimitStatus | None:
        return io.block_on(self._limits.get(key, each=each))

    def list(self, prefix: str | None = None) -> Iterator[LimitStatus]:
        return iter(self._limits._listing(prefix))

    def pause(self, key: str, *, each: bool | None = None, reason: str = "") -> None:
        io.block_on(self._limits.pause(key, each=each, reason=reason))

    def resume(self, key: str, *, each: bool | None = None) -> None:
        io.block_on(self._limits.resume(key, each=each))

    def remove(self, key: str, *, each: bool | None = None) -> None:
        io.block_on(self._limits.remove(key, each=each))


def _target(key: str, each: bool | None) -> Message:
    if not isinstance(key, str):
        raise TypeError(f"a limit key is a str, not {key!r}")
    if key.endswith("*") or (key.endswith("/") and each is None):
        advice = f"pass {key.rstrip('*')!r} with each=True to select every key that starts with it"
        raise ValueError(f"{key!r} looks like a prefix: {advice}")
    return {"key": key, "each": valid_flag("each", each)}


def _limit_fields(limits: Mapping[str, Any]) -> Message:
    fields: Message = {}
    for name, value in limits.items():
        if name == "concurrency":
            fields["running"] = None if value is None else _count(name, value, least=0)
        elif name == "rate":
            fields["starts"], fields["per_ms"] = (0, 0) if value is None else _rate(name, value)
        elif name in ("unfinished", "bytes"):
            fields[name] = 0 if value is None else _count(name, value)
        elif name == "unit_rates":
            fields[name] = {"rates": _unit_rates({} if value is None else value)}
        elif name == "pausable_by":
            if isinstance(value, str):
                raise TypeError(f"pausable_by must be a list such as [{value!r}]")
            fields[name] = {"kinds": list(value or ())}
        else:
            known = ", ".join(LimitOptions.__annotations__)
            raise TypeError(f"there is no limit {name!r}: use {known}")
    return fields


def _count(name: str, count: object, least: int = 1) -> int:
    if type(count) is not int or not least <= count <= MAX_AMOUNT:
        raise ValueError(f"{name} must be an int from {least} to 2**53 - 1, not {count!r}")
    return count


def _rate(name: str, rate: object) -> tuple[int, int]:
    if not isinstance(rate, tuple | list) or len(rate) != 2:
        raise TypeError(f"{name} must be a count and a period, such as (600, 60), not {rate!r}")
    if not 0 < seconds(rate[1]) < float("inf"):
        raise ValueError(f"the period of {name} must be positive, not {rate[1]!r}")
    return _count(f"the count of {name}", rate[0]), milliseconds(rate[1])


def _unit_rates(rates: object) -> list[Message]:
    if not isinstance(rates, Mapping):
        example = '{"tokens": (90_000, 60)}'
        raise TypeError(f"unit_rates must be a dict such as {example}, not {rates!r}")
    listed = []
    for unit in sorted(rates):
        amount, per_ms = _rate(f"unit_rates[{unit!r}]", rates[unit])
        listed.append({"unit": unit, "amount": amount, "per_ms": per_ms})
    return listed


def _statuses_in(field: str) -> Callable[[Message], list[LimitStatus]]:
    return lambda page: [_status_of(record) for record in page[field]]


def _status_of(record: Message) -> LimitStatus:
    limit = record.get("limit", {})
    period = timedelta(milliseconds=limit.get("per_ms", 0))
    return LimitStatus(
        key=record["key"],
        each=record["each"],
        concurrency=limit.get("running"),
        rate=(limit["starts"], period) if period else None,
        unit_rates={
            rate["unit"]: (rate["amount"], timedelta(milliseconds=rate["per_ms"]))
            for rate in limit.get("unit_rates", {}).get("rates", ())
        },
        unfinished=limit.get("unfinished") or None,
        bytes=limit.get("bytes") or None,
        pausable_by=limit.get("pausable_by", {}).get("kinds", []),
        paused=pause_of(record),
        running=record["running"],
        starts=record["starts"],
        throttled=record["held_back"],
        used_unfinished=record.get("unfinished", 0),
        used_bytes=record.get("bytes", 0),
    )


def pause_of(record: Message) -> Pause | None:
    if not (pause := record.get("paused")):
        return None
    by = pause.get("by", {}).get("name", "")
    return Pause(by, pause["reason"], time_of(pause["at_ms"]), time_of(pause.get("until_ms", 0)))
