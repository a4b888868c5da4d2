"""Tests the principal results, and the outputs and comparisons that are built from them."""

import json
import re
from pathlib import Path
from urllib.parse import unquote

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.campaigns.matrix import Cell
from harness.cli.commands import run_command
from harness.cli.output import matrix, screen
from harness.cli.output.results import Outputs
from harness.history import History
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.judging import principal
from harness.registry import load, names
from harness.report.overview import failure_signature
from harness.report.pooled.conditions import fairness_remarks
from harness.report.pooled.sample import read_sample
from harness.report.staleness import staleness_plot
from harness.results import Run
from harness.results.listing import entries
from harness.spec import Spec
from harness.violations.checks import CHECKS
from harness.workloads.base import Workload
from harness.workloads.register import Register


def describe(name: str, valid, evidence: dict) -> str:
    checks = {name: Verdict(valid=valid, why="why", evidence=evidence)}
    return principal.summarize({name: "Label"}, checks)[0].text


@pytest.mark.slow
def test_every_workload_declares_known_checks() -> None:
    for name in names("harness.workloads"):
        declared = load("harness.workloads", name).principal
        assert len(set(declared.values())) >= 2, name
        assert declared.keys() <= CHECKS.keys(), name


@pytest.mark.parametrize("kind", [Workload, Register])
def test_a_users_workload_leads_with_its_first_checks(kind) -> None:
    own = ["no-gaps", "b", "c", "d"]
    checks = {name: Verdict(valid=True, why="") for name in [*own, "availability"]}
    results = Results(valid=True, why="", expect="valid", claims=checks)
    found = principal.with_principal_results(results, kind, own, Recorded(History()))
    assert [each.label for each in found.principal] == ["No gaps", "B", "C"]


@pytest.mark.parametrize("evidence", [{}, {"count": 3}])
def test_outcomes_are_distinct_whatever_the_evidence(evidence) -> None:
    for name in CHECKS:
        assert describe(name, "unknown", evidence) == "unknown"
        assert describe(name, True, evidence) != describe(name, False, evidence)


def test_rounding_hides_no_stale_read_and_no_outage() -> None:
    nodes = {"n2": {"missed": 1, "reads": 5000, "lag_ms": {"max": 1800}}}
    lag = "worst lag behind retained writes at least 1.8 s"
    assert describe("staleness", True, nodes) == f"under 1% stale; {lag}"
    assert describe("availability", True, {"available": 0.9999}) == "99.9% of the time"


@pytest.mark.parametrize("width", [30, 80, 200])
@pytest.mark.parametrize("targets", [1, 2, 3, 7])
def test_a_table_fits_the_terminal_and_keeps_every_cell(width, targets, monkeypatch) -> None:
    monkeypatch.setattr(screen, "is_terminal", lambda: True)
    monkeypatch.setenv("COLUMNS", str(width))
    lines = screen.table_lines([["label", *(f"t{n} " * 15 for n in range(targets))]])
    assert max(map(len, lines)) <= width
    assert all(" ".join(lines).count(f"t{n}") == 15 for n in range(targets))


@pytest.fixture(scope="module")
def folder(tmp_path_factory) -> Path:
    """Run two targets in which n2 is isolated, and then promoted."""
    root = tmp_path_factory.mktemp("compared")
    grudge = {"replica 1": ["primary", "replica 2", "az1", "az2", "az3"], "primary": ["replica 1"]}
    for target in ("redis-model", "memorydb"):
        links = {
            node: [each for each in peers if target == "memorydb" or "az" not in each]
            for node, peers in grudge.items()
        }
        cut = {"kind": "one", "grudge": links}
        faults = (
            PlannedFault(at_s=0.5, fault="partition", arguments=cut, until_s=1.5),
            PlannedFault(at_s=2, fault="partition", arguments=cut, until_s=3),
            PlannedFault(at_s=2.5, fault="failover", until_s=3),
        )
        spec = Spec(
            target=target,
            environment="simulated",
            workload="replica-reads",
            nodes=3,
            time_limit_s=4,
            rate=100,
            seed=1,
        )
        pipeline.execute(spec, Run(root / target), plan=Plan(faults=faults))
        Run(root / target).write_results(pipeline.judge(Run(root / target)).results)
    return root


@pytest.mark.system
def test_every_output_has_the_same_results(folder, tmp_path, capsys) -> None:
    run = Run(folder / "memorydb")
    results = run.read_results()
    assert str(results.principal[0]) == "Primary reads: linearizable"
    printed = []
    for form in ("text", "json", "line"):
        outputs = Outputs(form=form, summary=tmp_path / "summary.md")
        outputs.add(outputs.announce_runs("run"), results, run)
        printed.append(capsys.readouterr().out)
    text, as_json, quiet = printed
    for number, each in enumerate(results.principal):
        assert text.splitlines()[2 + number].endswith(str(each))
        assert json.loads(as_json)["principal"][number]["text"] == each.text
        assert str(each) in (tmp_path / "summary.md").read_text()
        assert each.label not in quiet


@pytest.mark.system
def test_the_plot_peaks_where_the_partition_ends(folder) -> None:
    checked = pipeline.judge(Run(folder / "redis-model"))
    plot = staleness_plot(checked.results, checked.recorded)
    assert max(peak for own in plot.replicas.values() for _, peak in own) == pytest.approx(100)
    bucket, _ = max(plot.replicas["n2"], key=lambda point: point[1])
    assert 1.2 < bucket / plot.buckets * checked.recorded.ended_at / 1e9 < 1.8
    assert f"retained writes at least {plot.top}" in checked.results.principal[1].text


@pytest.mark.system
def test_a_comparison_links_failures_and_names_unequal_faults(folder, capsys) -> None:
    found = [replace(each, test=each.target) for each in entries(folder)]
    absent = Cell("<absent>", "replica-reads", found[0].nemesis, 1, ()).error_entry("no server")
    matrix.report_matrix([*found, absent], folder, Outputs(), ["redis-model", "memorydb"])
    out, page = " ".join(capsys.readouterr().out.split()), (folder / "index.html").read_text()
    assert "<absent> 0 of 1 not measured" in out
    assert "<absent>: no verdict in 1 of 1 run." in out
    for text in (out, page):
        assert "forced on redis-model, but a planned handover on memorydb" in text
    assert set(re.findall(r'href="(\S+)/report.html#', unquote(page))) == {"redis-model"}
    assert "<absent>" not in page
    record = Run(folder / "memorydb").read_record()
    assert not list(fairness_remarks({"one": record, "other": record}))


@pytest.mark.system
def test_a_failed_result_links_to_its_own_evidence(folder) -> None:
    sample = read_sample(entries(folder / "redis-model")[0], folder / "redis-model")
    results = sample.results
    assert sample.anchor_of("loss") == "violation-linearizable-lost-write"
    assert sample.anchor_of("converged") == "check-converged"
    results.violations.append(replace(results.violations[0], claim="converged", id="other"))
    assert sample.anchor_of("converged") == "violation-converged-other"
    assert run_command(["report", str(folder / "redis-model")]) == 0
    page = Run(folder / "redis-model").report.read_text()
    for anchor in (sample.anchor_of("loss"), "check-converged"):
        assert page.count(f'id="{anchor}"') == 1


@pytest.mark.system
def test_a_listing_names_the_deliberate_bug(folder, tmp_path) -> None:
    record = Run(folder / "memorydb").read_record()
    Run(tmp_path).write_record(replace(record, spec=replace(record.spec, bug="reads-not-held")))
    assert "with --bug reads-not-held" in failure_signature(entries(tmp_path)[0])


@pytest.mark.parametrize(
    ("name", "valid", "evidence", "text"),
    [
        ("converged", False, {"within_s": 1, "keys": 2}, "did not converge"),
        ("sessions", False, {"ladder": []}, "violated"),
        ("sessions", True, {"ladder": []}, "no violations"),
        ("availability", False, {"available": 0.5}, ", with an outage above the limit"),
    ],
)
def test_a_phrase_states_a_failure_whatever_its_figures(name, valid, evidence, text) -> None:
    assert describe(name, valid, evidence).endswith(text)
