"""Time that the simulator only estimated excuses deadlines, and proofs only through a failover."""

import pytest

from harness.checkers.verdict import Verdict
from harness.history.events import Alarm, Crashed
from harness.history.observations import LongComputation
from harness.history.operations import wrong_reply
from harness.history.reasons import Reason
from harness.history.results import StrictResult
from tests.support.history_builders import MS
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID
from tests.support.replicated_runs import decided, judge_with, replicated_run, returning


def run_with(computations, failovers=(), final=ELEMENTS):
    """Return a run with computations and failovers that begin at these times, in ms."""
    primaries = [(0, "n1"), *zip(failovers, ["n2", "n1"], strict=False)]
    run = replicated_run(final, primaries)
    for at in computations:
        run.event(61_900, LongComputation(process="n1", since=at * MS, until=(at + 900) * MS))
    return run


@pytest.mark.parametrize(
    ("computations", "failovers", "code"),
    [
        ([], [6000], INVALID),
        ([5000], [], INVALID),
        ([5000], [4999], INVALID),
        ([5000], [5000], UNKNOWN),
        ([5000], [1000, 6000], UNKNOWN),
        ([9000, 5000], [6000], UNKNOWN),
    ],
)
def test_a_lost_element_is_excused_only_by_a_later_failover(computations, failovers, code):
    results = run_with(computations, failovers, ELEMENTS[1:]).judge()
    assert decided(results) == (code, "linearizable", "set")
    assert results.claims["set"].reasons == ((Reason.MODELLED_TIME,) if code == UNKNOWN else ())


def test_a_run_without_a_violation_passes_with_a_warning():
    results = run_with([5000], [6000]).judge()
    assert decided(results) == (VALID,)
    assert any("one computation" in each for each in results.warnings)


@pytest.mark.parametrize(
    ("computations", "basis", "code"),
    [
        ([], "deadline", INVALID),
        ([5000], "deadline", UNKNOWN),
        ([5000], "heuristic", UNKNOWN),
        ([5000], None, UNKNOWN),
        ([5000], "proof", INVALID),
    ],
)
def test_a_failure_without_a_proof_needs_no_failover(computations, basis, code):
    failed = Verdict(valid=False, why="too slow", basis=basis)
    only_gated = Verdict(valid=True, why="", basis=basis, strict=StrictResult.of(failed))
    checkers = {"mine": returning(failed), "gated": returning(only_gated)}
    results = judge_with(run_with(computations), checkers)
    assert decided(results) == (code, "mine")
    assert decided(results.with_gate(["gated"])) == (code, "gated")


@pytest.mark.parametrize(
    ("event", "check"),
    [
        (Crashed(process="n1", kind="signal", cause="SIGSEGV"), "crashes"),
        (Alarm(process="n1", what="a wrong checksum", damage=True), "damage"),
    ],
)
def test_no_timeout_explains_a_crash_or_corrupt_data(event, check):
    run = run_with([5000], [6000])
    run.event(61_900, event)
    assert decided(run.judge()) == (INVALID, check)


def test_no_timeout_explains_a_malformed_reply():
    run = run_with([5000], [6000])
    run.operation(7000, "add", [0, 99], type="info", error=wrong_reply("SADD returned 7"))
    assert decided(run.judge()) == (INVALID, "replies")
