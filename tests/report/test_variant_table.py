"""The table of variants restates stored figures, and never presents an unknown as a pass."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from harness.cli.output import screen
from harness.history.record import PlannedFault
from harness.history.results import Verdict
from harness.report import overview
from harness.results.listing import entries
from tests.support.variant_tables import NAMES, printed, store


def test_each_variant_has_a_row_in_every_output(tmp_path, capsys, monkeypatch) -> None:
    store(tmp_path, NAMES[0], lost=3068)
    store(tmp_path, NAMES[1], lost=331, window_may_be_longer=True)
    store(tmp_path, NAMES[2])
    store(tmp_path, NAMES[3])
    text = printed(tmp_path, capsys)
    assert text.splitlines()[1:6] == [
        "crash",
        "Variant | Lost writes | Window | Primary reads | Writable | Write p50, p99",
        "as it is | 3,068 lost | 12.4 s | not linearizable | 17.5% | 0.88 ms, 502 ms",
        f"{NAMES[1]} | 331 lost | >=12.3 s | not linearizable | 17.5% | 0.88 ms, 502 ms",
        "WAIT 1 | no loss found* | - | linearizable | 17.5%* | 0.88 ms, 502 ms",
    ]
    for output in (text, *((tmp_path / name).read_text() for name in ("summary.md", "index.html"))):
        assert "3,068 lost" in output
        assert "An unconfirmed write" in output
        assert "Faults filled 69% of each run." in output
        assert (NAMES[3] in output) == (output is text)
    assert len(overview.tests(entries(tmp_path))) == 4
    assert overview.grid(entries(tmp_path)).targets == sorted(NAMES)
    monkeypatch.setattr(screen, "is_terminal", lambda stream=None: True)
    monkeypatch.setenv("COLUMNS", "80")
    narrow = printed(tmp_path, capsys, 80)
    assert narrow.count("Variant") == 1
    assert all(name in narrow for name in NAMES)


@pytest.mark.parametrize(
    ("result", "row"),
    [
        ({"valid": "unknown", "loss": "unknown"}, "unknown | unknown | - | unknown"),
        ({"valid": "unknown"}, "unknown | no loss found"),
        ({"valid": False}, "invalid | no loss found"),
    ],
)
def test_a_verdict_that_the_figures_omit_is_shown(result, row, tmp_path, capsys) -> None:
    for name in NAMES:
        store(tmp_path, name, **(result if name == NAMES[0] else {}))
    text = printed(tmp_path, capsys)
    assert f"as it is | {row}" in text
    assert "the reason" in text


def test_a_seed_without_loss_hides_no_loss(tmp_path, capsys) -> None:
    for name in NAMES:
        store(tmp_path, name, valid=False)
    store(tmp_path, NAMES[0], lost=5, seed=2)
    assert "as it is | 2 of 2 invalid | 5 lost" in printed(tmp_path, capsys)


def test_few_variants_stand_side_by_side(tmp_path, capsys) -> None:
    store(tmp_path, NAMES[0], lost=5)
    store(tmp_path, NAMES[2])
    text = printed(tmp_path, capsys, 200)
    assert " | as it is | WAIT 1\n" in text
    assert "| none of 9,000 acknowledged*\nLoss window | up to 12.4 s | -\n" in text


@pytest.mark.parametrize(("valid", "text"), [(False, "not linearizable"), ("unknown", "unknown")])
def test_a_valid_seed_hides_no_optional_check(valid, text, tmp_path, capsys) -> None:
    for name in NAMES:
        store(tmp_path, name)
    run = store(tmp_path, "WAIT 1", seed=2)
    results = run.read_results()
    results.claims["linearizable"] = Verdict(valid=valid, judged=False, why="")
    run.write_results(results)
    assert f"2 of 2 valid | no loss found* | - | {text}" in printed(tmp_path, capsys)
    assert ("did not require" in printed(tmp_path, capsys)) == (valid is False)


def test_the_legend_promises_only_what_was_measured(tmp_path, capsys) -> None:
    for name in NAMES:
        run = store(tmp_path, name)
        results = replace(run.read_results(), principal=[])
        del results.claims["loss"]
        run.write_results(results)
    text = printed(tmp_path, capsys)
    assert "may include lost writes" in text
    assert "Window" not in text


def test_an_unequal_schedule_is_named(tmp_path, capsys) -> None:
    for seed in (1, 2):
        for name in NAMES:
            run = store(tmp_path, name, seed=seed)
            fault = PlannedFault(fault="kill", at_s=seed, until_s=9 if name == NAMES[0] else 5)
            run.write_record(replace(run.read_record(), plan=[fault]))
    assert 'differs on "as it is".' in printed(tmp_path, capsys)
