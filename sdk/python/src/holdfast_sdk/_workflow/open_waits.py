"""The open timers, signal waits and children. See "Retained waits" in docs/spec/job-api.md."""

import itertools

from .._values.codec import Message
from .calls import Call, Waiter


class OpenWaits:
    def __init__(self) -> None:
        self.all: dict[tuple[Call, Waiter], Message] = {}
        self.token: str | None = None
        """Names the set that the node has retained. It is None unless the node can retain one."""
        self._added: dict[tuple[Call, Waiter], Message] = {}
        self._removed: list[int] = []
        self._ids = itertools.count(1)

    def add(self, call: Call, waiter: Waiter) -> None:
        wait: Message = {"id": next(self._ids), "path": call.path}
        if waiter.remaining > 1:
            waiter.group = waiter.group or wait["id"]
            wait |= {"group": waiter.group, "settle": waiter.settle}
        self.all[call, waiter] = self._added[call, waiter] = wait

    def remove(self, call: Call, waiter: Waiter) -> None:
        wait = self.all.pop((call, waiter), None)
        if wait and not self._added.pop((call, waiter), None):
            self._removed.append(wait["id"])

    @property
    def changed(self) -> bool:
        return bool(self._added or self._removed)

    def take_changes(self) -> Message:
        """Returns the `wait_changes` of a request, which uses up the token."""
        added = self._added if self.token else self.all
        changes = {"token": self.token, "added": list(added.values()), "removed": self._removed}
        self.token = ""
        self._added = {}
        self._removed = []
        return changes
