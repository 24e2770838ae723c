"""Prints the public names of the package in the given folder. It parses the sources, so it needs no dependencies."""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

Function = ast.FunctionDef | ast.AsyncFunctionDef

folder = Path(sys.argv[1])
files = [file for package in (".", "_sending", "_working", "_workflows") for file in (folder / package).glob("*.py")]
statements = [node for file in sorted(files) for node in ast.parse(file.read_bytes()).body]
definitions = {node.name: node for node in statements if isinstance(node, Function | ast.ClassDef)}
aliases = {ast.unparse(node.targets[0]): node.value for node in statements if isinstance(node, ast.Assign)}


def is_public(name: str) -> bool:
    return not name.startswith("_") or (name.endswith("__") and name not in ("__repr__", "__slots__", "__post_init__"))


def lineage(name: str) -> list[ast.ClassDef]:
    """A class of the package, followed by its bases in the package."""
    node = definitions.get(name)
    if not isinstance(node, ast.ClassDef):
        return []
    return [node, *(each for base in node.bases for each in lineage(ast.unparse(base).split("[")[0]))]


def fields(name: str) -> list[ast.AnnAssign]:
    return [node for each in reversed(lineage(name)) for node in each.body if isinstance(node, ast.AnnAssign)]


def calls(path: str, arguments: ast.arguments) -> Iterator[str]:
    """One name for each number of positional arguments and for each keyword, so a new parameter needs a default."""
    positional = [each.arg for each in (*arguments.posonlyargs, *arguments.args) if each.arg not in ("self", "cls")]
    needed = [
        f"{each.arg}=" for each, value in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True) if not value
    ]
    for count in range(len(positional) - len(arguments.defaults), len(positional) + 1):
        yield f"{path}({', '.join(positional[:count] + needed)})"
    keywords = [each for each in (*arguments.args, *arguments.kwonlyargs) if each.arg not in ("self", "cls")]
    annotations = {each.arg: each.annotation for each in keywords}
    if arguments.kwarg:
        options = re.search(r"Unpack\[(\w+)\]", ast.unparse(arguments.kwarg))
        annotations |= {ast.unparse(each.target): each.annotation for each in fields(options[1] if options else "")}
        if not options:
            yield f"{path}: any keyword"
    for name, annotation in annotations.items():
        yield f"{path}: keyword {name}"
        for node in ast.walk(aliases.get(ast.unparse(annotation), annotation)) if annotation else []:
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield f"{path}: keyword {name} = {node.value}"


def members(name: str) -> Iterator[str]:
    seen = set()
    for each in lineage(name):
        for base in each.bases:
            if re.search("Error|Exception", ast.unparse(base)):
                yield f"{name} is a {ast.unparse(base)}"
        for node in each.body:
            if isinstance(node, Function) and any(ast.unparse(name) == "overload" for name in node.decorator_list):
                continue
            if isinstance(node, Function) and is_public(node.name) and node.name not in seen:
                seen.add(node.name)
                yield f"{name}.{node.name}"
                is_property = any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list)
                # The callers of the other special methods are Python's own statements.
                if not is_property and (node.name == "__init__" or not node.name.startswith("_")):
                    yield from calls(f"{name}.{node.name}", node.args)
        for node in ast.walk(each):
            is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
            if is_assigned and ast.unparse(node.value) == "self" and is_public(node.attr):
                yield f"{name}.{node.attr}"
    names = [ast.unparse(each.target) for each in fields(name)]
    yield from (f"{name}.{each}" for each in names if is_public(each))
    if any("dataclass" in ast.unparse(decorator) for each in lineage(name) for decorator in each.decorator_list):
        for count in range(sum(each.value is None for each in fields(name)), len(names) + 1):
            yield f"{name}.__init__({', '.join(names[:count])})"


exports = next(
    node.value
    for node in ast.parse((folder / "__init__.py").read_bytes()).body
    if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__"
)
for export in ast.literal_eval(exports):
    definition = definitions.get(export)
    print(export, *(calls(export, definition.args) if isinstance(definition, Function) else members(export)), sep="\n")
