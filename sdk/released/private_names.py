"""Finds the definitions in a directory of Python tests that depend on private names of the SDK."""

import ast
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

# The helpers use this to find ports for their own servers, such as PostgreSQL. It says nothing
# about the SDK, and counting it would leave out every test that has a database.
TOLERATED = "holdfast_sdk.testing._free_ports"
# In a string: the target of a monkeypatch, or the source of a program for another process.
PRIVATE_IN_TEXT = re.compile(r"holdfast_sdk[\w.]*\._[a-zA-Z]|from holdfast_sdk.* import.* _\w")

# A top-level name is written module.name, and the module's own name stands for all of it.
PRIVATE = "<private>"


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.endswith("__")


def is_private_import(target: str) -> bool:
    package, *names = target.split(".")
    return package == "holdfast_sdk" and target != TOLERATED and any(map(is_private, names))


def imports(node: ast.AST) -> Iterator[tuple[str, str]]:
    """Yields the local name and the dotted target of what an import statement imports."""
    if isinstance(node, ast.Import | ast.ImportFrom):
        prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
        for alias in node.names:
            yield alias.asname or alias.name.partition(".")[0], prefix + alias.name


def is_private_attribute(node: ast.Attribute) -> bool:
    """Takes any object for one of the SDK, except the test's own and the standard library."""
    owner = node.value.id if isinstance(node.value, ast.Name) else ""
    return is_private(node.attr) and owner != "self" and owner not in sys.stdlib_module_names


def uses(module: str, statement: ast.stmt) -> Iterator[str]:
    for node in ast.walk(statement):
        for _, target in imports(node):
            yield PRIVATE if is_private_import(target) else target
        match node:
            case ast.Name(id=name):
                yield f"{module}.{name}"
            case ast.Attribute() if is_private_attribute(node):
                yield PRIVATE
            case ast.Constant(value=str(text)) if PRIVATE_IN_TEXT.search(text):
                yield PRIVATE
            case ast.Constant(value=str(text)) if text.endswith(".py"):
                yield text.removesuffix(".py")  # a program that the test starts


def defined_by(statement: ast.stmt) -> list[str]:
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [statement.name]
    names = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
    return [name.id for name in names if isinstance(name.ctx, ast.Store)]


class PrivateNames:
    """Follows the top-level names that each definition mentions, also into helper modules."""

    def __init__(self, directory: Path) -> None:
        self._users: defaultdict[str, set[str]] = defaultdict(set)
        self.imported: set[str] = set()
        """The private targets of top-level imports."""
        for path in directory.glob("*.py"):
            for statement in ast.parse(path.read_bytes()).body:
                self._add(path.stem, statement)
        for path in directory.glob("*/__init__.py"):
            self._add_package(path.parent)

        self.dependents: set[str] = set()
        """The top-level names that lead to a private name."""
        pending = [PRIVATE]
        while pending:
            found = self._users[pending.pop()] - self.dependents
            self.dependents |= found
            pending += found

    def _add_package(self, package: Path) -> None:
        """A test that uses any part of a package of helpers depends on all of it."""
        for path in package.rglob("*.py"):
            for statement in ast.parse(path.read_bytes()).body:
                self._add(package.name, statement)
        parts = [name for name in self._users if name.startswith(f"{package.name}.")]
        self._users[package.name].update(parts)

    def _add(self, module: str, statement: ast.stmt) -> None:
        for name, target in imports(statement):
            if is_private_import(target):
                self.imported.add(target)
                self._users[PRIVATE].add(f"{module}.{name}")
            else:
                self._users[target].add(f"{module}.{name}")
        users = [module, *(f"{module}.{name}" for name in defined_by(statement))]
        for used in uses(module, statement):
            self._users[used].update(users)
