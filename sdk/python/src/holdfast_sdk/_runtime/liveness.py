"""Proves that another process on this host is dead. Spec A5.

It is a port of Go's client/liveness, and must agree with that in every detail: workers of all
languages judge each other, and a wrong verdict would take the leases of a live one.
"""

import contextlib
import functools
import hashlib
import os
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Liveness = dict[str, Any]
"""The JSON form of a lease's `owner.liveness`."""

_HOST_KEYS = ("host_id", "boot_id")
_MAX_PID = 2**31 - 1
_START_AFTER_NAME = 19
"""Where field 22 of a stat line is, among those that follow the command name."""


def own() -> Liveness | None:
    """Returns this process's liveness, or None if the system does not provide one."""
    return _own(os.getpid(), int(time.monotonic()))


@functools.lru_cache(maxsize=1)
def _own(pid: int, _second: int) -> Liveness | None:
    """A fork changes the PID, and a restore from a checkpoint the start time."""
    return _here(pid).own() if sys.platform == "linux" else None


def is_dead(holder: Liveness, claimant: Liveness) -> bool:
    """Returns False unless there is proof, as for a zombie or a process on another host."""
    return _here(os.getpid()).is_dead(holder, claimant)


def same_host(one: Liveness, other: Liveness) -> bool:
    local = one.get("kind") == other.get("kind") == "local_process"
    return local and all(one.get(key) and one[key] == other.get(key) for key in _HOST_KEYS)


def _here(pid: int) -> Host:
    return Host(Path("/"), os.environ.get("HOLDFAST_MACHINE", ""), pid, _is_gone)


def _is_gone(pid: int) -> bool:
    """Asks the kernel, because /proc may hide the processes of other users."""
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, ProcessLookupError)
    return False


@dataclass(frozen=True)
class Host:
    """The machine as one process sees it. Its private methods raise OSError if they cannot tell."""

    root: Path
    machine: str
    pid: int
    is_gone: Callable[[int], bool]

    def own(self) -> Liveness | None:
        try:
            return self._place() | {"pid": self.pid, "process_start": self._start_of(self.pid)}
        except OSError:
            return None

    def is_dead(self, holder: Liveness, claimant: Liveness) -> bool:
        pid, start = holder.get("pid", 0), holder.get("process_start")
        if not same_host(holder, claimant) or not start or not 0 < pid <= _MAX_PID:
            return False
        with contextlib.suppress(OSError):
            if same_host(holder, self._place()):
                try:
                    return bool(self._start_of(pid) != start)  # the PID has been reused
                except FileNotFoundError:
                    return self.is_gone(pid)
        return False

    def _place(self) -> Liveness:
        """Returns the part of a liveness that all processes of this host share."""
        # NSpid has this process's PID in each namespace, from that of /proc down to its own.
        lines = self._read("proc/self/status").split(b"\n")
        pids = next((line for line in lines if line.startswith(b"NSpid:")), b"")
        if pids.removeprefix(b"NSpid:").strip() != b"%d" % self.pid:
            raise OSError("/proc belongs to another PID namespace")
        if not (boot := self._read("proc/sys/kernel/random/boot_id")):
            raise OSError("the boot ID is empty")
        # Containers assign PIDs independently, and each time namespace has its own start times.
        parts = [self._machine_digest(), os.readlink(self.root / "proc/self/ns/pid")]
        with contextlib.suppress(FileNotFoundError):  # kernels before 5.6 have none
            parts.append(os.readlink(self.root / "proc/self/ns/time"))
        return {"kind": "local_process", "host_id": "/".join(parts), "boot_id": os.fsdecode(boot)}

    def _machine_digest(self) -> str:
        """The machine ID itself must not leave the host."""
        for name in ("etc/machine-id", "proc/sys/kernel/hostname"):
            with contextlib.suppress(OSError):
                if text := self._read(name):
                    data = b"holdfast host\0%s\0%s" % (name.encode(), text)
                    return hashlib.sha256(data + os.fsencode(self.machine)).hexdigest()[:32]
        raise OSError("the host has neither a machine ID nor a hostname")

    def _start_of(self, pid: int) -> str:
        # The main thread has the same start time, and qemu-user fakes only the process's own file.
        line = self._read(f"proc/{pid}/task/{pid}/stat")
        # The command name is in parentheses, and can contain anything.
        _, name_end, rest = line.rpartition(b") ")
        fields = rest.split()
        if not name_end or len(fields) <= _START_AFTER_NAME:
            raise OSError(f"the stat line of process {pid} is malformed")
        return os.fsdecode(fields[_START_AFTER_NAME])

    def _read(self, name: str) -> bytes:
        return (self.root / name).read_bytes().strip()
