"""Tests the runner on a repository with a small, invented release."""

import argparse
from collections.abc import Callable
from pathlib import Path

import pytest
import run

FILES = {
    "examples/README.md": "",
    "sdk/python/src/holdfast_sdk/__init__.py": "raise ImportError('the SDK of the release')",
    "sdk/python/tests/support.py": """
from holdfast_sdk import Holdfast
from holdfast_sdk._removed import secret

def public(): return Holdfast()
def private(): return secret()
""",
    "sdk/python/tests/test_a.py": """
import pytest
from support import private, public

@pytest.fixture
def attribute(): return public()._removed

def test_public(): public()
def test_helper(): assert private() == 1
def test_fixture(attribute): pass
def test_text(monkeypatch): monkeypatch.setattr("holdfast_sdk._worker._REMOVED", 1)
def test_broken(): public().removed
""",
    "sdk/typescript/test/a.test.ts": """
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import type { Removed } from "../src/removed.js";

test("public", () => void new Holdfast());
test("entry point", () => import("../../dist/index.js"));
test("private", () => import("../../dist/removed.js"));
test("broken", () => new Holdfast().removed());
""",
    "sdk/typescript/test/b.test.ts": """
import { test } from "node:test";
const { secret } = await import("../../dist/removed.js");
test("shared", () => secret());
""",
}
BROKEN = {
    "python": "sdk/python/tests/test_a.py::test_broken",
    "typescript": "sdk/typescript/test/a.test.ts::broken",
}
COUNTS = {
    "python": "1 tests ran, 3 were left out for private names, and 1 are excluded",
    "typescript": "2 tests ran, 2 were left out for private names, and 1 are excluded",
}

Check = Callable[..., tuple[bool, str]]
pytestmark = pytest.mark.parametrize("sdk", BROKEN)


@pytest.fixture
def check(
    sdk: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Check:
    """Runs the release with some exclusions, and returns whether it passed and what it printed."""
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    run.git(tmp_path, "init", "--quiet")
    run.git(tmp_path, "add", "--all")
    tree = run.git(tmp_path, "write-tree").decode().strip()

    def check(*excluded: str, tests: str = "") -> tuple[bool, str]:
        monkeypatch.setattr(run, "read_exclusions", lambda *_: list(excluded))
        arguments = argparse.Namespace(
            sdk=sdk, repository=tmp_path, files="", tests=tests, shard="1/1"
        )
        return run.check(arguments, "1.0.0", {"1.0.0": tree}), capfd.readouterr().out

    return check


def test_only_public_tests_run(sdk: str, check: Check) -> None:
    passed, output = check(BROKEN[sdk])
    assert passed, output
    assert COUNTS[sdk] in output


def test_a_broken_program_fails_the_run(check: Check) -> None:
    passed, output = check()
    assert not passed
    assert "a released test has failed" in output


def test_stale_exclusions_and_an_empty_run_are_errors(sdk: str, check: Check) -> None:
    passed, output = check(f"{BROKEN[sdk]}_renamed", "missing.py::test", tests="nothing")
    assert not passed
    assert output.count("matches no test") == 2
    assert "no test ran" in output
