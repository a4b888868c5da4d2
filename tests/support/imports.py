"""The import graph of the sources: which module imports which, and the layer of each."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Mapping
from pathlib import Path

import networkx as nx

# From the top down; a module may import those of its own layer and of the layers below. A name
# that ends in "." is a package.
LAYERS: tuple[tuple[str, ...], ...] = (
    ("harness.__main__", "harness.cli.", "harness.pytest_plugin", "harness.earlier"),
    ("harness.demo.", "harness.bench.", "harness.hunt.", "harness.serve.", "harness.testing."),
    ("harness.campaign",),
    ("harness.running.", "harness.report.", "harness.judging."),
    ("harness.workloads.", "harness.probes."),
    ("harness.checkers.", "harness.nemesis.", "harness.generators", "harness.clients.",
     "harness.targets", "harness.recording."),
    ("harness.models.", "harness.formats.", "harness.environments."),
    ("harness.history.", "harness.simulation.", "harness.results.", "harness.violations.",
     "harness.recording.frames"),
    ("harness.host", "harness.spec", "harness.topology", "harness.streams", "harness.registry",
     "harness.binaries", "harness.errors", "harness.verdicts", "harness.printing",
     "harness.options", "harness.place", "harness.points", "harness.suggestions",
     "harness.renamed", "harness.drivers.", "harness.inputs.", "harness.native.", "harness"),
)  # fmt: skip
TARGET_LAYERS: tuple[tuple[str, ...], ...] = (
    ("targets.memorydb_py.__main__", "targets.memorydb_py.arguments",
     "targets.replicated.redis_model.__main__",
     "targets.operated", "targets.redis_model.", "targets.vanilla", "targets.command_model",
     "targets.replicated.sentinel", "targets.replicated.cluster"),
    ("targets.memorydb_py.target", "targets.replicated.redis_model.target",
     "targets.replicated.vanilla"),
    ("targets.memorydb_py.operator", "targets.memorydb_py.deployment",
     "targets.memorydb_py.specs"),
    ("targets.memorydb_py.bugs.", "targets.memorydb_py.audit.",
     "targets.replicated.redis_model.bugs"),
    ("targets.replicated.command",),
    ("targets.replicated.operator", "targets.memorydb_py.processes",
     "targets.memorydb_py.configuration", "targets.memorydb_py.topology"),
    ("targets.control", "targets.replicated.lineage",
     "targets.replicated.guides", "targets.replicated.moves",
     "targets.replicated.discovery", "targets.replicated.binaries", "targets.replicated.owners",
     "targets.replicated.durability", "targets.replicated.repair",
     "targets.replicated.balancer", "targets.replicated.promises",
     "targets.replicated.evictions", "targets.replicated.listed", "targets.replicated.atomic",
     "targets.memorydb_py.node.commands.",
     "targets.replicated.redis_model.commands"),
    ("targets.memorydb_py.node.", "targets.replicated.redis_model."),
    ("targets.memorydb_py.snapshots.",),
    ("targets.memorydb_py.slots.moves",),
    ("targets.memorydb_py.replay", "targets.memorydb_py.entries"),
    ("targets.memorydb_py.log.", "targets.memorydb_py.slots.", "targets.memorydb_py.slots",
     "targets.memorydb_py",
     "targets.replicated"),
    ("targets.servers.", "targets.memorydb_py.invariants"),
    ("targets.engine.", "targets.bugs", "targets"),
)  # fmt: skip
# Within their layer, checkers judge what was recorded, and must not import what produced it.
BLIND = ("harness.checkers", "harness.models")
UNSEEN_BY_CHECKERS = (
    "harness.environments", "harness.clients", "harness.targets", "harness.nemesis",
    "harness.generators", "harness.simulation",
)  # fmt: skip


def module(path: Path, root: Path) -> str:
    parts = path.relative_to(root).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def graph(root: Path, files: Iterable[Path]) -> nx.DiGraph:
    """Return the modules with an edge to each one that they import, be it at the top, in a
    function, or for type checkers only. The lazy exports of `harness` are left out."""
    names = {module(path, root): path for path in files}
    drawn = nx.DiGraph()
    drawn.add_nodes_from(names)
    for name, path in names.items():
        if name == "harness":
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            for imported in _imported(node, names):
                if imported != name:
                    drawn.add_edge(name, imported)
    return drawn


def _imported(node: ast.AST, names: Mapping[str, Path]) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names if alias.name in names]
    if isinstance(node, ast.ImportFrom) and node.module and node.level == 0:
        found = []
        for alias in node.names:
            full = f"{node.module}.{alias.name}"
            found.append(full if full in names else node.module)
        return [each for each in found if each in names]
    return []


def cycles(drawn: nx.DiGraph) -> list[list[str]]:
    """Return the groups of modules that import each other, directly or indirectly."""
    return sorted(sorted(c) for c in nx.strongly_connected_components(drawn) if len(c) > 1)


def layer(name: str) -> int:
    """Return a module's layer, counted from the top, targets above harness; raise KeyError for a
    module without one. A module that is listed itself takes precedence over its package."""
    layers = TARGET_LAYERS + LAYERS
    for number, names in enumerate(layers):
        if name in names:
            return number
    for number, names in enumerate(layers):
        if any(each.endswith(".") and f"{name}.".startswith(each) for each in names):
            return number
    raise KeyError(name)


def upward(drawn: nx.DiGraph) -> list[str]:
    """Return the imports of higher layers, and those that checkers must not have."""
    wrong = []
    for a, b in sorted(drawn.edges):
        blind = a.startswith(BLIND) and b.startswith(UNSEEN_BY_CHECKERS)
        if blind or layer(b) < layer(a):
            wrong.append(f"{a} imports {b}")
    return wrong
