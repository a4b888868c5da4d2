"""Tests how a run with data loss is reported.

The results must state the size of the loss, one counterexample, and whether the loss was expected.
"""

from pathlib import Path

import pytest

from harness import pipeline
from harness.history.results import Results
from harness.judging.headline import MAX_HEADLINE_CHARS
from harness.report.scope import lines
from harness.results import Run
from harness.running.building.plan import Plan, PlannedFault
from harness.spec import Spec

pytestmark = pytest.mark.system


def run_with_failover(folder: Path, **options) -> Results:
    """Return the results of a run whose primary is replaced while it is partitioned."""
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        time_limit_s=1.5,
        rate=200,
        seed=1,
        **options,
    )
    faults = (
        PlannedFault(at_s=0.3, fault="partition-primary", arguments={}, until_s=1.2),
        PlannedFault(at_s=0.8, fault="failover", arguments={}, until_s=1.0),
    )
    pipeline.execute(spec, Run(folder / "run"), plan=Plan(faults=faults))
    return pipeline.judge(Run(folder / "run")).results


@pytest.fixture(scope="module")
def lossy(tmp_path_factory: pytest.TempPathFactory) -> Results:
    return run_with_failover(tmp_path_factory.mktemp("lossy"))


def test_the_headline_states_the_failover_and_the_size_of_the_loss(lossy: Results) -> None:
    counts = lossy.claims["set"].evidence
    size = f"lost {counts['lost']} of {counts['acknowledged']} acknowledged writes"
    assert lossy.headline.endswith(f". The run had 1 failover and {size}")
    assert len(lossy.headline) < MAX_HEADLINE_CHARS


def test_each_check_cites_the_counterexample_of_its_headline(lossy: Results) -> None:
    worst = {each.claim: each for each in reversed(lossy.violations)}
    assert "set" in worst
    for name, violation in worst.items():
        assert lossy.claims[name].why.endswith(violation.sentence)
    assert lossy.why == f"set: {lossy.claims['set'].why}"


def test_an_expected_loss_names_the_options_that_accept_it(lossy: Results) -> None:
    (warning,) = (each for each in lossy.warnings if "is expected" in each)
    assert "--max-loss" in warning
    assert "--expect invalid" in warning


def test_tolerated_loss_is_still_reported(tmp_path: Path) -> None:
    results = run_with_failover(tmp_path, max_loss_s=5)
    assert results.claims["loss"].reasons == ("not-tested",)  # the partition is too short
    assert lines(results.tested, results)[-1].endswith("writes made around 1 failover")


def test_a_valid_run_reports_that_no_write_at_risk_was_lost(lossy: Results) -> None:
    clean = Results(valid=True, why="", expect="valid", claims={})
    checked = f"checked {lossy.tested.writes_at_risk:,} acknowledged writes made around 1 failover"
    assert lines(lossy.tested, clean)[-1].endswith(f"{checked}, and no loss was found")
    assert lines(lossy.tested, lossy)[-1].endswith(checked)
