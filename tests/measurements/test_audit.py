"""Every output states the figures that the auditor recomputes from the history."""

import ast
import html
import json
import re
import sys
from pathlib import Path

import pytest

from harness import pipeline
from harness.cli import run_command
from harness.cli.output.results import Outputs
from harness.results import Run
from tests.measurements import auditor
from tests.measurements.auditor import tables
from tests.measurements.auditor.figures import audit
from tests.measurements.auditor.rounding import nearest
from tests.measurements.auditor.sentences import NUMBER, audit_sentences
from tests.support.exploration import seeds
from tests.support.runs.archives import unpack_archive

pytestmark = pytest.mark.system

OPTIONS = "--env simulated --rate 60 --time-limit 8s --rest 1s --hold 4s --timeout 0.5s"
# The faults of each target, with its further options.
FAULTS = {
    "redis-model": ["partition-primary,failover", "kill"],
    "memorydb": ["partition-primary", "kill", "pause"],
    "redis --nodes 1": ["kill", "pause"],
    "sentinel": ["partition-primary", "kill", "pause"],
    "cluster --nodes 6": ["partition-primary", "kill"],
}
IN_CI = {
    ("redis-model", "partition-primary,failover", "register"),
    ("memorydb", "pause", "replica-reads"),
    ("redis --nodes 1", "kill", "set"),
    ("sentinel", "kill", "register"),
    ("cluster --nodes 6", "partition-primary", "set"),
}
APPLICATIONS = Path(__file__).parents[1] / "stored/pass-rules-4810e0437.tar.xz"
MATRIX = """
env = "simulated"
env-option.zones = "2ms"
workload = "{workload}"
nemesis = "partition-primary,failover"
rate = 60
timeout = "0.25s"
time-limit = "4s"
rest = "0.7s"
hold = "1.5s"

[variants.Redis]
target = "redis-model"

[variants.MemoryDB]
target = "memorydb"
"""


def cases():
    for target, faults in FAULTS.items():
        for fault in faults:
            for workload in "set", "register", "replica-reads":
                if (target, workload) != ("redis --nodes 1", "replica-reads"):
                    is_model = target in ("redis-model", "memorydb")
                    marks = [] if is_model else [pytest.mark.simulated_servers]
                    marks += [] if (target, fault, workload) in IN_CI else [pytest.mark.soak]
                    yield pytest.param(target, fault, workload, marks=marks)


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def assert_json_agrees(results, figures):
    tested, checks = results["tested"], results["claims"]
    assert tested["operations"] == figures["operations"]
    assert tested.get("unsuccessful", 0) == figures["unsuccessful"]
    injected = {name: each["injected"] for name, each in tested["faults"].items()}
    assert {name: count for name, count in injected.items() if count} == figures["faults"]
    assert [(each["shard"], each["old"], each["new"]) for each in tested.get("failovers", ())] == [
        (each.shard, each.old, each.new) for each in figures["promotions"]
    ]
    times = [each["at_s"] for each in tested.get("failovers", ())]
    assert times == [each.followed for each in figures["promotions"]]
    shares = checks["availability"]["evidence"]
    assert nearest(f"{shares['without_kept_write_s']:.3f}", figures["outage_s"])
    assert shares["without_kept_write_is_open"] == figures["outage"].is_open
    if figures["history"].is_application:
        writes = checks["kept-writes"]["evidence"]["writes"]
        assert (writes["lost"], writes["acknowledged"]) == (
            figures["lost"],
            figures["acknowledged"],
        )
        return
    assert tested.get("writes_at_risk", 0) == figures["at_risk"]
    stored = {
        "readable_percent": 100 * shares["read_available"],
        "writable_percent": 100 * shares.get("kept_write_available", shares["write_available"]),
        "under_faults_percent": 100 * shares["fault_share"],
        "ops_per_s": checks["performance"]["evidence"]["ops_per_s"],
    }
    if "lost" in figures:
        stored |= {name: checks["loss"]["evidence"][name] for name in ("lost", "acknowledged")}
    if "stale" in figures:
        nodes = checks["staleness"]["evidence"].values()
        counts = {
            "reads": "replica_reads",
            "missed": "stale",
            "refused": "refused",
            "missed_writes": "missed_writes",
        }
        stored |= {name: sum(node[field] for node in nodes) for field, name in counts.items()}
        stored["replica_lag_ms"] = max(node["lag_ms"]["max"] for node in nodes)
    assert stored == pytest.approx({name: tables.as_stored(name, figures[name]) for name in stored})


def assert_outputs_agree(folder, terminal, capsys):
    figures = audit(folder)
    printed = audit_sentences(terminal, figures)
    assert (printed.wrong, printed.unaudited) == ([], []), terminal
    assert "failovers" in printed.figures
    assert ("outage" in printed.figures) == (round(figures["outage_s"], 1) > 0), terminal

    page = (folder / "report.html").read_text()
    tooltips = map(html.unescape, re.findall(r'title="([^"]*)"', page))
    reported = audit_sentences("\n".join([tables.visible_text(page), *tooltips]), figures)
    assert reported.wrong == []
    assert reported.figures >= printed.figures - {"story"}

    results = json.loads((folder / "results.json").read_text())
    assert_json_agrees(results, figures)
    rows = [
        f"{each['label']}: {each['text']}"
        for each in results["principal"] + results["measurements"]
    ]
    stored = audit_sentences("\n".join([results["headline"], *rows]), figures)
    assert stored.wrong == []
    assert ("outage" in stored.figures) == ("outage" in printed.figures)

    assert run_command(["compare", str(folder), str(folder)]) == 0
    cells = tables.terminal_cells(capsys.readouterr().out, ["before", "after"])
    columns, wrong = tables.audit_cells(cells, {"before": [figures], "after": [figures]})
    assert wrong == []
    assert "outage_s" in columns


@pytest.mark.parametrize("seed", seeds(1, nightly=3))
@pytest.mark.parametrize(("target", "fault", "workload"), [*cases()])
def test_the_outputs_of_a_run_agree_with_its_audit(target, fault, workload, seed, capsys):
    command = (
        f"run {OPTIONS} --target {target} --nemesis {fault} --workload {workload} --seed {seed}"
    )
    assert run_command(command.split()) in (0, 1, 2)
    assert_outputs_agree(Path("results/latest").resolve(), capsys.readouterr().out, capsys)


@pytest.mark.parametrize("sample", ["config", "config-findings", "compose-snapshots", "may-lose"])
def test_the_outputs_of_an_application_agree_with_its_audit(sample, tmp_path, capsys):
    (folder,) = unpack_archive(APPLICATIONS, tmp_path).glob(f"{sample}/*/2*")
    run_command(["check", str(folder)])
    headline = json.loads((folder / "results.json").read_text())["headline"]
    assert capsys.readouterr().out.partition("\n")[0].endswith(f"  {headline}")
    run_command(["report", str(folder)])
    capsys.readouterr()
    checked, outputs = pipeline.judge(Run(folder)), Outputs()
    outcome = outputs.add(outputs.announce_runs("run"), checked.results, checked.run)
    outputs.print_closing_line(outcome.code)
    assert_outputs_agree(folder, capsys.readouterr().out, capsys)


@pytest.mark.parametrize("workload", ["replica-reads", pytest.param("set", marks=pytest.mark.soak)])
def test_the_tables_of_a_matrix_agree_with_the_audits_of_its_runs(workload, capsys):
    Path("test.toml").write_text(MATRIX.format(workload=workload))
    assert run_command(["matrix", "test.toml", "--runs", "3", "--summary", "summary.md"]) == 1
    (folder,) = Path("results/matrix").glob("2*")
    (scenario,) = json.loads((folder / "comparison.json").read_text())["scenarios"]
    audits = {
        row["name"]: [audit(folder / run["path"]) for run in row["runs"]]
        for row in scenario["rows"]
    }
    assert all(run["lost"] for run in audits["Redis"])
    assert not any(run["lost"] for run in audits["MemoryDB"])
    for row in scenario["rows"]:
        for name in row["figures"].keys() & tables.COLUMNS.values():
            expected = tables.pooled(name, audits[row["name"]])
            assert expected, name
            stored = {field: row["figures"][name][field] for field in expected}
            assert stored == pytest.approx(expected), (row["name"], name)
    rows = list(audits)
    for cells in (
        tables.terminal_cells(capsys.readouterr().out, rows),
        tables.markdown_cells(Path("summary.md").read_text(), rows),
        tables.html_cells((folder / "index.html").read_text(), rows),
    ):
        columns, wrong = tables.audit_cells(cells, audits)
        assert wrong == []
        assert columns >= {"writes_lost", "outage_s", "writable_percent", "write_other_zones_ms"}


def test_the_auditor_notices_each_changed_or_added_figure(capsys):
    command = f"run {OPTIONS} --target redis-model --nemesis partition-primary,failover --seed 1"
    run_command([*command.split(), "--workload", "replica-reads"])
    terminal, figures = capsys.readouterr().out, audit(Path("results/latest"))
    lines = [line for line in terminal.splitlines() if re.match(r" +result ", line)]
    numbers = [(line, match) for line in lines for match in NUMBER.finditer(line)]
    assert len(numbers) >= 5
    for line, match in numbers:
        changed = match[0][:-1] + str((int(match[0][-1]) + 2) % 10)
        assert audit_sentences(line, figures).wrong == []
        assert audit_sentences(line[: match.start()] + changed + line[match.end() :], figures).wrong
    assert audit_sentences("  result    Longest stall: 3 s", figures).unaudited


def test_the_auditor_imports_only_the_standard_library():
    imported = set()
    for path in Path(auditor.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                imported |= {each.name for each in node.names}
            elif isinstance(node, ast.ImportFrom) and node.level != 1:
                imported.add("." * node.level + (node.module or ""))
    assert "json" in imported
    assert {name.partition(".")[0] for name in imported} <= sys.stdlib_module_names - {"importlib"}
