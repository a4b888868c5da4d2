"""Imports form no cycle. `lint-imports` checks the layers, which pyproject.toml defines."""

from __future__ import annotations

import grimp
import networkx as nx


def test_imports_have_no_cycles() -> None:
    """import-linter's `acyclic_siblings` treats each subpackage as one node, so it rejects packages
    of one layer that use each other's modules, and misses cycles through an `__init__`."""
    imports = grimp.build_graph("harness", "targets", cache_dir=None)
    modules = imports.modules - {"harness"}  # whose exports are lazy
    assert len(modules) > 200
    graph = nx.DiGraph(
        (module, imported)
        for module in modules
        for imported in imports.find_modules_directly_imported_by(module)
    )
    assert [sorted(each) for each in nx.strongly_connected_components(graph) if len(each) > 1] == []
