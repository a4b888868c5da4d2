"""Every built-in check has one definition, and a user's check needs none."""

import ast
import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

import harness
from harness.checkers.guarantees import CLAIM
from harness.checkers.health.crashes import Crashes
from harness.checkers.health.hangs import Responsive
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.cli.commands import run_command
from harness.history.event_types.observations import LOGS, OBSERVATIONS, OPERATIONS, BlindSpot
from harness.history.results import EVIDENCE_CHECKS, Results
from harness.judging.basis import with_basis
from harness.judging.blind_spots import apply_blind_spots
from harness.judging.selection import features_of_run
from harness.judging.violations import violations
from harness.plugins.fuzzers.differential.checker import CHECKS as DIFFERENTIAL_CHECKS
from harness.plugins.fuzzers.differential.checker import NoMismatches
from harness.spec import Spec
from harness.violations import TYPES
from harness.violations.checks import CHECKS, tolerates_data_loss
from harness.violations.titles import title
from tests.support.timelines import timeline

SOURCES = Path(harness.__file__).parent


def check_ids_in_source(path: Path) -> set[str]:
    """Return the ids of the checks that the functions in a source file return.

    The source is parsed, not run, because many checks exist only under certain options, targets or
    faults.
    """
    found = set()
    for function in ast.walk(ast.parse(path.read_text())):
        if not isinstance(function, ast.FunctionDef) or function.returns is None:
            continue
        if ast.unparse(function.returns) != "dict[str, Checker]":
            continue
        for node in ast.walk(function):
            keys = node.keys if isinstance(node, ast.Dict) else []
            keys = [node.slice] if isinstance(node, ast.Subscript) else keys
            found |= {key.value for key in keys if isinstance(key, ast.Constant)}
    return found


@pytest.mark.slow
def test_exactly_the_built_in_checks_have_definitions():
    packages = ("judging", "workloads", "redis", "plugins")
    files = [path for package in packages for path in (SOURCES / package).rglob("*.py")]
    assert {CLAIM, *DIFFERENTIAL_CHECKS}.union(*map(check_ids_in_source, files)) == set(CHECKS)


def test_titles_are_distinct_and_short():
    assert len({each.title for each in CHECKS.values()}) == len(CHECKS)
    assert max(len(each.title) for each in CHECKS.values()) <= 50
    assert title("copies") == "Replicas converge"


def test_a_check_of_a_plug_in_is_titled_by_its_id():
    assert title("no-double_spend") == "No double spend"
    assert title("TTL-bounds") == "TTL bounds"
    assert title("-") == "-"


def test_undecided_check_has_a_neutral_title():
    assert title("copies", decided=False) == "Convergence of replicas"
    neutral = [title(each, decided=False) for each in CHECKS]
    assert len(set(neutral)) == len(neutral)
    verbs = {"is", "are", "no", "match", "matches", "hold", "converge", "only", "never"}
    assert [each for each in neutral if verbs & {*each.lower().split()[:3]}] == []


@pytest.mark.slow
def test_definitions_name_only_what_exists():
    source = "".join(path.read_text() for path in SOURCES.rglob("*.py"))
    classes = re.findall(r"^class (\w+)", source, re.MULTILINE)
    events = re.findall(r'NAME: ClassVar\[str\] = "(.+?)"', source)
    record = SimpleNamespace(asked=None, spec=Spec(), faults=[])
    conditions = {*events, *features_of_run((), None, timeline(), record)}
    for check in CHECKS.values():
        assert set(check.when) <= conditions, check.id
        assert set(check.observes) <= OBSERVATIONS, check.id
        if check.checker or check.observes != (OPERATIONS,) or check.tolerates_data_loss:
            assert classes.count(check.checker) == 1, check.id


@pytest.mark.parametrize("missing", [LOGS, OPERATIONS])
def test_blind_spots_follow_the_checker_under_any_id(missing):
    recorded = timeline((0, BlindSpot(observation=missing, what="")))
    ids = [*CHECKS, "mine"]
    for checker, needed in (
        (Crashes(), LOGS),
        (type("Subclass", (Crashes,), {})(), LOGS),
        (type("Subclass", (Crashes,), {"relies_on": (OPERATIONS,)})(), OPERATIONS),
        (type("Crashes", (), {})(), OPERATIONS),
        (Responsive(), OPERATIONS),
    ):
        passed = dict.fromkeys(ids, Verdict(valid=True, why=""))
        verdicts, _ = apply_blind_spots(passed, dict.fromkeys(ids, checker), recorded)
        assert {v.valid for v in verdicts.values()} == {UNKNOWN if needed == missing else True}


def test_tolerance_of_data_loss_follows_the_checker():
    assert tolerates_data_loss(NoMismatches(DIFFERENTIAL_CHECKS["semantics"]))
    assert tolerates_data_loss(SimpleNamespace(tolerates_data_loss=True))
    assert not tolerates_data_loss(Crashes())


def test_each_finding_has_the_most_specific_basis():
    own = [{"basis": "heuristic"}, {"id": "element-never-pushed"}, {}]
    findings = [{"kind": "k", "sentence": "", "rows": [], **each} for each in own]
    failed = Verdict(valid=False, why="", evidence={"findings": findings})
    verdict = with_basis("responsive", Responsive(), failed)
    results = Results(valid=False, why="", expect="valid", claims={"responsive": verdict})
    records = [each.record() for each in violations(results, timeline())]
    assert [each.basis for each in records] == ["heuristic", "proof", "deadline"]
    assert verdict.basis == "proof"
    assert with_basis("responsive", Responsive(), Verdict(valid=True, why="")).basis is None


@pytest.mark.parametrize("basis", [None, "heuristic"])
def test_a_users_checker_does_not_inherit_the_basis_of_its_id(basis):
    failed = Verdict(valid=False, why="", basis=basis)
    assert with_basis("linearizable", object(), failed).basis == basis


def test_list_describes_the_checks(capsys):
    assert run_command(["list", "checks"]) == 0
    assert set(re.findall(r"^  (\S+)", capsys.readouterr().out, re.MULTILINE)) == set(CHECKS)
    assert run_command(["list", "checks", "performance"]) == 0
    assert "`--max-p99`" in capsys.readouterr().out
    assert run_command(["list", "checks", "staled"]) == 254
    assert "stalled" in capsys.readouterr().err


@pytest.mark.system
def test_a_run_shows_the_basis_of_its_findings(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    run = "run --target memorydb --env simulated --nemesis none --time-limit 2 --seed 1"
    assert run_command([*run.split(), "--max-p99", "0.001ms"]) == 1
    assert re.search(r"invalid +performance: .*basis: deadline", capsys.readouterr().out)
    report = next(tmp_path.rglob("report.html"))
    assert "basis: deadline" in report.read_text()
    results = json.loads(report.with_name("results.json").read_text())
    assert results["claims"]["performance"]["basis"] == "deadline"
    assert [each["basis"] for each in results["violations"]] == ["deadline"]


def test_no_required_check_fails_a_run_by_an_inference() -> None:
    inferring = {id for id, c in CHECKS.items() if (c.role, c.basis) == ("required", "heuristic")}
    assert inferring <= set(EVIDENCE_CHECKS)  # these are valid or unknown, but never invalid
    assert not [id for id, each in TYPES.items() if each.basis == "heuristic"]
