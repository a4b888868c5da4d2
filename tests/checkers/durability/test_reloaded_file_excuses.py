"""The nodes whose reload does not count, and what a reload decides."""

import pytest

from harness.history.differential_events import Mismatch, MismatchFound
from harness.history.reloads import FileReloaded
from harness.judging.failures import failures
from tests.support.health_runs import HealthRun, table
from tests.support.judged_runs import INVALID, UNKNOWN, VALID

CHECK = "persistence"
BAD_FORMAT = Mismatch(comparison="aof", failure=True, aspect="Bad format", actual="Bad format")
LOST_KEY = Mismatch(comparison="aof", key="k", type="set", aspect="existence")
SAME = FileReloaded(node="n2", keys=1)


def failed(mismatch):
    found = MismatchFound(mismatch=mismatch, at=1, nodes=["n1"])
    return FileReloaded(node="n1", keys=1, found=found, differences=1)


def disk_error(kind, fails, node="n1", failed_calls=1):
    effect = {"failed_calls": failed_calls}
    return kind, 1000, 2000, {"node": node, "fails": fails, "effect": effect}


def gated(*events, faults=()):
    return HealthRun(faults=faults, events=events, gate=(CHECK,)).finish()


FAULTS = table(
    no_fault=([], INVALID),
    a_failed_sync=([disk_error("failing-sync", "sync")], VALID),
    no_sync_during_the_fault=([disk_error("failing-sync", "sync", failed_calls=0)], INVALID),
    a_failed_sync_of_another_node=([disk_error("failing-sync", "sync", "n3")], INVALID),
    a_failed_write=([disk_error("full-disk", "write")], INVALID),
    a_power_loss=([("power", 1000, 2000, {"node": "n1"})], INVALID),
)


@pytest.mark.parametrize("mismatch", [BAD_FORMAT, LOST_KEY], ids=["unloadable", "different"])
@pytest.mark.parametrize(("faults", "code"), **FAULTS)
def test_only_its_own_failed_sync_excuses_a_node(faults, code, mismatch):
    check = gated(failed(mismatch), SAME, faults=faults).assert_result(CHECK, code)
    assert ("skipped n1, because a fault made its sync fail" in check.why) == (code == VALID)


RELOADS = table(
    the_same_data=([SAME], VALID),
    a_node_without_a_file=([SAME, FileReloaded(node="n1", skipped="no-file")], VALID),
    only_nodes_without_files=([FileReloaded(node="n1", skipped="no-file")], UNKNOWN),
    no_keys=([FileReloaded(node="n1")], UNKNOWN),
    a_skipped_node=([SAME, FileReloaded(node="n1", skipped="damaged")], VALID),
    only_skipped_nodes=([FileReloaded(node="n1", skipped="first-rewrite")], UNKNOWN),
    a_node_that_was_not_compared=([SAME, FileReloaded(node="n1", problem="no DEBUG")], UNKNOWN),
    a_failure_beside_it=([failed(LOST_KEY), FileReloaded(node="n2", problem="no DEBUG")], INVALID),
    a_known_bug=([FileReloaded(node="n1", keys=1, known_bugs={"history-read": 2})], VALID),
)


@pytest.mark.parametrize(("events", "code"), **RELOADS)
def test_a_gate_needs_a_comparison_of_each_node_that_is_not_skipped(events, code):
    check = gated(*events).assert_result(CHECK, code)
    assert check.why.startswith("not tested") == (code == UNKNOWN)


@pytest.mark.parametrize(
    ("mismatch", "id"),
    [(BAD_FORMAT, "saved-data-unloadable"), (LOST_KEY, "reloaded-data-mismatch")],
)
def test_a_plain_run_passes_but_has_a_failure_for_hunts(mismatch, id):
    run = HealthRun(events=[failed(mismatch)]).finish()
    results = run.judge()
    assert (results.exit_code, results.claims[CHECK].valid) == (VALID, False)
    assert [(each.claim, each.id) for each in failures(results, run.recorded)] == [(CHECK, id)]


def test_a_node_without_a_file_is_named_if_another_has_one():
    check = gated(SAME, FileReloaded(node="n1", skipped="no-file")).assert_result(CHECK, VALID)
    assert check.why.endswith("skipped n1, because its AOF is off")


def test_a_run_without_reloads_has_no_such_check():
    assert CHECK not in HealthRun().finish().judge().claims
