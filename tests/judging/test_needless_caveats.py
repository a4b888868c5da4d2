"""A caveat appears only where it can change what a user does."""

import pytest

from harness.checkers.verdict import Verdict
from harness.inputs.suggestions import Suggestion
from tests.support.health_runs import HealthRun
from tests.support.replicated_runs import judge_with, returning


@pytest.mark.parametrize(
    ("valid", "basis", "warns"),
    [(True, None, True), (False, "deadline", True), (False, "proof", False)],
)
def test_low_availability_does_not_weaken_a_proof(valid, basis, warns):
    run = HealthRun()
    for at in range(1000, 59_000, 1000):
        run.write(at, at + 1000, "timeout")
    checker = returning(Verdict(valid=valid, why="its reason", basis=basis))
    results = judge_with(run.finish(), {"mine": checker})
    assert any("tested little" in each for each in results.warnings) is warns


@pytest.mark.parametrize("is_new", [False, True])
def test_only_servers_with_data_need_safe_steps(is_new):
    advice = Suggestion("pass {options}", {"appendonly": "yes"}, for_new_servers=is_new)
    assert ("CONFIG SET appendonly yes" in advice) is not is_new
