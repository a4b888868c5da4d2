"""Every output shows the same pooled figures, and never presents an unknown as a pass."""

import json
import re

import pytest
from msgspec.structs import replace
from starlette.testclient import TestClient

from harness.cli.output import screen
from harness.history.record import EnvironmentInfo, PlannedFault
from harness.history.results import FailoverRecord, FaultCoverage, NodeCoverage, Scope, Verdict
from harness.judging import principal
from harness.report.pooled.table import Table, pool_matrix
from harness.results import Run
from harness.results.listing import entries
from harness.serve.app import application
from tests.support.variant_tables import NAMES, printed, store

FAILOVER = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1, at_risk=1)


def outputs(root, capsys) -> list[str]:
    """Return the terminal's text without line breaks, the summary and the page."""
    text = " ".join(printed(root, capsys).split())
    return [text, *((root / name).read_text() for name in ("summary.md", "index.html"))]


def with_fault(run: Run, *failovers: FailoverRecord, **scope) -> None:
    faults = {"kill": FaultCoverage(injected=1, effective=1)}
    tested = Scope(
        operations={}, nodes=NodeCoverage(), faults=faults, failovers=[*failovers], **scope
    )
    run.write_results(replace(run.read_results(), tested=tested))


@pytest.mark.parametrize("variants", [1, 2, 4])
def test_no_figure_depends_on_the_number_of_variants(variants, tmp_path, capsys) -> None:
    for name in NAMES[:variants]:
        store(tmp_path, name, lost=3068, outage=7.5, window_may_be_longer=True)
        store(tmp_path, name, seed=2, outage=1.5)
    text = printed(tmp_path, capsys)
    assert "as it is | 1 of 2 | 1 of 2 | 3,068 of 18,000 | 1 of 2 | 4.5 (1.5-7.5)\n" in text
    assert "as it is | >=12.3 n=1 | 17.5\n" in text
    assert "as it is | 0.88 | 502\n" in text


def test_each_variant_has_a_row_in_every_output(tmp_path, capsys, monkeypatch) -> None:
    for name in NAMES:
        store(tmp_path, name, lost=3068 * (name == NAMES[0]))
    text, *files = outputs(tmp_path, capsys)
    assert "WAIT 1 | 1 of 1 | 0 of 1* | 0 of 9,000* |" in text
    for output in (text, *files):
        assert "3,068 of 9,000" in output
        assert "An unconfirmed write" in output
        assert output.count("Faults filled 69% of each run.") == 1
        assert (NAMES[3] in output) == (output is text)
    monkeypatch.setattr(screen, "is_terminal", lambda stream=None: True)
    monkeypatch.setenv("COLUMNS", "50")
    narrow = printed(tmp_path, capsys, 200).partition("Safety and outages")[2]
    assert max(map(len, narrow.replace(" | ", "  ").splitlines())) <= 50
    assert all(each in narrow for each in (*NAMES, "3,068 of 9,000", "2.0", "502"))


@pytest.mark.parametrize(
    ("runs", "offsets", "sentence"),
    [
        (9, (0, 20, 40), "too close to call: a ranking needs 10 measured runs"),
        (10, (40, 0, 20), f'Shortest outage: "{NAMES[1]}". Then: "WAIT 1". Longest outage: "as it'),
        (
            10,
            (0, 1, 20),
            f'Longest outage: "WAIT 1". Too close to call: "as it is" and "{NAMES[1]}".',
        ),
        (10, (0, 4, 8), 'too close to call, except that "as it is" is shorter than "WAIT 1".'),
    ],
)
@pytest.mark.slow
def test_variants_are_ranked_only_beyond_chance(runs, offsets, sentence, tmp_path, capsys) -> None:
    for name, offset in zip(NAMES, offsets, strict=False):
        for seed in range(runs):
            store(tmp_path, name, seed=seed, outage=offset + seed)
    text = outputs(tmp_path, capsys)[0]
    assert sentence in text
    assert "Fastest writes" not in text


def test_all_pairs_figures_and_scenarios_share_the_chance_of_a_false_ranking(tmp_path) -> None:
    for name, offset in zip(NAMES, (0, 8), strict=False):
        for seed in range(10):
            store(tmp_path, name, seed=seed, outage=offset + seed)
    (scenario,) = pool_matrix(entries(tmp_path), tmp_path).scenarios
    # One run of each overlaps. That has a chance of 101 in 184,756 for each order and figure,
    # which is 0.87% for four scenarios, and 1.09% for five.
    outages = [Table([scenario] * count).rankings(scenario)[0] for count in (4, 5)]
    assert [len(each.tiers) for each in outages] == [2, 1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("at_least", "sentence"), [(1, 'Not ranked: "WAIT 1"'), (9, 'Longest outage: "WAIT 1".')]
)
def test_an_outage_without_an_end_can_only_be_last(at_least, sentence, tmp_path, capsys) -> None:
    for seed in range(10):
        store(tmp_path, NAMES[0], seed=seed)
        store(tmp_path, NAMES[1], seed=seed)
        run = store(tmp_path, "WAIT 1", seed=seed, outage=at_least)
        results = run.read_results()
        results.claims["availability"].evidence["without_kept_write_is_open"] = True
        run.write_results(results)
    assert sentence in outputs(tmp_path, capsys)[0]


def test_only_runs_with_the_hazard_bound_the_chance_of_a_loss(tmp_path, capsys) -> None:
    for seed in range(4):
        with_fault(store(tmp_path, NAMES[0], seed=seed), *[FAILOVER] * (seed > 0))
    with_fault(store(tmp_path, NAMES[1]))
    with_fault(store(tmp_path, NAMES[3]), FAILOVER, missed_shards=["s2"])
    text = outputs(tmp_path, capsys)[0]
    assert "as it is | 4 of 4 | 0 of 3 ! | 0 of 27,000 | 0 of 4 | 2.0 | 3 of 4 | 3 of 4" in text
    assert f"{NAMES[1]} | 1 of 1 | not tested | not tested | 0 of 1 | 2.0 | 0 of 1 |" in text
    assert f"{NAMES[3]} | 1 of 1{' | not tested' * 4} | 0 of 1 | 1 of 1" in text
    assert '"as it is": not tested in 1 of 4 runs, because no failover occurred.' in text
    assert "is below 64% for 0 of 3." in text
    assert "! The design allows a loss" in text
    rows = json.loads((tmp_path / "comparison.json").read_text())["scenarios"][0]["rows"]
    assert [each["loss_chance_below"] for each in rows] == [pytest.approx(0.6316, 1e-3), None, None]


def test_runs_without_a_figure_are_counted(tmp_path, capsys) -> None:
    store(tmp_path, NAMES[0])
    store(tmp_path, NAMES[0], seed=2, valid="unknown", loss="unknown", outage=None)
    run = store(tmp_path, NAMES[0], seed=3, valid=False, outage=9)
    results = run.read_results()
    results.claims["availability"].evidence["without_kept_write_is_open"] = True
    results.claims["recovers"] = Verdict(valid="unknown", why="", evidence={"ms": None})
    crash = {"violations_by_id": {"restart-failed": 1}}
    results.claims["crashes"] = Verdict(valid=False, why="", evidence=crash)
    run.write_results(results)
    store(tmp_path, NAMES[1], valid="unknown", loss="unknown", outage=None)
    text, *files = outputs(tmp_path, capsys)
    assert "as it is | 1 of 3 | 0 of 2 | 0 of 18,000 | 0 of 2 | >=5.5 (2.0-9.0) n=2" in text
    assert f"{NAMES[1]} | 0 of 1 | unknown | unknown | unknown | not measured" in text
    for output in (text, *files):
        assert "(needs repair) in 1 of 3 runs; did not recover in 1 of 3 runs" in output
        assert "unknown whether writes were lost in 1 of 3 runs" in output


def test_a_check_of_another_variant_does_not_apply(tmp_path, capsys) -> None:
    store(tmp_path, NAMES[0])
    run = store(tmp_path, NAMES[2])
    results = run.read_results()
    results.claims["acknowledged"] = Verdict(valid=False, why="")
    rows = principal.summarize({"acknowledged": "Confirmed writes"}, results.claims)
    run.write_results(replace(results, principal=rows))
    text = printed(tmp_path, capsys)
    assert "as it is | 17.5 | -\n" in text
    assert "WAIT 1 | 17.5* | 1 of 1\n" in text


def test_the_page_of_serve_has_each_figure_under_its_heading(tmp_path) -> None:
    runs = [store(tmp_path, NAMES[0], seed=seed).path.relative_to(tmp_path) for seed in (1, 2)]
    client = TestClient(application(tmp_path, ["127.0.0.1"]), base_url="http://127.0.0.1")
    page = client.get("/compare", params={"run": [*map(str, runs)]}).text
    table = page.partition('class="card pooled"')[2].partition("</table>")[0]
    head, *rows = (re.findall(r"<t[hd][^>]*>(.*?)</t[hd]>", e) for e in table.split("<tr")[1:])
    assert [dict(zip(head, row, strict=True))["writes lost"] for row in rows] == ["0 of 9,000"] * 2
    assert page.count(f"variant <b>{NAMES[0]}</b>") == 2


def test_a_valid_run_hides_no_optional_check(tmp_path, capsys) -> None:
    run = store(tmp_path, "WAIT 1")
    results = run.read_results()
    results.claims["linearizable"] = Verdict(valid=False, judged=False, why="")
    run.write_results(results)
    text = printed(tmp_path, capsys)
    assert "0 of 9,000* | 1 of 1" in text
    assert "did not require" in text


@pytest.mark.parametrize("simulated", [0, 1, 2])
def test_simulated_figures_are_marked(simulated, tmp_path, capsys) -> None:
    for at, name in enumerate(NAMES[:2]):
        run, env = store(tmp_path, name), EnvironmentInfo(environment="", simulated=at < simulated)
        run.write_record(replace(run.read_record(), environment=env))
    for output in outputs(tmp_path, capsys):
        assert ("(modelled)" in output) == ("outages (simulated)" in output) == (simulated == 2)
        assert ("as it is (simulated)" in output) == (simulated == 1)


def test_unequal_conditions_are_named(tmp_path, capsys) -> None:
    for name in NAMES:
        run, is_odd = store(tmp_path, name), name == NAMES[0]
        record = run.read_record()
        fault = PlannedFault(fault="kill", at_s=1, until_s=9 if is_odd else 5)
        spec = replace(record.spec, timeout_s=5 if is_odd else 1)
        run.write_record(replace(record, spec=spec, plan=[fault]))
    text = outputs(tmp_path, capsys)[0]
    assert 'differs on "as it is".' in text
    assert 'The client timeout is 5 s on "as it is"; 1 s on the others.' in text
