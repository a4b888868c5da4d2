"""The nodes whose reload does not count, and what a reload decides."""

import re

import pytest
from msgspec.structs import replace

from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.event_types.reloads import FileReloaded
from harness.history.results import Verdict
from harness.judging.failures import failures
from tests.support.health_runs import HealthRun, table
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.replicated_runs import judge_with, returning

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
    plain = HealthRun(events=events).finish().judge()
    assert plain.exit_code == (INVALID if code == INVALID else VALID)


@pytest.mark.parametrize(
    ("mismatch", "id"),
    [(BAD_FORMAT, "saved-data-unloadable"), (LOST_KEY, "reloaded-data-mismatch")],
)
def test_a_failed_reload_fails_a_plain_run(mismatch, id):
    run = HealthRun(events=[failed(mismatch)]).finish()
    results = run.judge()
    assert (results.exit_code, results.claims[CHECK].valid) == (INVALID, False)
    assert [(each.claim, each.id) for each in failures(results, run.recorded)] == [(CHECK, id)]


def test_a_node_without_a_file_is_named_if_another_has_one():
    check = gated(SAME, FileReloaded(node="n1", skipped="no-file")).assert_result(CHECK, VALID)
    assert check.why.endswith("skipped n1, because its AOF is off")


def test_a_run_without_reloads_has_no_such_check():
    assert CHECK not in HealthRun().finish().judge().claims


def test_a_failed_sync_also_excuses_a_reload_that_could_not_be_compared():
    broken = FileReloaded(node="n1", problem="no reply")
    gated(SAME, broken, faults=[disk_error("failing-sync", "sync")]).assert_result(CHECK, VALID)


@pytest.mark.parametrize(
    ("skipped", "why"),
    [
        ("no-file", "no node has an AOF"),
        (
            "damaged",
            "no node's AOF could be reloaded; skipped n1, because a fault damaged its files",
        ),
    ],
)
def test_the_reason_why_nothing_was_reloaded(skipped, why):
    check = gated(FileReloaded(node="n1", skipped=skipped)).assert_result(CHECK, UNKNOWN)
    assert check.why == f"not tested: {why}"


@pytest.mark.parametrize(
    ("mismatch", "cause"),
    [
        (LOST_KEY, ""),
        (replace(LOST_KEY, aspect="expiry"), "set expiry"),
        (replace(LOST_KEY, logged="ERR syntax"), "ERR syntax"),
    ],
)
def test_different_contents_are_no_specific_cause(mismatch, cause):
    run = HealthRun(events=[failed(mismatch)]).finish()
    assert [each.cause for each in failures(run.judge(), run.recorded)] == [cause]


def test_the_message_has_only_the_details_that_apply():
    unusual = failed(replace(LOST_KEY, type="function", db=3, logged="ERR syntax"))
    details = "library", "in database 3", "the server logged ERR syntax", "one of 2 differences"
    why = gated(replace(unusual, differences=2)).assert_result(CHECK, INVALID).why
    assert [each for each in details if each not in why] == []
    why = gated(failed(LOST_KEY)).assert_result(CHECK, INVALID).why
    assert not re.search("library|database|logged|differences", why)


def test_a_known_bug_that_the_workload_did_not_avoid_fails_and_is_named():
    run = HealthRun(events=[replace(failed(LOST_KEY), known_bug="history-read")]).finish()
    assert "the known bug history-read" in run.assert_result(CHECK, INVALID).why


@pytest.mark.parametrize(
    ("others", "suffix"),
    [([], ""), ([FileReloaded(node="n1", skipped="damaged")], "; skipped n1 (damaged)")],
)
def test_the_brief_names_the_skipped_nodes(others, suffix):
    check = gated(SAME, *others).assert_result(CHECK, VALID)
    assert check.brief == f"the AOF restored the data of 1 node{suffix}"


@pytest.mark.parametrize(
    ("mismatch", "copy"), [(BAD_FORMAT, "its AOF on n1"), (LOST_KEY, "replayed AOF of n1")]
)
def test_the_message_says_whether_the_file_was_replayed(mismatch, copy):
    assert copy in gated(failed(mismatch)).assert_result(CHECK, INVALID).why


def test_a_workloads_own_check_with_that_id_stays_an_ordinary_check():
    own = {CHECK: returning(Verdict(valid=False, why="mine"))}
    run = HealthRun(events=[SAME]).finish()
    assert judge_with(run, own).claims[CHECK].why == "mine"
    run = HealthRun().finish()
    results = judge_with(run, own | {"second": returning(Verdict(valid=False, why="also mine"))})
    assert [each.claim for each in failures(results, run.recorded)] == [CHECK, "second"]
