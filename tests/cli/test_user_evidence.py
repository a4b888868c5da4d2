"""A user's evidence is free-form JSON, even under a name that built-in checks use too."""

import ast
import importlib
import json
from functools import cache
from pathlib import Path

import pytest

import harness
from harness.cli import run_command
from harness.report.evidence import SHOWN_ELSEWHERE
from harness.results import find_run
from tests.support.exploration import soak

pytestmark = pytest.mark.system

VALUES = [3, ["x"], {"a": 1}, [3], [{"a": 1}], "x"]
WORKLOAD = """
import json
from pathlib import Path

import harness
from harness.generators import Repeat


class Failing:
    def __init__(self, evidence):
        self.evidence = evidence

    def check(self, recorded):
        return harness.Verdict(valid=False, why="its reason", evidence=self.evidence)


class Tickets(harness.Workload):
    name = "tickets"
    always_writes = frozenset({"take"})

    def generator(self):
        return Repeat(lambda rng: ("take", None))

    async def apply(self, connection, op):
        return op.completed("ok", value=await connection.call("INCR", "tickets"))

    def claims(self):
        evidence = json.loads(Path("evidence.json").read_text())
        return {f"mine-{number}": Failing(each) for number, each in enumerate(evidence)}
"""
RUN = "run --target redis-model --env simulated --nodes 1 --rate 20 --time-limit 1 --seed 1"


@cache
def names_in_source() -> list[str]:
    """Return each string with which the source looks something up in a check's evidence."""
    names = set(SHOWN_ELSEWHERE)
    texts = (path.read_text() for path in Path(harness.__file__).parent.rglob("*.py"))
    for tree in (ast.parse(text) for text in texts if "evidence" in text):
        for node in ast.walk(tree):
            match node:
                case (
                    ast.Subscript(value=owner, slice=ast.Constant(str(name)))
                    | ast.Call(ast.Attribute(owner, "get"), [ast.Constant(str(name)), *_])
                    | ast.Call(ast.Name("conforming"), [owner, ast.Constant(str(name)), *_])
                    | ast.Compare(ast.Constant(str(name)), comparators=[owner])
                ) if "evidence" in ast.unparse(owner):
                    names.add(name)
    assert {"findings", "witnesses", "lost", "contradicted_by"} <= names
    return sorted(names)


def assert_fails_with_a_report(evidence: list[dict], capsys) -> None:
    """Run a workload that has a failing check for each item of `evidence`."""
    Path("evidence_workload.py").write_text(WORKLOAD)
    Path("evidence.json").write_text(json.dumps(evidence))
    importlib.invalidate_caches()
    command = [*RUN.split(), "--workload", "evidence_workload:Tickets", "--junit", "junit.xml"]
    assert run_command(command) == 1, (evidence, capsys.readouterr().err)
    run = find_run(Path("results/latest"))
    assert "its reason" in run.report.read_text()
    stored = run.read_results().claims
    assert [stored[f"mine-{n}"].evidence for n in range(len(evidence))] == evidence
    assert run_command(["check", str(run.path), "--json"]) == 1, capsys.readouterr().err


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)


@pytest.mark.parametrize("value", [*VALUES[:3], *map(soak, VALUES[3:])], ids=json.dumps)
def test_any_evidence_fails_the_run_with_a_report(value, capsys):
    """Some readers combine several fields, and others stop at the first field that they find."""
    names = names_in_source()
    evidence = [dict.fromkeys(names, value), *({name: value} for name in names)]
    assert_fails_with_a_report(evidence, capsys)


@pytest.mark.parametrize(("value", "step"), [(3, 1000), *(soak(each, 1) for each in VALUES[:3])])
def test_any_evidence_of_the_only_failed_check_does_too(value, step, capsys):
    """The check that leads the output has further readers."""
    for name in names_in_source()[::step]:
        assert_fails_with_a_report([{name: value}], capsys)
