"""A pytest plugin that runs tests against a mutant:
`HARNESS_MUTANT=name python -m pytest -p tests.targets.memorydb_py.broken`."""

import ast
import importlib
import inspect
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import CodeType

import pytest

from tests.targets.memorydb_py.mutants import MUTANTS, Mutant

ROOT = Path(__file__).resolve().parents[3]
SOURCES = ("targets/memorydb_py", "targets/servers", "targets/engine", "harness/simulation")


def named_definitions(path: Path, tree: ast.Module) -> Iterator[tuple[str, ast.AST]]:
    """Yield (dotted name, node) for each function and class of a module."""

    def walk(node: ast.AST, name: str) -> Iterator[tuple[str, ast.AST]]:
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
                yield f"{name}.{child.name}", child
                yield from walk(child, f"{name}.{child.name}")

    yield from walk(tree, path.stem)


@cache
def read_sources() -> dict[Path, str]:
    paths = [path for folder in SOURCES for path in sorted((ROOT / folder).rglob("*.py"))]
    return {path: path.read_text() for path in paths}


def apply_mutant(mutant: Mutant) -> tuple[Path, str, ast.Module]:
    """Return the file and the function that a mutant changes, and the mutated syntax tree.

    Raises ValueError unless the definition to change and the code to replace are each found exactly
    once.
    """
    found = []
    for path, text in read_sources().items():
        # Skip files that cannot match. Parsing every file would take longer than most of the tests
        # that detect a mutant.
        if all(
            part == path.stem or f"def {part}(" in text or f"class {part}" in text
            for part in mutant.place.split(".")
        ):
            tree = ast.parse(text)
            found += [
                (path, name, tree, definition)
                for name, definition in named_definitions(path, tree)
                if f".{name}".endswith(f".{mutant.place}")
            ]
    if len(found) != 1:
        raise ValueError(f"{len(found)} places are called {mutant.place}")
    path, name, tree, definition = found[0]
    count = replace_code(definition, ast.parse(mutant.old).body, ast.parse(mutant.new).body)
    if count != 1:
        raise ValueError(f"{mutant.place} has {count} times: {mutant.old}")
    return path, name.partition(".")[2], ast.fix_missing_locations(tree)


def replace_code(definition: ast.AST, old: list[ast.stmt], new: list[ast.stmt]) -> int:
    """Replace an expression or statements in a definition. Return the number of replacements."""
    expression = isinstance(old[0], ast.Expr) and len(old) == 1 and isinstance(new[0], ast.Expr)
    if expression and len(new) == 1:
        return _replace_expression(definition, old[0].value, new[0].value)  # type: ignore[attr-defined]
    wanted, count = [ast.dump(each) for each in old], 0
    for node in list(ast.walk(definition)):
        for field in ("body", "orelse", "finalbody"):
            body = getattr(node, field, None)
            if not isinstance(body, list):
                continue
            for i in range(len(body) - len(old), -1, -1):
                if [ast.dump(each) for each in body[i : i + len(old)]] == wanted:
                    body[i : i + len(old)] = new
                    count += 1
    return count


def _replace_expression(definition: ast.AST, old: ast.expr, new: ast.expr) -> int:
    wanted, count = ast.dump(old), 0
    for node in list(ast.walk(definition)):
        for field, value in ast.iter_fields(node):
            values = value if isinstance(value, list) else [value]
            for i, each in enumerate(values):
                if type(each) is type(old) and ast.dump(each) == wanted:
                    count += 1
                    if isinstance(value, list):
                        value[i] = new
                    else:
                        setattr(node, field, new)
    return count


def install_mutant(patch: pytest.MonkeyPatch, mutant: Mutant) -> None:
    """Replace a function's code in place, so that existing references also run the mutant."""
    path, name, tree = apply_mutant(mutant)
    module = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
    found = importlib.import_module(module)
    code = compile(tree, str(path), "exec", dont_inherit=True)
    for part in name.split("."):
        found = vars(found)[part]
        (code,) = (c for c in code.co_consts if isinstance(c, CodeType) and c.co_name == part)
        if not inspect.isclass(found):
            break  # a function's code contains its nested functions
    function = inspect.unwrap(found.fget if isinstance(found, property) else found)
    assert function.__code__.co_qualname == code.co_qualname, f"a decorator hides {name}"
    patch.setattr(function, "__code__", code)


def pytest_collection_finish() -> None:
    install_mutant(pytest.MonkeyPatch(), MUTANTS[os.environ["HARNESS_MUTANT"]])
