"""Runs the tests and examples of a release against today's SDK. See README.md."""

import argparse
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections import Counter
from pathlib import Path

import tomllib

HERE = Path(__file__).resolve().parent
TODAY = HERE.parents[1]
RELEASES = TODAY / "internal/testkit/release/released_versions.go"
TEST_FILES = {"python": "test_*.py", "typescript": "*.test.ts"}
# Where the tests expect the compiled files of each directory, in sdk/typescript/build.
BUILD_DIRECTORIES = {
    "sdk/typescript/test": "test",
    "examples/typescript": "examples",
    "examples/guides/typescript": "guides",
    "examples/tutorial/typescript": "tutorial",
}


def git(repository: Path, *arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", repository, *arguments])


def releases_with_sdks(repository: Path) -> dict[str, str]:
    """Returns the commit of each version."""
    releases = re.findall(r'Version: +"(.+?)",\s+Commit: +"(\w+)"', RELEASES.read_text())
    return {
        version: commit
        for version, commit in releases
        if git(repository, "ls-tree", commit, "sdk/python", "sdk/typescript")
    }


def extract(repository: Path, commit: str, root: Path) -> None:
    """Writes the release's tests and examples, but not its SDKs, which thus cannot be imported."""
    paths = ["examples", "sdk/python", "sdk/typescript", ":!sdk/*/src/*"]
    with tarfile.open(fileobj=io.BytesIO(git(repository, "archive", commit, *paths))) as archive:
        archive.extractall(root, filter="data")


def read_exclusions(version: str, releases: list[str]) -> list[str]:
    """Returns the IDs of the release's excluded tests."""
    tests: list[str] = []
    for exclusion in tomllib.loads((HERE / "exclusions.toml").read_text()).get("exclusion", []):
        if exclusion.get("release") not in releases or not exclusion.get("contradicts"):
            sys.exit(f"an exclusion needs a release and what its tests contradict: {exclusion}")
        if exclusion["release"] == version:
            tests += exclusion["tests"]
    return tests


def find_files(root: Path, sdk: str) -> list[str]:
    return sorted(path.relative_to(root).as_posix() for path in root.rglob(TEST_FILES[sdk]))


def by_directory(files: list[str]) -> dict[str, list[str]]:
    directories: dict[str, list[str]] = {}
    for file in files:
        directory, _, name = file.rpartition("/")
        directories.setdefault(directory, []).append(name)
    return directories


def run_python(root: Path, files: list[str], env: dict[str, str]) -> bool:
    """Returns whether all tests have passed."""
    pytest = [sys.executable, "-m", "pytest", "-q", "-rfEs", "-p", "no:cacheprovider"]
    pytest += ["-p", "select_tests", "--timeout=120"]
    env = env | {"PYTHONPATH": str(HERE)}
    no_tests_selected = 5
    # Each directory has its own configuration and helper modules.
    statuses = [
        subprocess.call([*pytest, *names], cwd=root / directory, env=env)
        for directory, names in by_directory(files).items()
    ]
    return set(statuses) <= {0, no_tests_selected}


def build_typescript(root: Path) -> None:
    """Puts today's package in the place of the release's, and compiles the release's programs."""
    today, package = TODAY / "sdk/typescript", root / "sdk/typescript"
    shutil.copy(today / "package.json", package)
    shutil.copytree(today / "dist", package / "dist")
    (package / "node_modules").symlink_to(today / "node_modules")
    esbuild = [str(today / "node_modules/.bin/esbuild"), "--platform=node", "--target=node20"]
    esbuild.append("--log-level=warning")
    for directory, name in BUILD_DIRECTORIES.items():
        if sources := list((root / directory).glob("*.ts")):
            flags = ["--format=esm", f"--outdir=build/{name}"]
            subprocess.check_call([*esbuild, *flags, *sources], cwd=package)
    flags = ["--format=cjs", "--outfile=build/select-tests.cjs"]
    subprocess.check_call([*esbuild, *flags, HERE / "select-tests.ts"], cwd=package)


def run_typescript(root: Path, files: list[str], env: dict[str, str]) -> bool:
    """Returns whether all tests have passed."""
    build_typescript(root)
    package = root / "sdk/typescript"
    env = env | {"NODE_OPTIONS": f'--require "{package}/build/select-tests.cjs"'}
    statuses = []
    for directory, names in by_directory(files).items():
        build = BUILD_DIRECTORIES[directory]
        stems = [name.removesuffix(".test.ts") for name in names]
        if build == "guides":
            arguments = ["scripts/guides.js", *stems]
        else:
            arguments = ["--test", "--test-concurrency=3", "--test-timeout=180000"]
            arguments += ["--test-reporter=spec", *(f"build/{build}/{s}.test.js" for s in stems)]
        done = subprocess.run(
            ["node", *arguments],
            cwd=package,
            env=env | {"RELEASED_DIRECTORY": directory},
            stdout=subprocess.PIPE,
        )
        if done.returncode != 0:
            print(done.stdout.decode(errors="replace"), flush=True)
        statuses.append(done.returncode)
    return not any(statuses)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sdk", choices=TEST_FILES)
    parser.add_argument("version", nargs="?", help="the default is every release that has SDKs")
    parser.add_argument("--repository", type=Path, default=TODAY, help="a clone with the history")
    parser.add_argument("--list", action="store_true", help="only print the releases with SDKs")
    parser.add_argument("--files", default="", metavar="REGEX", help="run only these files")
    parser.add_argument("--tests", default="", metavar="REGEX", help="run only these tests")
    parser.add_argument("--shard", default="1/1", metavar="I/N", help="run every Nth file")
    return parser.parse_args()


def check(arguments: argparse.Namespace, version: str, releases: dict[str, str]) -> bool:
    """Runs the tests of one release, and returns whether it is compatible."""
    excluded = read_exclusions(version, list(releases))
    shard, shards = map(int, arguments.shard.split("/"))
    with tempfile.TemporaryDirectory(prefix="released-") as directory:
        root = Path(directory).resolve()
        extract(arguments.repository, releases[version], root)
        existing = find_files(root, "python") + find_files(root, "typescript")
        files = [f for f in find_files(root, arguments.sdk) if re.search(arguments.files, f)]
        files = files[shard - 1 :: shards]
        log = root / "selection.jsonl"
        log.touch()
        plan = {"root": str(root), "log": str(log), "excluded": excluded, "tests": arguments.tests}
        run = run_python if arguments.sdk == "python" else run_typescript
        passed = run(root, files, os.environ | {"RELEASED_PLAN": json.dumps(plan)})
        selection = [json.loads(line) for line in log.read_text().splitlines()]

    counts = Counter(entry["verdict"] for entry in selection)
    print(
        f"{arguments.sdk} {version}: {counts['run']} tests ran, {counts['private']} were left out"
        f" for private names, and {counts['excluded']} are excluded"
    )
    errors = [] if passed else ["a released test has failed"]
    if not counts["run"]:
        errors.append("no test ran")
    matched = {entry["test"] for entry in selection if entry["verdict"] == "excluded"}
    for test in excluded:
        file = test.partition("::")[0]
        if test not in matched and (file in files or file not in existing):
            errors.append(f"this exclusion matches no test with only public names: {test}")
    for error in errors:
        print(f"FAILED: {error}")
    return not errors


def main() -> None:
    arguments = parse_arguments()
    releases = releases_with_sdks(arguments.repository)
    if not releases or arguments.version not in (None, *releases):
        sys.exit(f"{RELEASES} has only these releases with SDKs: {list(releases)}")
    if arguments.list:
        print(*releases, sep="\n")
        return
    versions = [arguments.version] if arguments.version else list(releases)
    results = [check(arguments, version, releases) for version in versions]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
