"""Every principal number of a run matches an answer that is known by construction.

To examine a mismatch, pass its seed to `scenario_of` or `compare_with_known_answers`.
"""

import pytest

from tests.measurements.answers import compare_with_known_answers
from tests.measurements.cluster import ERROR_PAUSE_S
from tests.measurements.runs import run_scenario
from tests.measurements.scenarios import LOSSY, PACINGS, SHAPES, brief_scenario_of
from tests.support.exploration import seeds, soak

SCENARIOS = range(200)
BATCH_SIZE = 50
OUTAGE_SITUATIONS = (
    *(f"outage: {each}" for each in ("partition", "kill", "pause", *PACINGS, *SHAPES)),
    *(f"limit: {each}" for each in PACINGS),
    "limit on an open outage",
    "tight bounds",
)
OTHER_SITUATIONS = (
    "read_available",
    "write_available",
    "kept_write_available",
    "three different shares",
    "outage hidden by lost writes",
    "no lost writes",
    "lost writes: set",
    "lost writes: replica-reads",
    *(f"loss window: {each}" for each in LOSSY),
    "loss window with idle time",
    "staleness",
    "convergence",
    "0 failovers",
    "1 failovers",
    "2 failovers",
    "replaced primary",
    "unreplaced primary",
    "latency",
    "latency: write_in_flight",
    "latency: no_write_in_flight",
)
REGISTER_SITUATIONS = (
    *(f"inferred share: {each}" for each in ("refusal", "hang", "fenced-failover", "split-brain")),
    "upper bound",
    "lower bound without a kept write",
    "doubt ended by linearizability",
    "tight bounds",
)


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("first", [0, *(soak(n) for n in SCENARIOS[BATCH_SIZE::BATCH_SIZE])])
def test_principal_numbers_match_the_known_answers(first, tmp_path):
    tested = compare_with_known_answers(SCENARIOS[first : first + BATCH_SIZE], tmp_path)
    required = {("built-in", each) for each in OTHER_SITUATIONS}
    required |= {("register", each) for each in REGISTER_SITUATIONS}
    required |= {("application", f"outage {each} lost writes") for each in ("with", "without")}
    for clients in ("built-in", "application", "driver"):
        required |= {(clients, each) for each in OUTAGE_SITUATIONS}
    assert required - tested.keys() == set()


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(2, nightly=30))
def test_outages_of_50_to_500_ms_reduce_the_shares(seed, tmp_path):
    scenario = brief_scenario_of(seed)
    evidence = run_scenario(scenario, tmp_path)[1].results.claims["availability"].evidence
    for name, faults in ("write_available", ("kill", "partition")), ("read_available", ("kill",)):
        lengths = [each.outage.length for each in scenario.incidents if each.fault in faults]
        # A client notices the start within one interval, and the end after its pause.
        early, late = scenario.interval, ERROR_PAUSE_S + scenario.interval + scenario.service
        reported_s = (1 - evidence[name]) * scenario.duration
        assert sum(n - early for n in lengths) <= reported_s <= sum(n + late for n in lengths), name
