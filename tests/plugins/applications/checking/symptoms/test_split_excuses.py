"""No check blames a process for the time in which a partition cut it off, or for less than that."""

import pytest

from tests.plugins.applications.checking.symptoms.scenario import READONLY, Scenario, every, outcome

SIDES = [{"servers": ["n1"], "processes": [], "count": 1}] * 2
SIDES[1] = {**SIDES[0], "servers": ["n2", "n3"]}


def partitioned(folder, *, is_split=True):
    """n1 is isolated from 1 s to 12 s, and n2 is promoted at 3 s."""
    run = Scenario(folder)
    run.connect(0, "sentinel1")
    grudge = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
    run.fault(
        "partition-primary",
        1,
        12,
        primaries=["n1"],
        grudge=grudge,
        **({"sides": SIDES} if is_split else {}),
    )
    run.promote(3, "n2")
    return run


@pytest.mark.parametrize(
    ("is_split", "until", "expected"),
    [(True, 13, "passed"), (False, 13, "failed"), (True, 21, "failed")],
)
def test_stale_writes_count_from_the_healing(tmp_path, is_split, until, expected):
    run = partitioned(tmp_path, is_split=is_split)
    run.calls(every(0.1, 0.1, until), run.connect(0), "SET a 1")
    verdict = run.verdicts(22)["stale-primary"]
    assert outcome(verdict) == expected
    assert ("and the partition was healed (at 12.0 s)" in verdict.why) == (until == 21)


@pytest.mark.parametrize(("end", "expected"), [(11, "unknown"), (13, "unknown"), (18, "passed")])
def test_a_promotion_is_tested_only_if_the_application_outlasts_the_split(tmp_path, end, expected):
    run = partitioned(tmp_path)
    run.calls(every(0.1, 0.1, 11), run.connect(0), "SET a 1")
    assert outcome(run.verdicts(end)["stale-primary"]) == expected


@pytest.mark.parametrize(
    ("is_split", "until", "expected"),
    [(True, 12.5, "passed"), (False, 21, "failed"), (True, 21, "failed")],
)
def test_errors_count_from_the_healing(tmp_path, is_split, until, expected):
    run = partitioned(tmp_path, is_split=is_split)
    connection = run.connect(0)
    run.calls(every(0.1, 0.1, 2), connection, "SET a 1")
    run.calls(every(0.1, 2, until), connection, "SET a 1", READONLY)
    assert outcome(run.verdicts(22)["stuck"]) == expected


@pytest.mark.parametrize(("is_split", "at_least_s"), [(True, 2), (False, 11)])
def test_an_outage_is_proven_only_until_the_larger_side_has_a_primary(
    tmp_path, is_split, at_least_s
):
    """The only writer fails throughout the partition, and may have been on the smaller side."""
    run = partitioned(tmp_path, is_split=is_split)
    connection = run.connect(0)
    run.calls(every(0.1, 0.1, 1), connection, "SET a 1")
    run.calls(every(0.1, 1, 12.1), connection, "SET a 1", READONLY)
    run.calls(every(0.1, 12.1, 14), run.connect(12.1, "n2"), "SET a 1")
    (outage,) = run.verdicts(14)["time-to-recover"].evidence["outages"]
    assert outage["at_least_s"] == pytest.approx(at_least_s, abs=0.3)
    assert outage["at_most_s"] > 11
