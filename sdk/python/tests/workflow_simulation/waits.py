"""Chooses what the simulated node offers. Mirrors `ReadyFirst` in internal/core/jobs. Spec 17.4."""

import itertools
import math
from collections import defaultdict
from typing import NamedTuple

from .journal import Entry


class Candidate(NamedTuple):
    """A wait or group. Its time may be in the future, and the unnamed timer has no outcomes."""

    ready_ms: float
    outcomes: list
    is_child: bool = False


def ready_first(journal, waits, until_ms, now_ms):
    groups = defaultdict(list)
    for wait in waits:
        groups[wait.get("group") or wait["path"]].append(wait)
    candidates = [_check_group(journal, members, now_ms) for members in groups.values()]
    candidates.append(Candidate(until_ms or math.inf, []))
    candidates.sort(key=lambda each: each.ready_ms)
    children = itertools.takewhile(lambda c: c.is_child and c.ready_ms <= now_ms, candidates)
    outcomes = [outcome for child in children for outcome in child.outcomes]
    return candidates[0]._replace(outcomes=outcomes or candidates[0].outcomes)


def _check_group(journal, members, now_ms):
    """A single wait is a group of one."""
    unread = iter(journal.unread.values())
    others, signals, times = [], [], []
    for wait in members:
        start = journal.starts[wait["path"]]
        if start.kind == "question":
            start = journal.outcomes[start.fields["send_path"]]
        if start.kind != "listen":
            others.append(start)
            times.append(start.ready_ms)
        elif signal := next(unread, None):
            signals.append(Entry("received", start.path, signal.fields))
            times.append(signal.ready_ms)
        else:
            times.append(math.inf)
    ready = [start.ending for start in others if start.ready_ms <= now_ms]
    failures = [start.ready_ms for start in others if start.ending.failed]
    is_child = "group" not in members[0] and start.kind == "spawn"
    if failures and not members[0].get("settle"):
        return Candidate(min(failures), ready, is_child)
    return Candidate(max(times), ready + signals, is_child)


def offer_of(outcome):
    """Returns the JobOffer."""
    offer = {"path": outcome.path, "offer_id": outcome.path}
    if outcome.kind in ("received", "answered"):
        return offer | {"value": outcome.fields["value"]}
    return offer | {"value": None, "valueless": True}
