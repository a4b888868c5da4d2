"""Finds the tests that depend on the seed, which are the only ones worth repeating with another.

A test depends on the seed if it reaches `exploration.SEED` or Hypothesis through the top-level
names of the test modules: its decorators, fixtures, helpers and constants. The sources are read
because a decorator such as `parametrize("seed", seeds(3))` leaves no trace in the function.
"""

import ast
import functools
from collections import defaultdict
from pathlib import Path

SOURCES_OF_SEEDS = {"tests.support.exploration.SEED", "hypothesis.given"}


def depends_on_seed(item):
    root = item.config.rootpath
    module = item.module.__name__
    test = item.cls.__name__ if item.cls else item.originalname
    # pytest has no public access to the definitions of a test's fixtures.
    fixtures = [
        each.func for found in item._fixtureinfo.name2fixturedefs.values() for each in found
    ]
    names = [f"{module}.{test}", f"{module}.pytestmark"]
    names += [f"{each.__module__}.{each.__name__}" for each in fixtures]
    return any(_reaches_seed(root, name) for name in names)


@functools.cache
def _reaches_seed(root, name):
    reached, pending = {name}, [name]
    while pending:
        module, _, member = pending.pop().rpartition(".")
        found = _references(root, module).get(member, set()) - reached
        reached |= found
        pending += found
    return not reached.isdisjoint(SOURCES_OF_SEEDS)


@functools.cache
def _references(root, module):
    """Return the qualified names to which each top-level name of a test module refers."""
    path = Path(root, *module.split("."))
    files = [each for each in (path.with_suffix(".py"), path / "__init__.py") if each.is_file()]
    if not module.startswith("tests.") or not files:
        return {}
    tree = ast.parse(files[0].read_text())
    imports = {
        alias.asname or alias.name: f"{node.module}.{alias.name}"
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    references = defaultdict(set, {name: {origin} for name, origin in imports.items()})
    for statement in tree.body:
        used = set()
        for node in ast.walk(statement):
            match node:
                case ast.Attribute(value=ast.Name(id=name), attr=member) if name in imports:
                    used.add(f"{imports[name]}.{member}")
                case ast.Name(id=name):
                    used.add(f"{module}.{name}")
        for name in _defined_names(statement):
            references[name] |= used
    return references


def _defined_names(statement):
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [statement.name]
    names = (node for node in ast.walk(statement) if isinstance(node, ast.Name))
    return [node.id for node in names if isinstance(node.ctx, ast.Store)]
