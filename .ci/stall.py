#!/usr/bin/env python3
"""Runs tests as on a machine that stalls. It needs Linux.

Each test binary of `go test` is paused, with its child processes, for 0.6 s at random times.
Any other command is paused as a whole.

  .ci/stall.py go test -count=1 ./...
  .ci/stall.py --seed 7 --every 1 go test -count=20 -run TestConformance ./cluster
  .ci/stall.py pytest sdk/python
"""

import argparse
import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

# Longer than a leader's lease and than the election timeouts of the tests.
PAUSE_SECONDS = 0.6


def read_status(pid: int) -> dict[str, str]:
    """Returns the fields of /proc/PID/status, or none if the process has exited."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    except OSError:
        return {}
    fields = (line.partition(":") for line in lines)
    return {name: value.strip() for name, _, value in fields}


def is_running(pid: int) -> bool:
    """Reports whether the process exists, and is neither stopped nor about to stop."""
    status = read_status(pid)
    if not status or status["State"].startswith("T"):
        return False
    pending_signals = int(status["ShdPnd"], 16)
    return not pending_signals & (1 << (signal.SIGSTOP - 1))


def process_tree(root: int) -> Iterator[int]:
    """Yields parents before their children, which may be in other process groups."""
    yield root
    children: dict[int, list[int]] = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if status := read_status(pid):
            children.setdefault(int(status["PPid"]), []).append(pid)
    remaining = children.get(root, [])
    while remaining:
        pid = remaining.pop()
        yield pid
        remaining += children.get(pid, [])


def send(pid: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def pause(root: int) -> None:
    with contextlib.ExitStack() as resume:
        # A node that the test itself has paused must stay paused.
        for pid in filter(is_running, process_tree(root)):
            resume.callback(send, pid, signal.SIGCONT)
            send(pid, signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)


def run_with_pauses(command: list[str], seed: int, mean_seconds: float) -> int:
    """Returns the command's exit code, as a shell reports it."""
    schedule = random.Random(f"{seed} {Path(command[0]).name}")
    process = subprocess.Popen(command)
    # If a signal ended this script during a pause, the processes would never resume.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda received, _: process.send_signal(received))
    while True:
        try:
            code = process.wait(schedule.uniform(0, 2 * mean_seconds))
        except subprocess.TimeoutExpired:
            pause(process.pid)
        else:
            return code if code >= 0 else 128 - code


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--seed", type=int, default=random.randrange(10**6), help="repeats the pauses of a run"
    )
    parser.add_argument(
        "--every", type=float, default=10, metavar="SECONDS", help="mean time between pauses (10)"
    )
    parser.add_argument("command", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    command = arguments.command
    if command[:1] == ["--"]:
        del command[0]
    if not command:
        parser.error("name a command, such as: go test -count=1 ./...")
    if not 0 < arguments.every <= 3600:
        parser.error("--every must be above 0 and at most 3600")
    if sys.platform != "linux":
        parser.error("finding child processes needs Linux")

    flags = f"--seed {arguments.seed} --every {arguments.every:g}"
    print(f"pausing with {flags}", file=sys.stderr, flush=True)
    try:
        if Path(command[0]).name == "go" and command[1:2] == ["test"]:
            wrapper = f'-exec="{sys.executable}" "{Path(__file__).resolve()}" {flags}'
            # go accepts -C only as the first flag.
            command.insert(4 if command[2:3] == ["-C"] else 2, wrapper)
            os.execvp(command[0], command)
        sys.exit(run_with_pauses(command, arguments.seed, arguments.every))
    except OSError as error:
        parser.error(f"cannot run {command[0]}: {error.strerror}")


if __name__ == "__main__":
    main()
