"""Tests that the harness finishes an interrupted role change, or reports an unknown verdict.

An interrupted role change must never be blamed on the database.
"""

from pathlib import Path

import pytest

from harness import pipeline
from harness.history import read_history
from harness.history.events import Primaries
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.pipeline import execute
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary

pytestmark = pytest.mark.system


def run_with_fault(
    folder: Path, target: str, fault: str, **spec_fields
) -> tuple[Results, list[str | None]]:
    """Run with one fault that promotes n2; return the results and the sequence of primaries."""
    planned = PlannedFault(at_s=1.5, fault=fault, arguments={"to": "n2"}, until_s=4.0)
    spec = Spec(
        target=f"tests.extensions.delayed_replies:{target}", rate=100, keys=0, seed=1, **spec_fields
    )
    planned_run = plan_run(folder / "results", spec.directory_name)
    execute(spec, planned_run, plan=Plan(faults=(planned,)))
    changes = Recorded(read_history(planned_run.history)[0]).events.of(Primaries)
    observed = [node for event in changes for _, _, node in event.what.changes]
    return pipeline.judge(planned_run).results, observed


@pytest.mark.parametrize(
    ("target", "primaries", "recovers"),
    [
        ("TargetRoleIsLate", ["n1", "n2"], True),
        ("TargetRoleIsUnknown", ["n1"], True),
        ("TargetTakenBackLate", ["n1"], True),
        ("TargetNeverTakenBack", ["n1"], "unknown"),
    ],
)
def test_unacknowledged_promotion_is_finished_or_undone(
    tmp_path: Path, target: str, primaries: list[str], recovers: object
) -> None:
    results, observed = run_with_fault(
        tmp_path, target, "failover", environment="simulated", time_limit_s=8, max_recovery_s=5
    )
    assert observed == primaries
    claims = results.claims
    assert claims["recovers"].valid == recovers, claims["recovers"].why
    # Any completed failover may lose writes, so the overall verdict is not checked.
    if len(primaries) > 1:
        assert claims["coverage"].valid is True, claims["coverage"].why
    else:
        assert results.valid == "unknown", results.why


def test_unhealable_fault_causes_no_false_positive(tmp_path: Path) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        time_limit_s=3,
        max_recovery_s=3,
        nemesis="tests.extensions.stuck:Stuck",
        rate=200,
        interval_s=1,
    )
    planned_run = plan_run(tmp_path / "results", spec.directory_name)
    execute(spec, planned_run)
    results = pipeline.judge(planned_run).results
    assert results.valid == "unknown", results.why
    assert results.claims["recovers"].reasons == (Reason.HARNESS_PROBLEM,)
    assert "Stuck could not be healed, and " in results.claims["recovers"].why


@pytest.mark.real
def test_unacknowledged_planned_failover_is_followed(nothing_left: Path) -> None:
    results, observed = run_with_fault(
        nothing_left,
        "HandsOverUnheard",
        "server-failover",
        time_limit_s=5,
        binary=str(require_server_binary("redis-7.0")),
    )
    assert results.valid is True, results.why
    assert observed == ["n1", "n2"]
