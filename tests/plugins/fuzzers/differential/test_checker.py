"""The verdicts that follow from the recorded events of a differential run."""

from functools import partial

import pytest

from harness.cli.output.check_results import print_checks
from harness.history import events
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.fuzzers.differential.checker import CHECKS, SUBJECTS, NoMismatches
from harness.plugins.fuzzers.differential.events import RoundsCompared, SweepCoverage

ALL = dict.fromkeys(SUBJECTS, 3)
totals_of = partial(RoundsCompared, occurred={})


def verdict(check: str, *payloads):
    history = History()
    for each in payloads:
        history += events.operations(each, None, len(history), 0)
    return NoMismatches(CHECKS[check]).check(Recorded(history))


@pytest.mark.parametrize("check", CHECKS)
def test_valid_needs_completed_comparisons(check: str) -> None:
    assert verdict(check, totals_of(compared=ALL)).valid is True
    timed_out = totals_of(compared=ALL, problems={CHECKS[check][0]: "timeout"})
    for payloads in ([], [totals_of()], [timed_out]):
        found = verdict(check, *payloads)
        assert (found.valid, found.judged) == ("unknown", True)


@pytest.mark.parametrize("check", CHECKS)
def test_a_run_without_any_comparison_is_unknown(check: str) -> None:
    found = verdict(check, totals_of(omitted=dict.fromkeys(SUBJECTS, "no scratch servers")))
    assert (found.valid, found.judged) == ("unknown", True)
    assert "no comparison at all" in found.why
    assert "no scratch servers" in found.why


def test_one_unsupported_check_does_not_decide_the_run() -> None:
    totals = totals_of(compared={"replica": 1}, omitted=dict.fromkeys(SUBJECTS, "no DEBUG"))
    assert not verdict("persistence", totals).judged


def test_a_known_bug_is_named_by_the_check_in_which_it_occurred() -> None:
    occurred = {"replies": {"b (redis 2)": 1, "a (redis 1)": 1}}
    totals = totals_of(compared=ALL, occurred=occurred, avoided_bugs={"c (redis 3)": 1})
    assert "excused 2 known bugs: a and b (see known_bugs" in verdict("semantics", totals).why
    evidence = verdict("replication", totals).evidence
    assert (evidence.get("known_bugs"), evidence["avoided_bugs"]) == (None, {"c (redis 3)": 1})


def test_a_run_of_release_0_4_retains_its_verdict() -> None:
    totals = RoundsCompared(compared={"replica": 1}, known={"a (redis 1)": 1})
    assert "excused or avoided 1 known bug: a" in verdict("replication", totals).why
    assert not verdict("semantics", totals).judged


def test_unsupported_comparisons_are_named() -> None:
    omitted = dict.fromkeys({*CHECKS["persistence"]} - {"restore"}, "no DEBUG")
    found = verdict("persistence", totals_of(compared={"restore": 1}, omitted=omitted))
    assert found.valid is True
    assert "not checked: reloaded RDB" in found.why


@pytest.mark.parametrize("reproduced", [0, 9])
@pytest.mark.parametrize("comparison", [each for kinds in CHECKS.values() for each in kinds])
def test_a_mismatch_violates_exactly_one_check(comparison: str, reproduced: int) -> None:
    mismatch = Mismatch(comparison=comparison, aspect="value", key="k", type="set")
    found = MismatchFound(
        mismatch=mismatch, at=0, script=["SPOP k"], trials=10, reproduced=reproduced
    )
    verdicts = [verdict(check, found, totals_of(compared=ALL)) for check in CHECKS]
    (failed,) = [each for each in verdicts if each.valid is not True]
    (finding,) = failed.evidence["findings"]
    assert finding["reproduction"] == (["SPOP k"] if reproduced else [])
    assert failed.valid is False
    assert ("9 of 10" if reproduced else "not reproduced") in failed.why


def test_the_verdict_names_discarded_comparisons_and_missing_commands() -> None:
    totals = totals_of(compared=ALL, discarded=2, not_generated=["MIGRATE"])
    why = verdict("replication", totals).why
    assert "discarded 2 comparisons" in why
    assert "not generated: MIGRATE" in why


@pytest.mark.parametrize(
    ("tried", "is_required", "valid"), [(8, True, "unknown"), (9, True, True), (8, False, True)]
)
def test_two_binaries_are_equal_only_after_the_whole_sweep(tried, is_required, valid) -> None:
    sweep = SweepCoverage(part="1/1", total=10, planned=10, tried=tried, skipped=1)
    totals = totals_of(compared=ALL, sweep=sweep, requires_sweep=is_required)
    found = verdict("semantics", totals)
    assert (found.valid, verdict("replication", totals).valid) == (valid, True)
    if valid is not True:
        assert found.reasons == (Reason.INSUFFICIENT_EVIDENCE,)
        assert "repeat the run" in found.why


@pytest.mark.parametrize(("key", "place"), [("", "observed"), ("k", "key k in database 0")])
def test_a_finding_without_a_script_names_its_node(capsys, key, place) -> None:
    mismatch = Mismatch(comparison="replica", aspect="value", key=key)
    found = MismatchFound(mismatch=mismatch, at=0, nodes=["n2", "n1"])
    print_checks({"replication": verdict("replication", found)})
    assert f"{place} on node n2" in capsys.readouterr().out
