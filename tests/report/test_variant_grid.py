"""A configuration's output begins with a grid, which says "kept" only with evidence."""

import re

import pytest
from msgspec.structs import replace

from harness.cli.output import screen
from harness.history.results import FailoverRecord
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.report.pooled.table import Row, Scenario, Table
from harness.report.variant_grid import Answer, answer_of
from harness.results.listing import entries
from tests.support.variant_tables import (
    EVICTED,
    NAMES,
    NO_FAILOVER,
    pooled,
    printed,
    row,
    store,
    with_verdict,
)


def answer(**scenarios: list[Row]) -> Answer:
    return answer_of(Table([Scenario(title, rows, True) for title, rows in scenarios.items()]))


def cell_of(variant: Row) -> str:
    (grid,) = answer(crash=[variant]).grids
    return grid.rows[0][1][0].text


@pytest.mark.parametrize(
    ("lost", "text", "headline"),
    [
        (0, "kept", "r.conf lost no acknowledged write in 1 scenario"),
        (5, "lost", "r.conf lost acknowledged writes in 1 of 1 scenario"),
        (EVICTED, "evicted", "r.conf lost acknowledged writes"),
        (None, "unknown", "It is unknown whether r.conf"),
        (NO_FAILOVER, "not tested", "It is unknown whether r.conf"),
    ],
)
def test_a_cell_and_the_headline_follow_from_the_run(lost, text, headline) -> None:
    variant = row("as it is", lost, 3)
    assert cell_of(variant) == text
    assert answer(crash=[variant]).headline.startswith(headline)


@pytest.mark.parametrize(
    ("effect", "text"),
    [
        (Effect.REMARK, "kept"),
        (Effect.REPAIR, "kept (repaired)"),
        (Effect.NO_FAILOVER, "unknown"),
        (Effect.UNDECIDED, "unknown"),
    ],
)
def test_a_run_that_differs_from_the_deployment_does_not_reassure(effect, text) -> None:
    findings = [ConfigFinding(kind=Kind.TOPOLOGY, origin="r.conf", text="", effect=effect)]
    assert cell_of(row("as it is", 0, 3, findings)) == text
    assert cell_of(row("as it is", 5, 3, findings)) == "lost"


@pytest.mark.parametrize("crash", ["data-refused", "restart-failed"])
@pytest.mark.parametrize("lost", [0, None, NO_FAILOVER])
def test_a_node_that_cannot_start_is_neither_a_loss_nor_a_pass(lost, crash) -> None:
    variant = row("as it is", lost, 3, crash=crash)
    assert cell_of(variant) == "needs repair"
    found = answer(power=[variant])
    assert found.headline == "r.conf left a node unable to start in 1 of 1 scenario"
    assert "needs repair: a node could not start again" in found.legend


def test_a_loss_and_a_repair_do_not_hide_each_other() -> None:
    variant = row("as it is", 5, 3, crash="data-refused")
    assert cell_of(variant) == "lost, needs repair"
    assert answer(power=[variant], stop=[row("as it is", 5, 3)]).headline == (
        "r.conf lost acknowledged writes in 2 of 2 scenarios, and left a node unable to start in 1"
    )


@pytest.mark.parametrize(
    ("lost", "text"),
    [
        ((0, 5, 0), "lost in 1 of 3"),
        ((0, NO_FAILOVER, 0), "kept in 2 of 3"),
        ((0, None, 0), "unknown"),
        ((NO_FAILOVER, NO_FAILOVER), "not tested"),
    ],
)
def test_a_cell_counts_the_runs_of_its_variant(lost, text) -> None:
    assert cell_of(pooled(*(row("as it is", each, 3) for each in lost))) == text


def test_an_inconclusive_run_is_unknown() -> None:
    variant = row("as it is", 0, 3)
    assert cell_of(with_verdict(variant, "unknown")) == "unknown"


@pytest.mark.parametrize(
    ("fails_over", "volatile", "text"),
    [(True, "no AOF", "not tested"), (False, "no AOF", "kept"), (True, None, "kept")],
)
def test_a_failover_hides_what_a_restart_loses(fails_over, volatile, text) -> None:
    variant = row("as it is", NO_FAILOVER, 3)
    variant.record.faults, variant.record.volatile = ["restart"], volatile
    failover = FailoverRecord(shard="s1", old="n1", new="n2", at_s=5, at_risk=0)
    variant.samples[0].tested.failovers = [failover] * fails_over
    assert cell_of(variant) == text


def test_each_number_of_nodes_has_a_grid_without_empty_cells() -> None:
    original, memorydb = row("as it is", 5, 9), row("MemoryDB", 0, 3)
    found = answer(
        stop=[row("as it is", 0, 1)],
        split=[original, row("WAIT 2", 0, 9), memorydb],
        power=[original, with_verdict(memorydb, "error")],
    )
    assert found.headline == "r.conf lost acknowledged writes in 2 of 3 scenarios"
    assert [(each.title, each.scenarios) for each in found.grids] == [
        ("On a single server", ["stop"]),
        ("On 9 nodes", ["split", "power"]),
    ]
    assert {name: [cell.text for cell in cells] for name, cells in found.grids[1].rows} == {
        "as it is": ["lost", "lost"],
        "WAIT 2": ["kept", "not run"],
        "MemoryDB": ["kept", "unknown"],
    }


@pytest.mark.parametrize("is_terminal", [False, True])
@pytest.mark.parametrize("config", ["r.conf", None])
def test_only_a_configuration_begins_with_the_grid(
    config, is_terminal, tmp_path, capsys, monkeypatch
) -> None:
    monkeypatch.setattr(screen, "is_terminal", lambda stream=None: is_terminal)
    monkeypatch.setenv("COLUMNS", "80")
    for name in NAMES:
        run = store(tmp_path, name, lost=5 * (name == NAMES[0]))
        record = run.read_record()
        run.write_record(replace(record, spec=replace(record.spec, config=config)))
    assert len(entries(tmp_path)) == 4
    text = printed(tmp_path, capsys)
    page, summary = ((tmp_path / name).read_text() for name in ("index.html", "summary.md"))
    (title,) = re.findall("<title>(.*)</title>", page.partition("<main")[0])
    if config is None:
        assert title.startswith("4 runs: ")
        assert "kept:" not in text + summary
        return
    assert title == "r.conf lost acknowledged writes in 1 of 1 scenario"
    assert text.startswith(f"{title}.\n\nOn 3 nodes\nVariant | crash\nas it is | lost\n")
    for output in (text, summary, page.partition("<main")[2]):
        positions = [output.index(each) for each in ("kept", "The smallest change", "5 of 9,000")]
        assert positions == sorted(positions)
    assert NAMES[3] not in page
