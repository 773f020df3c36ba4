"""Prints the lines of python.txt. It parses the source, so it needs none of the SDK's dependencies.

Each parameter and attribute has lines of its own, so that adding an optional one changes no line.
"""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

PACKAGES = [Path("sdk/python/src/holdfast_sdk"), Path("sdk/server/holdfast_server")]
PYTEST_PLUGIN = PACKAGES[0] / "_pytest_plugin.py"

Function = ast.FunctionDef | ast.AsyncFunctionDef


class Definition(NamedTuple):
    module: Module
    node: ast.stmt


class Module:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.body = ast.parse(path.read_text(encoding="utf-8")).body

    def find(self, name: str) -> Definition | None:
        """Returns the definition of a name, unless it comes from another package."""
        blocks = [node for node in self.body if isinstance(node, ast.With)]  # they guard imports
        for node in [*self.body, *(inner for block in blocks for inner in block.body)]:
            if isinstance(node, ast.ImportFrom) and node.level and node.module:
                for alias in node.names:
                    if name == (alias.asname or alias.name):
                        path = self.path.parents[node.level - 1].joinpath(*node.module.split("."))
                        # A name that is imported from a package is one of its modules.
                        if not path.is_dir():
                            return Module(path.with_suffix(".py")).find(alias.name)
            elif name_of(node) == name:
                return Definition(self, node)
        return None

    def exports(self) -> list[str]:
        match self.find("__all__"):
            case Definition(_, ast.Assign(value=names)):
                return list(ast.literal_eval(names))
        raise SystemExit(f"{self.path} is a public module, and needs __all__")


def name_of(node: ast.stmt) -> str:
    match node:
        case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
            return node.name
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
    return ""


def is_public(name: str) -> bool:
    return name not in ("", "__repr__") and (not name.startswith("_") or name.endswith("__"))


def default_of(field: ast.AnnAssign) -> ast.expr | None:
    match field.value:
        case ast.Call(func=ast.Name(id="field"), keywords=options):
            defaults = (
                each.value for each in options if each.arg in ("default", "default_factory")
            )
            return next(defaults, None)
    return field.value


def is_dataclass(node: ast.ClassDef) -> bool:
    return any(ast.unparse(each).startswith("dataclass") for each in node.decorator_list)


class Lister:
    """Lists the exported names, and the unexported types that their signatures mention."""

    def __init__(self, exported: set[str]) -> None:
        self.exported = exported
        self.mentioned: dict[str, Definition] = {}

    def lines(self, title: str, definition: Definition) -> Iterator[str]:
        module, node = definition
        match node:
            case ast.ClassDef():
                yield title
                yield from self.members(title, module, node, set())
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                yield from self.function(title, module, node)
            case ast.AnnAssign():
                yield from self.typed(title, module, node.annotation)
            case ast.Assign():
                yield f"{title} = {self.text(module, node.value)}"

    def members(
        self, title: str, module: Module, node: ast.ClassDef, overridden: set[str]
    ) -> Iterator[str]:
        """Includes inherited members, so that a member may move to a base class."""
        for member in node.body:
            name = name_of(member)
            if not is_public(name) or name in overridden:
                continue
            if isinstance(member, Function) and name == "__init__":
                yield from attributes(title, member)
                if self.takes_internals(module, member):
                    continue
            yield from self.lines(f"{title}.{name}", Definition(module, member))
        yield from self.fields(title, module, node)
        overridden = overridden | {name_of(member) for member in node.body}
        if node.type_params:
            yield f"{title} extends Generic[{', '.join(map(ast.unparse, node.type_params))}]"
        for base in node.bases:
            name = ast.unparse(base).partition("[")[0]
            found = module.find(name)
            if found is None or name in self.exported:
                yield f"{title} extends {ast.unparse(base)}"
            if found and isinstance(found.node, ast.ClassDef):
                yield from self.members(title, found.module, found.node, overridden)

    def takes_internals(self, module: Module, constructor: Function) -> bool:
        """Reports whether only the SDK can call a constructor."""
        for parameter in constructor.args.args:
            name = ast.unparse(parameter.annotation) if parameter.annotation else ""
            found = module.find(name) if name else None
            if found and isinstance(found.node, ast.ClassDef) and name not in self.exported:
                return True
        return False

    def fields(self, title: str, module: Module, node: ast.ClassDef) -> Iterator[str]:
        """Lists what it takes to construct a dataclass or a TypedDict."""
        fields = [member for member in node.body if isinstance(member, ast.AnnAssign)]
        fields = [field for field in fields if "init=False" not in ast.unparse(field)]
        if is_dataclass(node) and all(is_public(name_of(field)) for field in fields):
            for position, field in enumerate(fields, 1):
                parameter = ast.arg(name_of(field), field.annotation)
                default = default_of(field)
                yield from self.parameter(title, module, f"#{position} ", parameter, default)
        if "TypedDict" in map(ast.unparse, node.bases):
            total = "total=False" not in map(ast.unparse, node.keywords)
            for field in fields:
                marker = ast.unparse(field.annotation).partition("[")[0]
                if marker == "Required" or (total and marker != "NotRequired"):
                    yield f"{title} needs {name_of(field)}"

    def function(self, title: str, module: Module, node: Function) -> Iterator[str]:
        yield title
        yield f"{title} is {'async' if isinstance(node, ast.AsyncFunctionDef) else 'sync'}"
        for decorator in node.decorator_list:
            yield f"{title} is @{ast.unparse(decorator).replace('functools.cached_', '')}"
        yield from self.typed(f"{title} returns", module, node.returns)
        args = node.args
        positional = [a for a in args.posonlyargs + args.args if a.arg not in ("self", "cls")]
        defaults = [None] * (len(positional) - len(args.defaults)) + args.defaults
        for position, (each, default) in enumerate(zip(positional, defaults, strict=True), 1):
            if each in args.posonlyargs:  # callers do not see its name
                each = ast.arg("_", each.annotation)
            yield from self.parameter(title, module, f"#{position} ", each, default)
        for each, default in zip(args.kwonlyargs, args.kw_defaults, strict=True):
            yield from self.parameter(title, module, "", each, default)
        for stars, rest in (("*", args.vararg), ("**", args.kwarg)):
            if rest:
                yield from self.typed(f"{title} takes {stars}", module, rest.annotation)

    def parameter(
        self, title: str, module: Module, position: str, node: ast.arg, default: ast.expr | None
    ) -> Iterator[str]:
        name = position + node.arg
        yield from self.typed(f"{title} takes {name}", module, node.annotation)
        if default is None:
            yield f"{title} needs {name}"
        else:
            yield f"{title} takes {name}, by default {self.text(module, default)}"

    def typed(self, title: str, module: Module, annotation: ast.expr | None) -> Iterator[str]:
        match annotation:
            case ast.Subscript(value=ast.Name(id="Literal"), slice=values):
                for value in values.elts if isinstance(values, ast.Tuple) else [values]:
                    yield f"{title} can be {ast.unparse(value)}"
            case None:
                yield title
            case _:
                yield f"{title}: {self.text(module, annotation)}"

    def text(self, module: Module, expression: ast.expr) -> str:
        """Formats an expression, and notes the unexported names in it."""
        match expression:
            case ast.Attribute(ast.Name(id="codes"), name):  # callers get its value
                return repr(name.lower())
        for node in ast.walk(expression):
            if isinstance(node, ast.Name) and node.id not in self.exported:
                found = module.find(node.id)
                if found and "TypeVar" not in ast.unparse(found.node).partition("(")[0]:
                    self.mentioned.setdefault(node.id, found)
        return ast.unparse(expression)


def attributes(title: str, constructor: Function) -> Iterator[str]:
    for node in ast.walk(constructor):
        match node:
            case ast.Attribute(ast.Name(id="self"), name, ast.Store()) if is_public(name):
                yield f"{title}.{name}"


def exported_definitions() -> Iterator[tuple[str, Definition]]:
    for package in PACKAGES:
        for path in [package / "__init__.py", *package.glob("[!_]*.py")]:
            module = Module(path)
            prefix = f"{package.name}.{path.stem}".removesuffix(".__init__")
            for name in module.exports():
                found = module.find(name)
                if found is None:
                    raise SystemExit(f"{path} exports {name}, whose definition was not found")
                yield f"{prefix}.{name}", found
    plugin = Module(PYTEST_PLUGIN)
    for node in plugin.body:
        if is_public(name_of(node)):
            yield f"pytest: {name_of(node)}", Definition(plugin, node)


def main() -> None:
    exported = dict(exported_definitions())
    lister = Lister({name_of(definition.node) for definition in exported.values()})
    for title, definition in exported.items():
        print(*lister.lines(title, definition), sep="\n")
    listed: set[str] = set()
    while pending := lister.mentioned.keys() - listed:
        for name in pending:
            print(*lister.lines(f"unexported {name}", lister.mentioned[name]), sep="\n")
        listed |= pending


if __name__ == "__main__":
    main()
