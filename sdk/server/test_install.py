"""Tests an installation of holdfast-sdk and holdfast-server. sdk/check runs it, in a directory that
has only this file and examples/python/order.py."""

import os
import shutil
import subprocess
import sys
from importlib.metadata import files
from pathlib import Path

import holdfast_server

import holdfast_sdk
from holdfast_sdk.testing import Cluster, find_binary


def test_only_the_installed_packages_are_used() -> None:
    assert shutil.which("go") is None
    assert find_binary() == holdfast_server.binary()
    for path in holdfast_server.binary(), Path(holdfast_sdk.__file__).resolve():
        assert path.is_relative_to(Path(sys.prefix).resolve())


def test_the_packages_have_types_and_licenses() -> None:
    for package in "holdfast-sdk", "holdfast-server":
        assert {"py.typed", "LICENSE"} <= {file.name for file in files(package) or ()}


def test_the_command_is_the_binary() -> None:
    for arguments, code in (["--version"], 0), (["no-such-command"], 2):
        command, binary = (
            subprocess.run([path, *arguments], capture_output=True)
            for path in ("holdfast", holdfast_server.binary())
        )
        assert (command.returncode, command.stdout, command.stderr) == (
            code,
            binary.stdout,
            binary.stderr,
        )


def test_the_first_program(holdfast_cluster: Cluster) -> None:
    program = [sys.executable, "order.py"]
    env = {**os.environ, "HOLDFAST_HTTP": ",".join(holdfast_cluster.urls)}
    with subprocess.Popen(program, env=env, stdout=subprocess.PIPE, text=True) as worker:
        try:
            receipt = subprocess.check_output([*program, "submit"], env=env, text=True, timeout=60)
            worker.terminate()
            output, _ = worker.communicate(timeout=60)
        finally:
            worker.kill()
    assert receipt == "paid 20\n"
    assert output.count("charging 20") == 1
    assert worker.returncode == 0
