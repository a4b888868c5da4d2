"""A hunt passes only if at least half of its runs are conclusive."""

from collections import Counter
from pathlib import Path

import pytest

from harness.campaigns.hunt import page
from harness.campaigns.hunt.campaign import STATE, HuntState
from harness.campaigns.outcome import RunSummary, UnknownCause
from harness.cli.output import screen
from harness.cli.output.hunts import print_hunt
from tests.support.exploration import random_for
from tests.support.runs.hunts import LOST, read_page_text, run_hunt

INCONCLUSIVE = {
    "no start": {"verdict": "unknown", "error": "n1 did not start"},
    "budget": {"verdict": "unknown", "unknown_cause": UnknownCause("budget", "key 1 is hard")},
    "request": {"verdict": False, "unknown_cause": UnknownCause("budget", "other words")},
    "application": {"verdict": True, "application_undecided": True},
}
RUNS = {
    **INCONCLUSIVE,
    "valid": {"verdict": True},
    "by design": {"verdict": False},
    "violation": {"verdict": False, "violations": [LOST]},
}


def hunt_of(folder: Path, kinds: list[str]) -> HuntState:
    def outcome(spec):
        return RunSummary(spec=spec, **RUNS[kinds[spec.seed // 1000 - 1]])

    return run_hunt(folder, 1, outcome, runs=len(kinds))


@pytest.mark.slow
def test_exit_code_follows_the_majority_unless_there_is_a_violation(tmp_path: Path) -> None:
    rng, seen = random_for("hunt verdict"), Counter()
    for number in range(60):
        folder, kinds = tmp_path / str(number), rng.choices([*RUNS], k=rng.randint(1, 6))
        inconclusive = sum(kind in INCONCLUSIVE for kind in kinds)
        expected = 1 if "violation" in kinds else 2 if inconclusive > len(kinds) / 2 else 0
        for state in hunt_of(folder, kinds), run_hunt(folder, found=STATE.read(folder)):
            assert state.exit_code == expected, kinds
            assert sum(state.unknown_reasons.values()) == inconclusive
        seen[expected] += 1
    assert len(seen) == 3


@pytest.mark.parametrize("terminal", [False, True])
def test_outputs_name_the_commonest_reason_code(tmp_path, capsys, monkeypatch, terminal) -> None:
    monkeypatch.setattr(screen, "is_terminal", lambda: terminal)
    state = hunt_of(tmp_path, ["no start", "budget", "request", "valid"])
    print_hunt(state, tmp_path)
    page.write_page(state, tmp_path)
    for text in (
        " ".join("".join(capsys.readouterr()).split()),
        read_page_text(tmp_path / page.PAGE),
    ):
        assert "3 of 4 runs were inconclusive" in text
        assert "Most common cause (2 runs): budget" in text
        assert "key 1 is hard" in text
