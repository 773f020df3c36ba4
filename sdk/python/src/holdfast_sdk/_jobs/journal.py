"""The worker's table of a job's recorded calls, and the identities of spec section 9."""

import hashlib
import re
import uuid
from collections.abc import Iterable

from .._values.codec import Message

_MAX_PATH_BYTES = 960
END = "work.end"
NAME = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+")


def child_path(scope: str, name: str) -> str:
    """Raises ValueError if the name is invalid."""
    if not isinstance(name, str) or not NAME.fullmatch(name):
        raise ValueError(f"the name {name!r} is not a non-empty string without control characters")
    if not scope and name.startswith("work."):
        raise ValueError(f"the name {name!r} begins with 'work.', which is reserved")
    path = _join(scope, _escape(name))
    if len(path.encode()) > _MAX_PATH_BYTES:
        raise ValueError(f"the path {path[:80]!r}… is longer than {_MAX_PATH_BYTES} bytes")
    return path


def group_path(scope: str, kind: str, members: Iterable[str]) -> str:
    listed = "".join(f"{member}\n" for member in sorted(set(members)))
    return _join(scope, f"work.{kind} {hashlib.sha256(listed.encode()).hexdigest()[:32]}")


def await_path(path: str, number: int) -> str:
    """Returns the path of a wait whose predecessors were interrupted."""
    return path if number == 1 else f"{path}/work.await {number}"


def end_path(step: str) -> str:
    """Returns the path that stands for the end of a step's function, or of the handler."""
    return _join(step, END)


def add_parents(parents: set[str], path: str) -> None:
    """Adds the steps and scopes around a path."""
    parent = path.rpartition("/")[0]
    while parent and parent not in parents:
        parents.add(parent)
        parent = parent.rpartition("/")[0]


def _escape(name: str) -> str:
    return name.replace("%", "%25").replace("/", "%2F")


def _join(scope: str, name: str) -> str:
    return f"{scope}/{name}" if scope else name


def idempotency_key(job_id: str, epoch: int, path: str) -> str:
    key = bytearray(hashlib.sha256(f"{job_id}\n{epoch}\n{path}".encode()).digest()[:16])
    key[6], key[8] = key[6] & 0x0F | 0x80, key[8] & 0x3F | 0x80  # UUID version 8
    return str(uuid.UUID(bytes=bytes(key)))


def is_interruption(call: Message) -> bool:
    return "interruption" in call


def is_receipt(call: Message) -> bool:
    """Reports whether a call is a wait that has taken a signal."""
    return call.get("type") == "signal" and call["done"] and "error" not in call


class Journal:
    def __init__(self) -> None:
        self.calls: dict[str, Message] = {}
        self.latest_failure = ""
        self.fingerprint = 0
        """Combines those of the signals and answers that waits have taken. Spec 14.4."""
        self.parents: set[str] = set()
        """The steps and scopes that have recorded calls inside."""
        self.renamed = ""
        """For a deploy check: a value whose field seems to have been renamed."""
        self._unreached: dict[str, None] = {}

    def inherit(self, calls: list[Message]) -> None:
        """Adds what earlier attempts recorded."""
        for call in calls:
            self.merge(call)
            self._unreached[call["path"]] = None

    def merge(self, news: Message) -> None:
        path = news["path"]
        call = self.calls.setdefault(path, {})
        if "fingerprint" not in call:
            self.fingerprint ^= news.get("fingerprint", 0)
        call.update(news)
        # Any failure can have the code "interrupted", but only an interruption has no type.
        if "error" in news and "type" not in news:
            call["interruption"] = True
        add_parents(self.parents, path)
        if self.failed(path):
            latest = self.calls.get(self.latest_failure)
            if latest is None or call["sequence"] >= latest["sequence"]:
                self.latest_failure = path

    def has(self, scope: str, name: str) -> bool:
        """Reports whether a call is recorded. Its name need not be valid."""
        return _join(scope, _escape(str(name))) in self.calls

    def key_path(self, step: str) -> str:
        """Adds to a step's path the number of the question that it sends. Spec 9.3."""
        scope = step
        while scope := scope.rpartition("/")[0]:
            if (call := self.calls.get(scope, {})).get("numbers_keys"):
                return f"{step}\n{call['number']}"
        return step

    def done(self, path: str) -> bool:
        return path in self.calls and bool(self.calls[path]["done"])

    def failed(self, path: str) -> bool:
        return self.done(path) and "error" in self.calls[path]

    def interrupted(self, path: str) -> bool:
        return path in self.calls and is_interruption(self.calls[path])

    def hints(self, path: str) -> Message:
        """Returns what was stored beside the result of a step."""
        return self.calls.get(path, {}).get("hints") or {}

    def reach(self, path: str) -> None:
        self._unreached.pop(path, None)

    def is_unreached(self, path: str) -> bool:
        return path in self._unreached and self._replayed(path)

    def unreached(self) -> list[str]:
        """Returns the inherited calls that a replay should make, and this one has not made yet."""
        return [path for path in self._unreached if self._replayed(path)]

    def reached_all(self) -> bool:
        return not any(map(self._replayed, self._unreached))

    def replayable(self) -> set[str]:
        """Returns the calls that a replay from the top should make."""
        return set(filter(self._replayed, self.calls))

    def _replayed(self, path: str) -> bool:
        path, _, name = path.rpartition("/")
        if name.startswith("work."):  # a group, which package work records in more cases
            return False
        while path:
            if self.done(path) or self.calls.get(path, {}).get("type") == "question":
                return False
            path = path.rpartition("/")[0]
        return True
