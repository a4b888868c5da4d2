"""The limits apply to a scenario's requests, and to the time beyond a wait. Times are in ms."""

import pytest
from msgspec.structs import replace

from harness.account.attempts import deliberate_waits
from harness.account.primary_operations import PrimaryOperations
from harness.checkers.health.availability import Availability
from harness.checkers.health.available_time import low_availability_warning
from harness.checkers.health.performance import Performance
from harness.history.operations import Pair
from harness.history.results import Results, Verdict
from harness.history.values.routine_failures import WATCH_ABORT
from harness.judging.principal import with_principal_results
from harness.spec import Spec
from harness.wording.sentences import format_ms
from tests.support.history_builders import MS
from tests.support.short_runs import ShortRun, call, table
from tests.support.stub_workloads import stub_workload


def writes(*rows):
    """Return a history of writes, each (sent, acknowledged, value) or with a type as well."""
    steps = [
        call(sent, "add", value, until=until, type=[*type, "ok"][0])
        for sent, until, value, *type in rows
    ]
    return ShortRun("set", steps).recorded()


def first_ms(pair, type="ok"):
    return Pair(pair.invoke, replace(pair.done, time=pair.invoke.time + MS, type=type))


SLOW = (0, 1, 1), (100, 2100, 2), (2200, 2201, 3)


@table(
    "wait_ms, is_valid, count",
    {"no wait": (0, False, None), "too short": (1899, False, 1), "long enough": (1900, True, 1)},
)
def test_latency_beyond_a_wait(wait_ms, is_valid, count):
    check = Performance(0.1, wait_of=lambda op: wait_ms * MS * (op.value[1] == 2))
    verdict = check.check(writes(*SLOW))
    assert (verdict.valid, verdict.evidence.get("deliberate_waits")) == (is_valid, count)


@pytest.mark.parametrize(("type", "is_valid"), [("ok", False), ("fail", True)])
def test_latency_of_the_requests_that_a_scenario_executed(type, is_valid):
    def requests(pair):
        return [first_ms(pair), Pair(pair.invoke, replace(pair.done, type=type))]

    assert Performance(0.1, timed_requests=requests).check(writes(*SLOW)).valid is is_valid


@table(
    "options, is_valid",
    {
        "the whole operation": ({}, False),
        "its part at the primary": ({"primary_part": first_ms}, True),
        "it has no such part": (
            {"primary_part": lambda pair: None if pair.value[1] == 2 else pair},
            True,
        ),
        "the requests replace that part": (
            {"primary_part": first_ms, "timed_requests": lambda pair: [pair]},
            False,
        ),
    },
)
def test_availability_of_the_parts_of_an_operation(options, is_valid):
    assert Availability(1.5, **options).check(writes(*SLOW)).valid is is_valid


@table(
    "results, is_recognized",
    {
        "one is known to have written": ({1: True, 2: None}, True),
        "all are known not to": ({1: False, 2: False}, True),
        "one may have written": ({1: False, 2: None}, False),
    },
)
def test_a_limit_needs_recognized_writes(results, is_recognized):
    check = Availability(1.5, wrote=lambda op: results[op.value[1]])
    verdict = check.check(writes((0, 1, 1), (2, 3, 2)))
    assert (verdict.valid is True) is is_recognized
    assert ("not measured for writes" not in verdict.why) is is_recognized


def test_the_latency_of_a_run_omits_the_waits():
    workload = stub_workload(
        reads=(), principal={}, intended_wait_s=lambda op: 2 * (op.value[1] == 2)
    )
    results = Results(valid=True, why="", expect="valid", claims={})
    (row,) = with_principal_results(results, workload, [], writes(*SLOW)).measurements
    assert row.text.endswith("; without 1 that waited on purpose")
    assert row.text.startswith(f"p50 {format_ms(1)}, p99 {format_ms(1)};")


def test_an_operation_without_a_reply_waits_until_the_end_of_the_run():
    def without_reply(run):
        run.operation(100, "add", [0, 2])
        run._operations.pop()

    recorded = ShortRun("set", [call(0, "add", 1), without_reply]).recorded()
    assert Performance(0.1).check(recorded).valid is False


@pytest.mark.parametrize(("concern", "is_warned"), [("wait=1", True), ("waitaof=1,0", False)])
def test_waiting_for_the_disk_on_request_is_no_low_availability(concern, is_warned):
    evidence = {"write_available": 1.0, "write_available_without_waits": 0.1}
    verdict = Verdict(valid=True, why="", evidence=evidence)
    warning = low_availability_warning(verdict, spec=Spec(write_concern=concern))
    assert (warning is not None) is is_warned


def test_only_a_declared_wait_of_an_executed_operation_is_counted():
    recorded = writes((0, 200, 1), (300, 500, 2), (600, 800, 3, "fail"))

    def wait_of(op):
        return 100 * MS * (op.value[1] > 1)

    assert deliberate_waits(recorded.table, wait_of).keys() == {1, 2}
    assert Performance(1, wait_of=wait_of).check(recorded).evidence["deliberate_waits"] == 1


def test_reads_and_writes_have_their_own_latency():
    steps = call(0, "add", 1, until=7), call(10, "read", None, [1], until=13)
    workload = stub_workload(reads=("read",), principal={})
    results = Results(valid=True, why="", expect="valid", claims={})
    rows = with_principal_results(results, workload, [], ShortRun("set", steps).recorded())
    assert [each.text.split(",")[0] for each in rows.measurements] == [
        f"p50 {format_ms(ms)}" for ms in (3, 7)
    ]
    assert not any("waited" in each.text for each in rows.measurements)


def no_ops(latency_ms):
    """Successes with the value 0, which change nothing, throughout the slow write of `SLOW`."""
    return [(at, at + latency_ms, 0) for at in range(110, 1_900, 200)]


@table(
    "rows, is_valid",
    {
        "they overtake a slow write": ([*SLOW, *no_ops(1)], False),
        "they overtake a slow no-op": ([SLOW[0], (100, 2100, 0), SLOW[2], *no_ops(1)], True),
        "they are slow themselves": ([*SLOW, *no_ops(150)], True),
    },
)
def test_prompt_no_ops_do_not_end_an_outage(rows, is_valid):
    check = Availability(1.5, wrote=lambda op: op.value[1] > 0)
    assert check.check(writes(*rows)).valid is is_valid


@table("wrote, is_long", {"they changed nothing": (False, True), "that is unknown": (None, False)})
def test_successes_between_refused_writes_count_unless_writes_are_recognized(wrote, is_long):
    refused = [(at, at + 1, 9, "fail") for at in range(100, 2_100, 200)]
    recorded = writes(SLOW[0], *refused, *no_ops(1), SLOW[2])
    evidence = Availability(wrote=lambda op: wrote).check(recorded).evidence
    assert (evidence["longest_outage_at_least_s"] > 1.5) is is_long


def test_an_operation_that_a_replica_served_is_not_split():
    steps = call(0, "add", 1), call(10, "add", 2, role="replica")
    recorded = ShortRun("set", steps).recorded()
    found = PrimaryOperations(recorded, (), lambda op: (), lambda pair: [], lambda op: True, None)
    assert [each.value[1] for each in found.writes] == [2]


def test_a_run_of_reads_has_no_share_for_writes():
    recorded = ShortRun("set", [call(at, "read", None, []) for at in (0, 10)]).recorded()
    evidence = Availability(reads=frozenset({"read"})).check(recorded).evidence
    assert ("read_available" in evidence, "write_available" in evidence) == (True, False)


@table("wait_ms, count", {"it hung": (0, 1), "it waited on purpose": (2000, 0)})
def test_a_slow_conflict_is_a_failure_only_beyond_its_wait(wait_ms, count):
    conflict = call(100, "add", 2, until=2100, type="fail", error=WATCH_ABORT)
    recorded = ShortRun("set", [call(0, "add", 1), conflict, call(2200, "add", 3)]).recorded()
    found = PrimaryOperations(
        recorded, (), lambda op: (), None, lambda op: True, lambda op: wait_ms * MS
    )
    assert len(found.attempts(found.writes).failures[0]) == count


def test_a_no_op_counts_if_it_overtakes_only_a_prompt_write():
    recorded = writes((0, 90, 1), (10, 11, 0), (200, 400, 2))
    found = PrimaryOperations(recorded, (), lambda op: (), None, lambda op: op.value[1] > 0, None)
    assert len(found._without_no_ops(found.writes)) == 3


@table(
    "successes, expected",
    {"no write succeeds": ([], "unknown"), "other writes succeed": (range(500, 5000, 500), True)},
)
def test_timeouts_during_waits_do_not_show_that_the_database_was_available(successes, expected):
    timeouts = [
        call(at, "add", 2, until=at + 250, type="info", error="timeout")
        for at in range(100, 5000, 250)
    ]
    steps = [*timeouts, *(call(at, "add", 1) for at in (0, *successes, 5200))]
    check = Availability(2, wait_of=lambda op: 300 * MS * (op.value[1] == 2))
    assert check.check(ShortRun("set", steps).recorded()).valid == expected


@table(
    "connection, until, is_valid",
    {
        "behind the wait": (1, 2050, True),
        "long after the wait": (1, 2200, False),
        "on another connection": (2, 2050, False),
    },
)
def test_a_pipelined_request_is_due_when_the_wait_before_it_ends(connection, until, is_valid):
    check = Performance(
        0.1,
        wait_of=lambda op: 5000 * MS * (op.value[1] == 1),
        connection_of=lambda pair: connection if pair.value[1] == 2 else 1,
    )
    assert check.check(writes((0, 2000, 1), (1, until, 2))).valid is is_valid
