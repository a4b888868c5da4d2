"""The check `stale-primary`: writes to a replaced primary, and whether the client could know."""

import pytest

from harness.spec import Spec
from tests.plugins.applications.checking.symptoms.scenario import (
    OK,
    READONLY,
    Scenario,
    every,
    outcome,
)


def partitioned(folder, until, command="SET a 1", reply=OK, *, sentinel=True):
    """The client uses n1 until `until`, although n2 is promoted at 3 s."""
    run = Scenario(folder)
    if sentinel:
        run.connect(0, "sentinel1")
    connection = run.connect(0)
    run.calls(every(0.1, 0.1, until), connection, command, reply)
    run.close(15, connection)
    run.fault("partition-primary", 1, 15)
    run.promote(3, "n2")
    return run


@pytest.mark.parametrize("reply", [OK, None])
def test_a_client_of_sentinel_must_leave_the_old_primary(tmp_path, reply):
    verdict = partitioned(tmp_path, 13.8, reply=reply).verdicts(16)["stale-primary"]
    assert outcome(verdict) == "failed"
    assert verdict.why.startswith("the client kept writing to n1 for 10.7 s after n2 was promoted")


def test_a_client_with_one_address_cannot_know(tmp_path):
    run = partitioned(tmp_path, 13.8, sentinel=False)
    assert outcome(run.verdicts(16)["stale-primary"]) == "possible"


@pytest.mark.parametrize(
    ("until", "command", "reply"), [(5, "SET a 1", OK), (14, "GET a", OK), (14, "DEL a", READONLY)]
)
def test_prompt_clients_reads_and_refused_writes_pass(tmp_path, until, command, reply):
    run = partitioned(tmp_path, until, command, reply)
    assert outcome(run.verdicts(16)["stale-primary"]) == "passed"


def test_writes_after_the_node_is_promoted_again_are_not_stale(tmp_path):
    run = partitioned(tmp_path, 3)
    run.promote(10, "n1")
    # The client learns of the promotion before the harness does.
    run.calls(every(0.1, 9.7, 14), run.connect(9.6), "SET a 1")
    assert outcome(run.verdicts(16)["stale-primary"]) == "passed"


def test_scripts_on_the_demoted_node_are_not_writes(tmp_path):
    run = partitioned(tmp_path, 14, "EVAL x 0")
    run.role(4, "n1", "replica")
    assert outcome(run.verdicts(16)["stale-primary"]) == "passed"


def test_one_timeout_on_an_idle_connection_is_excused(tmp_path):
    run = partitioned(tmp_path, 1)
    pooled = run.connect(0)
    run.calls([9, 9.001, 9.002], pooled, "SET a 1", None)
    run.close(10, pooled)
    assert outcome(run.verdicts(16)["stale-primary"]) == "passed"


def test_one_write_after_a_long_pause_is_only_possible(tmp_path):
    run = partitioned(tmp_path, 1)
    run.call(9, run.connect(0), "SET a 1")
    assert outcome(run.verdicts(16)["stale-primary"]) == "possible"


def test_writes_that_a_paused_primary_acknowledges_at_once_count_when_they_were_sent(tmp_path):
    run = partitioned(tmp_path, 0)
    connection = run.connect(0)
    for time in every(0.1, 1, 12):
        run.call(time, connection, "SET a 1", takes=12 - time)
    assert outcome(run.verdicts(16)["stale-primary"]) == "failed"


@pytest.mark.parametrize(("switches", "valid"), [(True, True), (False, "unknown")])
def test_a_slow_client_may_skip_a_primary_within_max_recovery(tmp_path, switches, valid):
    run = partitioned(tmp_path, 13.8)
    run.promote(12, "n3")
    if switches:
        run.calls(every(0.1, 15.2, 20), run.connect(15.1, "n3"), "SET a 1")
    assert run.verdicts(20, Spec(max_recovery_s=60))["stale-primary"].valid == valid
