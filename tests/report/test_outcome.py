"""Pages and tables lead with what set the exit code, and say each thing once."""

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.linearizability.checker import check
from harness.checkers.scope import scope_of
from harness.history import NEMESIS, History, Op
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import (
    CauseRecord,
    Design,
    FailoverRecord,
    NodeCoverage,
    Results,
    Scope,
    Verdict,
)
from harness.history.schema.requirements import AppliedRule, Requirements
from harness.judging.expected_loss import expected_loss_warnings
from harness.judging.headline import with_headlines
from harness.models.register import Register
from harness.report.advice import advice
from harness.report.data import document
from harness.report.overview import failure_signature, write_overview
from harness.report.page import render
from harness.report.pooled.layout import lay_out
from harness.report.pooled.sample import Sample
from harness.report.pooled.table import Row, Scenario, Table
from harness.results.listing import Entry
from harness.spec import APPLICATION, Spec
from tests.support.runs.samples import RECORD

CAUSE = "Replication is asynchronous."
FAILOVER = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1, at_risk=1)
TESTED = Scope(operations={"read": 1}, nodes=NodeCoverage(), faults={}, failovers=[FAILOVER])


def history_of(*rows: tuple[int | str, str, Any, Any]) -> History:
    """Return successful operations, each as (process, function, argument, result)."""
    history = History()
    for process, f, argument, result in rows:
        for type, value in (("invoke", argument), ("info" if process == NEMESIS else "ok", result)):
            history.append(
                Op(len(history), len(history) * 10**8, type, process, f, value, node="n1")
            )
    return history


LOST_WRITE = history_of(
    (0, "write", ["k", 7], ["k", 7]),
    (NEMESIS, "start-failover", {"number": 0}, {"did": {"new": "n2"}}),
    (NEMESIS, "final", None, None),
    (1, "read", ["k", None], ["k", None]),
)


def lost_write_results(*, judged: bool = True, **fields: Any) -> Results:
    claims = {
        "linearizable": replace(check(LOST_WRITE, Register(), independent=True), judged=judged),
        "coverage": Verdict(valid=True, why="enough"),
    }
    results = Results(valid=not judged, why="lost", expect="valid", claims=claims, tested=TESTED)
    results.cause = CauseRecord(design=Design.ALLOWED, by_failover=True)
    return with_headlines(replace(results, **fields), Recorded(LOST_WRITE))


def page_of(results: Results, record: RunRecord = RECORD) -> str:
    page = render(document(record, results, Recorded(LOST_WRITE, record)), Path("results/x"))
    return page.partition('<template id="document"')[0]


def header_of(page: str) -> str:
    return page[page.index('<header class="head"') : page.index("</header>")]


GATE = Requirements(gate=("linearizable",))


@pytest.mark.parametrize(
    ("fields", "applied", "tags"),
    [
        ({}, {}, [("invalid", "invalid")]),
        ({"judged": False}, {}, [("valid", "valid")]),
        (
            {"judged": False, "requirements": GATE},
            {},
            [("invalid", "failed")],
        ),
        (
            {"judged": False},
            {"gate": GATE.gate},
            [("invalid", "failed")],
        ),
        ({}, {"known": GATE.gate}, [("valid", "passed"), ("measured", "verdict: invalid")]),
        ({"expect": "invalid"}, {}, [("valid", "passed"), ("measured", "verdict: invalid")]),
    ],
)
def test_the_title_the_first_tag_and_the_bar_follow_the_exit_code(fields, applied, tags) -> None:
    page = page_of(lost_write_results(**fields), replace(RECORD, applied=AppliedRule(**applied)))
    header, (tone, label) = header_of(page), tags[0]
    assert re.findall(r'class="tag (\w+)">([^<]*)<', header) == tags
    assert f"--mark: var(--{tone})" in header
    assert f"<title>{label}" in page
    assert "1 failover occurred" in header
    assert ('aria-label="Counterexample"' in page) == (label != "valid")


def test_the_first_diagram_belongs_to_the_check_that_failed_the_gate() -> None:
    results = lost_write_results(requirements=Requirements(gate=("second",)))
    results.claims["second"] = results.claims["linearizable"]
    shown = document(RECORD, results, Recorded(LOST_WRITE))
    assert [group.claim for group in shown.explained] == ["second", "linearizable"]
    assert shown.has_counterexample


def test_the_main_limit_is_stated_once_in_the_header() -> None:
    tested, limit = replace(TESTED, failovers=[]), "no failover occurred"
    results = lost_write_results(judged=False, tested=tested)
    results = replace(results, headline=f"No violations; {limit}", untested=[limit, "no crash"])
    page = page_of(results)
    assert header_of(page).count(limit) == 1
    assert "no crash" in page


def test_the_cause_of_a_loss_is_stated_once() -> None:
    record, results = replace(RECORD, remedies=[CAUSE]), lost_write_results()
    results.warnings = [*expected_loss_warnings(results, record, fenced=False), "another warning"]
    assert len(results.warnings) == 2
    page = page_of(results, record)
    assert page.count("asynchronous") == 1
    assert page.index(CAUSE) < page.index("Next steps") < page.index("If you accept this loss")
    assert "another warning" in page


@pytest.mark.parametrize("remedies", [[], [CAUSE]])
def test_single_faults_are_suggested_only_while_the_cause_is_unknown(remedies: list[str]) -> None:
    record = replace(
        RECORD,
        spec=Spec(nemesis="partition,failover"),
        faults=["partition", "failover"],
        follow_ups={"only partition": {"nemesis": "partition"}},
        remedies=remedies,
    )
    steps = advice(record, lost_write_results())
    assert any("only partition faults" in each.text for each in steps) == (not remedies)


class Keyless:
    reads = frozenset({"read"})

    def keys_of(self, op: Op, /) -> list[str]:
        return []


@pytest.mark.parametrize(
    ("spec", "load"),
    [
        (
            Spec(workload=APPLICATION, application="app"),
            "1 successful operation by the application",
        ),
        (Spec(workload=APPLICATION), "1 successful operation by the application"),
        (Spec(workload="set", driver="redis-py"), "1 successful operation by 10 callers"),
        (Spec(), "2 successful operations by 10 clients"),
    ],
)
def test_final_reads_count_only_for_a_workload(spec: Spec, load: str) -> None:
    record = replace(RECORD, spec=spec)
    recorded = Recorded(LOST_WRITE, record)
    results = lost_write_results(judged=False, tested=scope_of(recorded, Keyless(), ["n1"]))
    page = page_of(results, record)
    assert load in page
    assert ("includes 1 final read by the harness" in page) == spec.is_recorded


RUN = Entry(
    path="a",
    test="t",
    target="redis",
    version="7",
    workload="set",
    nemesis="kill",
    seed=1,
    started="",
    verdict="valid",
)
FAILED_GATE = replace(RUN, label="failed", tone="invalid", gate="failed", gate_checks=["loss"])
ACCEPTED = replace(RUN, verdict="invalid", label="passed", tone="valid", failed=["set"])
UNEXPECTEDLY_VALID = replace(RUN, label="failed", tone="invalid", outcome="valid, but it fails")


@pytest.mark.parametrize("run", [FAILED_GATE, ACCEPTED, UNEXPECTEDLY_VALID])
def test_an_overview_has_only_the_colour_of_the_exit_code(run: Entry, tmp_path: Path) -> None:
    table = Table([Scenario("kill", [Row("redis", [Sample(run)])])])
    write_overview(tmp_path / "index.html", table, title="matrix")
    page = (tmp_path / "index.html").read_text()
    colours = re.findall(r'(?:class="tag |class="grid-mark |--mark: var\(--)(\w+)', page)
    assert set(colours) == {run.tone, "measured"}
    assert f"<h1>matrix: 1 {run.label} (verdicts: 1 {run.verdict}" in page
    assert lay_out(table).sections[0].headings[:2] == ["passed", "valid"]


def test_accepted_failures_are_not_grouped_with_other_failures() -> None:
    failed = replace(ACCEPTED, label="invalid", tone="invalid")
    assert failure_signature(failed) != failure_signature(ACCEPTED)
    required = replace(RUN, label="failed", tone="invalid", application="failed")
    required = replace(required, application_checks=["application"])
    optional = replace(required, label="passed", tone="valid")
    assert failure_signature(required) != failure_signature(optional)


def test_verdict_cells_lead_with_the_outcome() -> None:
    runs = [replace(run, lost=1) for run in (FAILED_GATE, ACCEPTED, RUN)]
    results = Results(valid=False, why="", expect="", claims={"loss": Verdict(valid=False, why="")})
    rows = [Row(str(i), [Sample(run, results)]) for i, run in enumerate(runs)]
    failed, accepted, _ = lay_out(Table([Scenario("kill", rows)])).sections[0].blocks[0].lines
    assert [cell[:2] for cell in failed.cells[:2]] == [("0 of 1", "invalid"), ("1 of 1", "")]
    assert [cell[:2] for cell in accepted.cells[:2]] == [("1 of 1", "valid"), ("0 of 1", "")]
    assert "invalid" not in [cell.tone for cell in accepted.cells]
