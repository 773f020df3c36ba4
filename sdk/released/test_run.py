"""Tests the runner on a repository with a small, invented release."""

import argparse
from collections.abc import Callable
from pathlib import Path

import pytest
import run
from unchanged import is_unchanged

FILES = {
    "examples/README.md": "",
    "sdk/python/src/holdfast_sdk/__init__.py": "raise ImportError('the SDK of the release')",
    "sdk/python/tests/support.py": """
from holdfast_sdk import Holdfast
from holdfast_sdk._removed import secret

def public(): return Holdfast()
def private(): return secret()
""",
    "sdk/python/tests/simulation/__init__.py": "",
    "sdk/python/tests/simulation/engine.py": "from holdfast_sdk._removed import secret",
    "sdk/python/tests/simulation/trial.py": "from .engine import secret as play",
    "sdk/python/tests/test_a.py": """
import pytest
from simulation.trial import play
from support import private, public

@pytest.fixture
def attribute(): return public()._removed

def test_public(): public()
def test_helper(): assert private() == 1
def test_package(): assert play() == 1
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
    "sdk/typescript/test/simulation/engine.ts": "export const load = (f) => import(`../dist/${f}`)",
    "sdk/typescript/test/simulation/trial.ts": 'export { load } from "./engine.js";',
    "sdk/typescript/test/c.test.ts": """
import { test } from "node:test";
import { load } from "./simulation/trial.js";
test("helper", () => load("removed.js"));
""",
}
BROKEN = {
    "python": "sdk/python/tests/test_a.py::test_broken",
    "typescript": "sdk/typescript/test/a.test.ts::broken",
}
COUNTS = {
    "python": "1 tests ran, 4 were left out for private names, and 1 are excluded",
    "typescript": "2 tests ran, 3 were left out for private names, and 1 are excluded",
}

Check = Callable[..., tuple[bool, str]]


def write(root: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


@pytest.fixture(params=list(BROKEN))
def sdk(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def check(
    sdk: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Check:
    """Runs the release with some exclusions, and returns whether it passed and what it printed."""
    write(tmp_path, FILES)
    run.git(tmp_path, "init", "--quiet")
    run.git(tmp_path, "add", "--all")
    tree = run.git(tmp_path, "write-tree").decode().strip()

    def check(*excluded: str, tests: str = "") -> tuple[bool, str]:
        monkeypatch.setattr(run, "read_exclusions", lambda *_: list(excluded))
        arguments = argparse.Namespace(
            sdk=sdk, repository=tmp_path, files="", tests=tests, shard="1/1", no_skip=False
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


def test_a_release_that_is_identical_to_today_passes(
    sdk: str, check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run, "TODAY", tmp_path)
    passed, output = check()
    assert passed, output
    assert {"python": "skipped 1 of 1 files", "typescript": "skipped 3 of 3 files"}[sdk] in output


@pytest.mark.parametrize(
    ("changed", "text", "rerun"),
    [
        ("sdk/python/pyproject.toml", "project.version = '2'", ""),
        ("sdk/python/pyproject.toml", "tool.pytest.ini_options.addopts = '-k a'", "abc"),
        ("sdk/python/tests/conftest.py", "# new", "abc"),
        ("sdk/python/tests/test_a.py", "# changed", "ab"),
        ("sdk/python/tests/test_b.py", "# changed", "b"),
        ("sdk/python/tests/simulation/trial.py", "# changed", "ab"),
        ("sdk/scenarios/testdata/turn.json", "[]", "ab"),
        ("examples/python/shop.py", "# changed", "c"),
    ],
)
def test_a_change_reruns_only_the_files_that_depend_on_it(
    tmp_path: Path, changed: str, text: str, rerun: str
) -> None:
    files = {
        "examples/python/shop.py": "",
        "sdk/python/pyproject.toml": "project.version = '1'",
        "sdk/python/tests/simulation/trial.py": "open('scenarios/testdata/turn.json')",
        "sdk/python/tests/test_a.py": "import simulation",
        "sdk/python/tests/test_b.py": "import test_a",
        "sdk/python/tests/test_c.py": "start('examples/python/order.py')",
        "sdk/scenarios/testdata/turn.json": "{}",
    }
    release = write(tmp_path / "release", files)
    today = write(tmp_path / "today", files | {changed: text})
    for name in "abc":
        test = f"sdk/python/tests/test_{name}.py"
        assert is_unchanged(release, today, "python", test) == (name not in rerun), test


def test_a_file_that_no_check_of_today_runs_is_not_skipped(tmp_path: Path) -> None:
    test = "examples/other/test_a.py"
    write(tmp_path, {test: ""})
    assert not is_unchanged(tmp_path, tmp_path, "python", test)


def test_the_last_two_releases_are_recent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = "".join(f'Release{{Version: "{n}", Commit: "c{n}"}}\n' for n in "1234")
    monkeypatch.setattr(run, "RELEASES", write(tmp_path, {"list.go": source}) / "list.go")
    monkeypatch.setattr(run, "git", lambda *arguments: b"" if "c1" in arguments else b"sdk")
    assert list(run.releases_with_sdks(tmp_path, "recent")) == ["3", "4"]
    assert list(run.releases_with_sdks(tmp_path, "older")) == ["2"]
