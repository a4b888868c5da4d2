"""The summary line of each run in the list of runs."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.history.results import FaultCoverage, Verdict
from harness.results import plan_run
from harness.results.listing import entries
from harness.spec import Spec

pytestmark = pytest.mark.system


def test_line_qualifies_a_fault_only_if_its_effect_was_limited(
    tmp_path: Path,
) -> None:
    spec = Spec(
        target="redis-model", environment="simulated", nemesis="partition", time_limit_s=1.0
    )
    run = plan_run(tmp_path, spec.directory_name)
    pipeline.run(spec, run)
    (line,) = entries(tmp_path)
    assert (line.nemesis, line.faults) == ("partition", "")
    results = run.read_results()
    results.tested = replace(results.tested, faults={"partition": FaultCoverage(only_clients=True)})
    run.write_results(results)
    (line,) = entries(tmp_path)
    assert (line.nemesis, line.faults) == ("partition", "partition (clients only)")


def test_line_shows_the_number_of_lost_application_writes(tmp_path: Path) -> None:
    run = plan_run(tmp_path, "application")
    pipeline.run(Spec(target="redis-model", environment="simulated", time_limit_s=1.0), run)
    results = run.read_results()
    for valid, lost in ((False, 7), (True, 0), ("unknown", None)):
        evidence = {"terms": [{"writes": 3}, {"writes": 4}]} if valid is False else {}
        results.claims["kept-writes"] = Verdict(valid=valid, why="", evidence=evidence)
        run.write_results(results)
        (line,) = entries(tmp_path)
        assert line.lost == lost
