"""Imports point down the layers and have no cycles."""

from __future__ import annotations

from pathlib import Path

import networkx as nx
import pytest

from tests.support.imports import cycles, graph, upward

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(scope="module")
def drawn() -> nx.DiGraph:
    return graph(ROOT, sorted([*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]))


def test_imports_have_no_cycles(drawn: nx.DiGraph) -> None:
    assert cycles(drawn) == []


def test_every_import_points_down(drawn: nx.DiGraph) -> None:
    assert upward(drawn) == []


def test_harness_never_imports_targets(drawn: nx.DiGraph) -> None:
    wrong = [(a, b) for a, b in drawn.edges if a.startswith("harness") and b.startswith("targets")]
    assert wrong == []


def test_node_and_audit_reach_the_log_through_its_interface(drawn: nx.DiGraph) -> None:
    """Only `processes` assembles the parts of a process; `bugs` replaces some. The target and its
    operator make logs, and say how an audit reads them."""
    allowed = ("targets.memorydb_py.log.", "targets.memorydb_py.processes",
               "targets.memorydb_py.target", "targets.memorydb_py.operator",
               "targets.memorydb_py.bugs")  # fmt: skip
    for a, b in drawn.edges:
        if b.startswith("targets.memorydb_py.log.") and not a.startswith(allowed):
            assert b == "targets.memorydb_py.log.interface", f"{a} imports {b}"


def test_an_engine_is_reached_through_its_protocol(drawn: nx.DiGraph) -> None:
    """The state, execution and values of the Python engine are private: no server imports them."""
    private = ("targets.engine.state", "targets.engine.execution", "targets.engine.values")
    for a, b in drawn.edges:
        if not a.startswith("targets.engine"):
            assert b not in private, f"{a} imports {b}"


def test_servers_import_only_the_host_from_the_harness(drawn: nx.DiGraph) -> None:
    """Servers import only `harness.host`; modules that face the harness import its protocols. All
    may mark points."""
    protocols = (
        "harness.targets", "harness.environments.protocol", "harness.clients",
        "harness.clients.replies", "harness.suggestions", "harness.errors", "harness.host",
        "harness.binaries", "harness.topology", "harness.inputs.credentials",
        "harness.environments.nodes",
        "harness.inputs.addresses", "harness.inputs.typed", "harness.printing",
        "harness.inputs.search_path",
    )  # fmt: skip
    faces_the_harness = {
        "targets.control", "targets.replicated.operator", "targets.replicated.vanilla",
        "targets.replicated.redis_model.target", "targets.memorydb_py.target",
        "targets.memorydb_py.topology", "targets.memorydb_py.configuration",
        "targets.memorydb_py.bugs.hunting", "targets.memorydb_py.audit.auditor",
        "targets.memorydb_py.audit.differences", "targets.memorydb_py.audit.nodes",
        "targets.memorydb_py.audit.record",
        "targets.memorydb_py.deployment", "targets.memorydb_py.specs",
        "targets.memorydb_py.operator",
        "targets.replicated.sentinel", "targets.replicated.cluster", "targets.replicated.moves",
        "targets.replicated.guides", "targets.replicated.discovery", "targets.replicated.binaries",
        "targets.replicated.owners", "targets.replicated.repair",
            "targets.replicated.command", "targets.replicated.durability", "targets.operated",
        "targets.replicated.evictions", "targets.replicated.listed",
        "targets.replicated.balancer", "targets.replicated.promises",
    }  # fmt: skip
    model = {"targets.engine.model", "targets.engine.model_recorded"}
    for a, b in drawn.edges:
        if not a.startswith("targets") or not b.startswith("harness"):
            continue
        if b in ("harness", "harness.renamed", "harness.points"):  # which import nothing
            continue
        if a in faces_the_harness:
            assert b in protocols, f"{a} imports {b}"
        elif a in model:
            assert b.startswith(("harness.models", "harness.history", "harness.host")), (a, b)
        else:
            assert b == "harness.host", f"{a} imports {b}"


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("from harness.nemesis import kill\n", "cycle"),
        ("def late():\n    from harness.nemesis.kill import Kill\n", "cycle"),
        ("from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import harness.nemesis.kill\n",
         "cycle"),
        ("from harness.campaign import run\n", "up"),
    ],
)  # fmt: skip
def test_a_planted_import_is_found(tmp_path: Path, text: str, found: str) -> None:
    """In a copy of harness.nemesis, `system`, which `kill` imports, gets one more import."""
    package = tmp_path / "harness" / "nemesis"
    package.mkdir(parents=True)
    for path in sorted((ROOT / "harness" / "nemesis").glob("*.py")):
        (package / path.name).write_text(path.read_text())
    (tmp_path / "harness" / "campaign.py").write_text("")
    files = sorted(tmp_path.rglob("*.py"))
    assert cycles(graph(tmp_path, files)) == upward(graph(tmp_path, files)) == []
    system = package / "system.py"
    system.write_text(system.read_text() + text)
    if found == "cycle":
        assert any("harness.nemesis.kill" in cycle for cycle in cycles(graph(tmp_path, files)))
    else:
        assert upward(graph(tmp_path, files)) == ["harness.nemesis.system imports harness.campaign"]


def test_judging_looks_up_nothing_by_name(drawn: nx.DiGraph) -> None:
    """The verdict of a run depends on what it recorded, not on the code that there is now."""
    judging = [module for module in drawn if module.startswith("harness.judging")]
    used = {used for module in judging for used in drawn.successors(module)}
    assert not used & {"harness.registry", "harness.targets", "harness.nemesis.catalogue"}


def test_a_run_is_resolved_before_it_begins(drawn: nx.DiGraph) -> None:
    """Phases get classes, faults and the write concern; none of them looks up a name."""
    by_name = {"harness.registry", "harness.nemesis.catalogue"}
    running = [module for module in drawn if module.startswith("harness.running")]
    found = {module for module in running if by_name & set(drawn.successors(module))}
    assert found == {"harness.running.resolving"}


def test_a_checker_that_imports_a_target_is_found(tmp_path: Path) -> None:
    package = tmp_path / "harness" / "checkers"
    package.mkdir(parents=True)
    (tmp_path / "harness" / "targets.py").write_text("")
    (package / "one.py").write_text("from harness.targets import Target\n")
    files = sorted(tmp_path.rglob("*.py"))
    assert upward(graph(tmp_path, files)) == ["harness.checkers.one imports harness.targets"]
