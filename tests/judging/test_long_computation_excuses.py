"""Time that the simulator only estimated excuses deadlines, and proofs only through a failover."""

import pytest

from harness.checkers.verdict import Verdict
from harness.history.event_types.elections import FailoverAwaited, FailoverTiming
from harness.history.event_types.observations import LongComputation
from harness.history.events import Alarm, Crashed, Settled
from harness.history.operations import wrong_reply
from harness.history.results import StrictResult
from harness.history.schema.reasons import Reason
from tests.support.health_runs import END_MS, HealthRun, primaries, stalled
from tests.support.history_builders import MS
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID
from tests.support.replicated_runs import change, decided, judge_with, replicated_run, returning


def computation(at):
    return LongComputation(process="n1", since=at * MS, until=(at + 900) * MS)


def run_with(computations, failovers=(), final=ELEMENTS):
    """Return a run with computations and failovers that begin at these times, in ms."""
    run = replicated_run(final, [(0, "n1"), *zip(failovers, ["n2", "n1"], strict=False)])
    for at in computations:
        run.event(61_900, computation(at))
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


@pytest.mark.parametrize(("replied", "code"), [(4999, INVALID), (5000, UNKNOWN)])
def test_a_violation_that_was_complete_before_the_first_computation_stands(replied, code):
    run = run_with([9000, 5000], [6000])
    run.operation(4000, "read", [0, None], [0, ELEMENTS[1:]], until=replied)
    assert decided(run.judge()) == (code, "linearizable", "set")


def outage():
    run = HealthRun(max_unavailable_s=1)
    run.write(2000, 3500)
    return run.finish()


def hang():
    run = HealthRun(events=[stalled()], max_recovery_s=5)
    for at in range(3000, 8000, 1000):
        run.read(at, at + 1000, "timeout")
    return run.finish()


def missing_failover():
    timing = FailoverTiming(expected_ms=100, retry_ms=100)
    wait = FailoverAwaited(primary="n1", since=10_000 * MS, until=20_000 * MS, timing=timing)
    faults = [("kill", 10_000, 20_000, {"node": "n1"})]
    return HealthRun(asked={"fails_over": True}, faults=faults, events=[wait, primaries()]).finish()


def late_recovery():
    return HealthRun(max_recovery_s=1).finish(Settled(ms=2000, waited_ms=2000))


@pytest.mark.parametrize(
    ("build", "check", "ended"),
    [
        (outage, "availability", 3500),
        (hang, "responsive", 8000),
        (missing_failover, "fails-over", 20_000),
        (late_recovery, "recovers", 62_000),
    ],
)
@pytest.mark.parametrize(("delay", "code"), [(0, UNKNOWN), (1, INVALID)])
def test_a_computation_does_not_excuse_an_earlier_deadline(build, check, ended, delay, code):
    run = build()
    run.event(END_MS - 1, computation(ended + delay))
    run.assert_result(check, code)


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
    for check in (results.claims["mine"], results.claims["gated"].as_required()):
        assert check.why.endswith("too slow")
        assert ("one computation" in check.why) is (code == UNKNOWN)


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


@pytest.mark.parametrize(("computations", "code"), [([], INVALID), ([5000], UNKNOWN)])
def test_the_strict_result_of_a_requested_check_is_excused_too(computations, code):
    run = run_with(computations)
    change(run, "spec", consistency="linearizable")
    strict = StrictResult(valid=False, why="too slow")
    checker = returning(Verdict(valid=True, why="", strict=strict))
    results = judge_with(run, {"linearizable": checker})
    assert decided(results) == (code, "linearizable")
    assert ("one computation" in results.claims["linearizable"].why) is (code == UNKNOWN)
