"""Responds to a request that omits waits. See "Omitting waits" in docs/spec/job-api.md."""

import math

from .waits import Candidate, ready_first
from .world import SIGNAL


def respond(journal, request, takable, now_ms):
    """Returns the JobOutlook, and what is first. A placeholder has None as its outcomes."""
    if request["omitted"]["cursor"] and now_ms % 17 == 0:  # as after too many arrivals
        return {}, Candidate(now_ms, None)
    outlook = {"cursor": f"{len(journal.entries)} {now_ms}", "waits": []}
    listed = [wait for wait in takable if "not_before" not in wait]
    groups = {}
    for wait in listed:
        groups.setdefault(wait.get("group") or wait["path"], []).append(wait)
    for members in groups.values():
        index = request["waits"].index(members[0])
        outlook["waits"].append({"index": index, **_describe(journal, members, now_ms)})
    times = [int(wait["not_before"]) for wait in takable if "not_before" in wait]
    for field, name, ready_ms in _arrivals(journal, request["omitted"], now_ms):
        outlook.setdefault(field, []).append(name)
        times.append(ready_ms)
    first = ready_first(journal, listed, request["until_ms"], now_ms)
    omitted_ms = min(times, default=math.inf)
    return outlook, Candidate(omitted_ms, None) if omitted_ms < first.ready_ms else first


def _describe(journal, members, now_ms):
    starts = [journal.starts[wait["path"]] for wait in members]
    ready_ms = ready_first(journal, members, 0, now_ms).ready_ms
    signals = sum(start.kind == "listen" for start in starts)
    children = sum(start.kind == "spawn" and start.ready_ms > now_ms for start in starts)
    missing = max(0, signals - len(journal.unread)) + children
    if missing and ready_ms > now_ms:
        return {"missing": missing}
    return {"key": f"{ready_ms:016}", "ready_ms": ready_ms}


def _arrivals(journal, omitted, now_ms):
    if not omitted["cursor"]:
        return
    sequence, since_ms = map(int, omitted["cursor"].split())
    for entry in journal.entries:
        if entry.kind == "signal" and omitted["signals"] and entry.sequence > sequence:
            yield "signals", SIGNAL, entry.ready_ms
        if entry.kind == "spawn" and omitted["children"] and since_ms <= entry.ready_ms <= now_ms:
            field = "failed_children" if entry.ending.failed else "children"
            yield field, entry.fields["child_id"], entry.ready_ms
