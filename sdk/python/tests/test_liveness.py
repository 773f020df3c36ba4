"""The proof of a process's death, against the vectors that all languages share."""

import json
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import needs_linux

from holdfast_sdk._runtime import liveness

VECTORS = json.loads(
    (Path(__file__).parents[3] / "client/liveness/testdata/vectors.json").read_bytes()
)


def cases(name):
    return pytest.mark.parametrize("case", VECTORS[name], ids=lambda case: case["name"])


def host_of(case, root):
    base = VECTORS["base"]
    for sort in "files", "links":
        for name, text in (base[sort] | case.get(sort, {})).items():
            if text is None:
                continue
            path = root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if sort == "files":
                path.write_bytes(text.encode())
            else:
                path.symlink_to(text)
    host = base | case
    return liveness.Host(root, host["machine"], host["pid"], lambda p: p not in host["kernel_pids"])


@cases("identities")
def test_an_identity(case, tmp_path):
    expected = case["self"] if case["self"]["kind"] == "local_process" else None
    assert host_of(case, tmp_path).own() == expected


@cases("verdicts")
def test_a_verdict(case, tmp_path):
    dead = host_of(case, tmp_path).is_dead(case["holder"], case["claimant"])
    assert dead == (case["verdict"] == "dead")


@needs_linux
def test_a_real_process_is_dead_only_once_it_is_reaped():
    own = liveness.own()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        other = liveness._here(os.getpid())._start_of(child.pid)
        holder = own | {"pid": child.pid, "process_start": other}
        assert not liveness.is_dead(holder, own)
        child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert not liveness.is_dead(holder, own)
    assert liveness.is_dead(holder, own)


@pytest.mark.skipif(not shutil.which(f"qemu-{platform.machine()}"), reason="needs qemu-user")
def test_an_emulated_process_reports_its_real_start_time():
    code = (
        "import runpy, sys; liveness = runpy.run_path(sys.argv[1]);"
        "print(liveness['own']()['process_start'], flush=True); sys.stdin.read()"
    )
    command = [f"qemu-{platform.machine()}", sys.executable, "-c", code, liveness.__file__]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        reported = child.stdout.readline().strip()
        assert reported == Path(f"/proc/{child.pid}/stat").read_bytes().split()[21]
