"""The end-to-end tests of `make test`, one for each result that the project exists for.

This is the only module of that tier that may start clusters. Keep it at these tests, and mark other
end-to-end tests `system` or `real`. The servers are the bundled Python ones, so nothing has to be
installed.
"""

import json
from xml.etree import ElementTree as ET

import pytest

from harness.redis.demo.outcome import DEMO_RUNS, execute_demo_run
from harness.results import Run, plan_run
from tests.measurements.answers import compare_with_known_answers
from tests.support.runs.command_line import run_in_subprocess
from tests.support.runs.demo import simulated_spec
from tests.support.scripted_runs import AZS, fault, partition, simulate
from tests.support.verdicts import assert_valid_unless_overloaded


def test_the_main_job_is_valid(nothing_left):
    command = "run --target memorydb --nemesis partition --time-limit 10 --rate 100 --seed 1"
    code, out, err = run_in_subprocess(nothing_left, *command.split(), "--overtime", "60")
    run = Run(nothing_left / "results" / "latest")
    assert code == (results := run.read_results()).exit_code, out + err
    assert_valid_unless_overloaded(run.path)
    assert out.split(maxsplit=1)[1].startswith("memorydb register, faults partition")
    assert results.claims["linearizable"].valid is True
    assert results.tested.faults["partition"].effective > 0


@pytest.mark.parametrize(
    ("demo_run", "linearizable"), [(DEMO_RUNS[0], False), (DEMO_RUNS[1], True)]
)
def test_the_set_wait_get_anomaly_occurs_on_redis_but_not_on_memorydb(
    demo_run, linearizable, tmp_path
):
    outcome = execute_demo_run(demo_run, simulated_spec(demo_run), plan_run(tmp_path, "demo"))
    assert outcome.results.claims["linearizable"].valid is linearizable
    assert [panel.conclusion for panel in outcome.panels if not panel.as_expected] == []


def test_primary_reads_are_linearizable_and_replica_reads_converge(tmp_path):
    # Each node loses the log in turn, so replicas fall behind and the primary is replaced.
    faults = [partition("log", 5 * i + 1, 5 * i + 5, f"n{i + 1}", AZS) for i in range(3)]
    faults.append(fault("power-all", 17, 18))
    results = simulate(
        tmp_path, *faults, workload="replica-reads", time_limit_s=24, rate=50, seed=1
    ).results
    assert results.valid is True, results.why
    assert results.tested.failovers
    assert results.claims["linearizable"].valid is results.claims["converged"].valid is True
    assert max(node["ms"]["max"] for node in results.claims["staleness"].evidence.values()) > 1000


def test_the_principal_numbers_match_known_answers(tmp_path):
    # Steady clients in lossy failovers, and rare cases in which clients miss an outage's end.
    compare_with_known_answers([6, 221, 416, 449, 457, 472], tmp_path)


def test_a_failing_gate_exits_1_and_its_report_shows_the_lost_writes(nothing_left):
    """The only node has no persistence, so a kill loses all acknowledged writes."""
    kill = {"at_s": 1, "until_s": 1.1, "fault": "kill", "arguments": {"victim": "n1"}}
    (nothing_left / "plan.json").write_text(json.dumps([kill]))
    command = (
        "run --target redis-model --env simulated --nodes 1 --workload set --plan plan.json "
        "--time-limit 2 --rate 200 --seed 1 --junit junit.xml"
    )
    code, out, err = run_in_subprocess(nothing_left, *command.split())
    assert code == 1, out + err
    assert out.startswith("invalid  redis-model set")
    report = Run(nothing_left / "results" / "latest").report.read_text()
    assert "acknowledged elements are lost" in report
    assert ET.parse(nothing_left / "junit.xml").findall(".//failure")
