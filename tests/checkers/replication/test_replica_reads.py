"""Replica reads: growing prefixes, convergence, staleness, and values read and then lost."""

import math
import random

import pytest

from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import (
    Converged,
    GrowingPrefixes,
    LostReads,
    NodeReadValues,
)
from harness.checkers.replication.replies import AnsweredByReplica
from harness.checkers.replication.staleness import Staleness
from harness.history import NEMESIS, History, Op
from harness.history.event_types.redundancy import RedundancySeen
from harness.history.events import FaultBegan, FaultEnded, FinalBegan, Healed, Settled
from harness.history.recorded import Recorded
from harness.judging.principal import summarize
from harness.models.list_append import ListAppend
from harness.spec import Spec
from harness.wording.sentences import format_ms
from tests.support.histories.summaries import with_events
from tests.support.history_builders import MS
from tests.support.timelines import record_with
from tests.support.verdicts import violation_ids

Row = tuple[str, str | None, list[int], int, int]  # kind, node, value, call, ret


def history(*rows: tuple, final_at: int | None = None) -> Recorded:
    ops = []
    for process, (f, node, value, call, ret) in enumerate(rows):
        request = [0, value[0] if f == "append" else None]
        role = None if f == "append" else ("primary" if node in (None, "n1") else "replica")
        ops.append(Op(0, call, "invoke", process, f, request, node=node))
        ops.append(Op(0, ret, "ok", process, f, [0, value], node=node or "n1", role=role))
    if final_at is not None:
        for f in ("heal", "settle", "final"):
            ops += [Op(0, final_at, type, NEMESIS, f) for type in ("invoke", "info")]
    ops.sort(key=lambda op: op.time)
    for i, op in enumerate(ops):
        op.index = i
    return Recorded(History(ops))


def read(node, value, call, ret=None):
    return "read", node, value, call, ret or call + 1


def append(value, length, call, ret=None):
    return "append", None, [value, length], call, ret or call + 1


def check_prefixes(*rows, judged=True):
    return GrowingPrefixes(judged=judged).check(history(*rows))


def test_growing_reads_of_each_node_are_valid_even_if_nodes_differ() -> None:
    assert (
        check_prefixes(read("n2", [1], 0), read("n3", [1, 2, 3], 2), read("n2", [1, 2], 4)).valid
        is True
    )


def test_a_read_that_shrinks_is_a_violation_that_counts_the_lost_values() -> None:
    verdict = check_prefixes(read("n2", [1, 2, 3], 0), read("n2", [1], 5))
    assert verdict.valid is False
    assert violation_ids(verdict) == {"replica-went-back"}
    assert "n2 went back in time: it returned a list of 3 values" in verdict.why
    assert "without 2 of the earlier values" in verdict.why
    (finding,) = verdict.evidence["findings"]
    assert len(finding["rows"]) == 2


def test_a_read_that_diverges_is_a_violation_even_when_longer() -> None:
    assert check_prefixes(read("n2", [1, 2], 0), read("n2", [1, 3, 4], 5)).valid is False


def test_overlapping_reads_may_come_in_either_order_but_must_be_prefixes() -> None:
    assert check_prefixes(read("n2", [1, 2], 0, 10), read("n2", [1], 5, 20)).valid is True
    assert check_prefixes(read("n2", [1, 2], 0, 10), read("n2", [1, 3], 5, 20)).valid is False


def test_a_property_that_is_not_guaranteed_is_only_measured() -> None:
    verdict = check_prefixes(read("n2", [1, 2], 0), read("n2", [1], 5), judged=False)
    assert (verdict.valid, verdict.judged) == (False, False)


def test_a_history_without_reads_is_unknown() -> None:
    assert check_prefixes(append(1, 1, 0)).valid == "unknown"


def check_convergence(*rows, final_at=100):
    return Converged(["n1", "n2"]).check(history(*rows, final_at=final_at))


def test_equal_final_reads_are_convergence_whatever_earlier_reads_returned() -> None:
    assert (
        check_convergence(read("n2", [9], 0), read("n1", [1], 101), read("n2", [1], 103)).valid
        is True
    )


AFTER_BOUND_NS = 31 * 10**9  # past the time limit for convergence


def test_only_the_last_final_read_of_a_node_counts() -> None:
    rows = [read("n1", [1, 2], AFTER_BOUND_NS), read("n2", [1], AFTER_BOUND_NS + 3)]
    assert check_convergence(*rows).valid is False
    rows = [read("n1", [1, 2], 101), read("n2", [1], 103), read("n2", [1, 2], 200)]
    assert check_convergence(*rows).valid is True


def test_a_difference_within_the_bound_is_unknown() -> None:
    verdict = check_convergence(read("n1", [1, 2], 101), read("n2", [1], 103))
    assert verdict.valid == "unknown"
    assert "but were not read again after the" in verdict.why


def test_convergence_is_unknown_if_a_node_was_not_read_at_the_end() -> None:
    assert check_convergence(read("n1", [1], 101)).valid == "unknown"
    assert check_convergence(read("n1", [1], 1), final_at=None).valid == "unknown"


def test_a_difference_is_found_even_if_another_read_is_missing() -> None:
    built = history(
        read("n1", [1], AFTER_BOUND_NS), read("n2", [2], AFTER_BOUND_NS + 3), final_at=100
    ).history
    built.append(Op(len(built), AFTER_BOUND_NS + 9, "invoke", 9, "read", [1, None], node="n1"))
    assert Converged(["n1", "n2"]).check(Recorded(built)).valid is False


def test_convergence_is_unknown_if_no_node_replied_for_a_key() -> None:
    built = history(read("n1", [1], 101), read("n2", [1], 103), final_at=100).history
    built.append(Op(len(built), 200, "invoke", 9, "read", [1, None], node="n1"))
    assert Converged(["n1", "n2"]).check(Recorded(built)).valid == "unknown"


def test_nodes_that_agree_have_converged_however_late_they_were_read() -> None:
    assert check_convergence(read("n1", [1], 40 * 10**9), read("n2", [1], 41 * 10**9)).valid is True


def test_convergence_on_empty_lists_is_unknown() -> None:
    assert check_convergence(read("n1", [], 101), read("n2", [], 103)).valid == "unknown"


def check_read_values(*rows):
    return NodeReadValues().check(history(*rows))


def test_reads_must_contain_only_appended_values_without_duplicates() -> None:
    assert check_read_values(append(1, 1, 0), read("n2", [1], 5)).valid is True
    assert check_read_values(append(1, 1, 0, 10), read("n2", [1], 5)).valid is True
    assert check_read_values(read("n2", [1], 5), append(1, 1, 7)).valid is False
    assert check_read_values(append(1, 1, 0), read("n2", [1, 1], 5)).valid is False
    assert check_read_values(append(1, 1, 0), read("n2", [2], 5)).valid is False
    assert check_read_values(append(1, 1, 0), read("n2", [], 5)).valid == "unknown"
    failed = history(append(1, 1, 0), read("n2", [1], 5))
    failed.history[1].type = "fail"
    assert NodeReadValues().check(failed).valid is False


def test_nodes_that_disagree_on_the_order_of_two_values_are_detected() -> None:
    appends = append(1, 1, 0), append(2, 2, 2), append(3, 3, 4)
    # n2 lost the value 2, which this check allows.
    assert (
        check_read_values(*appends, read("n1", [1, 2, 3], 6), read("n2", [1, 3], 8)).valid is True
    )
    reordered = check_read_values(*appends, read("n1", [1, 2, 3], 6), read("n2", [2, 1], 8))
    assert reordered.valid is False
    assert violation_ids(reordered) == {"replica-reordered"}
    assert "n2 returned 2 before 1" in reordered.why
    assert "n1 returned 1 before 2" in reordered.why


def check_including_node_reads(*rows):
    """Check linearizability, including the reads that addressed a node by its name."""
    return Linearizable(ListAppend(), by_name=True).check(history(*rows))


def test_a_read_of_the_only_primary_by_its_name_must_not_be_stale() -> None:
    stale = append(1, 1, 0), append(2, 2, 2), read("n1", [1], 5)
    assert check_including_node_reads(*stale).valid is False
    assert (
        check_including_node_reads(append(1, 1, 0), append(2, 2, 2), read("n2", [1], 5)).valid
        is not False
    )
    assert Linearizable(ListAppend()).check(history(*stale)).valid is not False


def test_a_read_of_an_old_primary_by_its_name_may_be_stale() -> None:
    built = history(append(1, 1, 0), append(2, 2, 2), read(None, [1, 2], 4), read("n1", [1], 6))
    for op in built.history:
        if op.type == "ok" and op.time < 6:
            op.node = "n2"
    assert Linearizable(ListAppend(), by_name=True).check(built).valid is True


def test_convergence_is_unknown_if_the_nodes_did_not_settle() -> None:
    built = history(read("n1", [1], 101), read("n2", [2], 103), final_at=100).history
    settle = next(op for op in built if op.f == "settle" and op.type == "info")
    settle.error = "n2 is not up"
    assert Converged(["n1", "n2"]).check(Recorded(built)).valid == "unknown"


def test_an_old_read_still_counts_after_many_overlapping_reads() -> None:
    many = [read("n2", [1], 10 + i, 2000 + i) for i in range(200)]
    rows = [read("n2", [1, 2, 3], 0, 500), *many, read("n2", [1], 600)]
    assert check_prefixes(*rows).valid is False


def test_lost_reads_are_counted_with_where_they_were_first_seen() -> None:
    verdict = LostReads().check(
        history(
            append(1, 1, 0),
            append(2, 2, 2),
            read("n2", [1, 2], 5),
            read(None, [1, 2], 7),
            read("n1", [1, 2], 15),
            read("n2", [1], 20),
            read(None, [1], 22),
            final_at=19,
        )
    )
    assert verdict.judged is False
    assert verdict.evidence["gone"] == 1
    assert verdict.evidence["first_seen_on_a_replica"] == 1
    assert verdict.evidence["acknowledged"] == 1


def test_staleness_is_measured_from_the_first_missed_acknowledgement() -> None:
    ms = 1_000_000
    verdict = Staleness().check(
        history(
            append(1, 1, 0, 1 * ms),
            append(2, 2, 2 * ms, 3 * ms),
            append(3, 3, 4 * ms, 5 * ms),
            read("n2", [1], 13 * ms, 14 * ms),
            read("n2", [1, 2, 3], 20 * ms, 21 * ms),
        )
    )
    assert verdict.evidence["n2"]["ms"]["max"] == 10.0
    assert verdict.evidence["n2"]["versions"]["max"] == 2
    assert "1 of 2 replica reads were stale" in verdict.why


def test_a_read_that_lacks_only_lost_values_is_stale_but_shows_no_lag() -> None:
    ms = 1_000_000
    built = history(
        append(1, 1, 0),
        append(2, 2, 2),
        read("n2", [1], 50 * ms),
        read(None, [1], 100 * ms),
        final_at=60 * ms,
    )
    verdict = Staleness().check(built)
    assert verdict.evidence["n2"]["versions"]["max"] == 0
    assert verdict.why.startswith("1 of 1 replica reads were stale")
    assert verdict.why.endswith("1 of 1 missed write was later lost")


@pytest.mark.parametrize("final_at", [None, 60])
def test_a_lost_write_is_no_lag_even_without_agreeing_final_reads(final_at) -> None:
    rows = append(1, 1, 0), read("n2", [], 50), read("n3", [1], 70), read(None, [], 80)
    assert Staleness().check(history(*rows, final_at=final_at)).evidence["n2"]["stale"] == 0


def test_reads_that_go_backwards_are_reported_apart_from_lag() -> None:
    reads = [read("n2", v, ms * MS) for ms, v in ((3, []), (10, [1]), (20, []), (900, []))]
    events = [
        event
        for name, ms in (("pause", 4), ("move-slots", 15), ("kill", 500))
        for event in (
            (ms, FaultBegan(fault=name)),
            (ms + 1, FaultEnded(fault=name, effective=True)),
        )
    ]
    verdict = Staleness().check(with_events(history(append(1, 1, 0, MS), *reads), *events))
    backwards = "2 reads went backwards, overlapping move-slots"
    assert backwards in verdict.why
    found = verdict.evidence["n2"]  # the released fields cover all reads
    assert (found["stale"], found["ms"]["max"]) == (3, 899)
    assert (found["lagging"], found["lag_ms"]["max"]) == (1, 2)
    (result,) = summarize({"staleness": ""}, {"staleness": verdict})
    lag = "worst lag behind retained writes at least 2 ms"
    assert result.text == f"75% stale; {lag}; {backwards}; no missed write was lost"
    assert lag in verdict.why


@pytest.mark.parametrize("end_ms", [1000, 60_000])
@pytest.mark.parametrize(
    ("seen", "lag"),
    [
        ([], "worst lag behind retained writes at least 20 ms"),
        ([2], "no lag behind retained writes was observed"),
    ],
)
def test_the_age_of_a_lost_write_is_not_lag(seen: list[int], lag: str, end_ms: int) -> None:
    rows = append(1, 1, 0, MS), append(2, 1, 9 * MS, 10 * MS), read("n2", seen, 30 * MS)
    late = read("n2", [2], end_ms * MS), read(None, [2], (end_ms + 1) * MS)
    verdict = Staleness().check(history(*rows, *late))
    (result,) = summarize({"staleness": ""}, {"staleness": verdict})
    assert result.text.startswith(f"100% stale; {lag}; 1 of ")
    assert lag in verdict.why
    assert verdict.evidence["n2"]["missed_ms"]["max"] == end_ms - 1


def test_a_rollback_counts_once_and_hides_no_later_lag() -> None:
    rows = append(1, 1, 0), read("n2", [1], 2), read("n2", [], 4), append(2, 1, 6)
    found = Staleness().check(history(*rows, read("n2", [], 8), read(None, [2], 10))).evidence
    assert (found["n2"]["backwards"], found["n2"]["stale"]) == (1, 1)


def test_overlapping_reads_do_not_go_backwards() -> None:
    built = history(append(1, 1, 0), read("n2", [1], 2, 5), read("n2", [], 3, 9))
    assert Staleness().check(built).evidence["n2"]["backwards"] == 0


def test_rounding_keeps_a_bound_true() -> None:
    rng = random.Random(1)
    for ms in (10 ** rng.uniform(-3, 5) for _ in range(1000)):
        texts = (format_ms(ms, rounding).split() for rounding in (math.floor, math.ceil))
        low, high = (float(number) * {"s": 1000, "ms": 1}[unit] for number, unit in texts)
        assert low <= ms <= high
    late = check_convergence(read("n1", [1], 101), read("n2", [1], 1200 * MS + 1000))
    assert "within 1.3 s" in summarize({"converged": ""}, {"converged": late})[0].text


def test_a_run_without_faults_does_not_mention_healing() -> None:
    differing = check_convergence(read("n1", [1], AFTER_BOUND_NS), read("n2", [2], AFTER_BOUND_NS))
    assert differing.valid is False
    assert violation_ids(differing) == {"replicas-not-converged"}
    assert "s after the workload ended, the nodes still" in differing.why
    equal = check_convergence(read("n1", [1], 101), read("n2", [1], 103))
    (result,) = summarize({"converged": "Replica reads"}, {"converged": equal})
    assert result.text.endswith("of the workload's end")


@pytest.mark.parametrize(
    ("at_s", "value", "valid"), [(40, 2, "unknown"), (61, 2, False), (40, 1, True)]
)
def test_max_recovery_extends_the_time_for_convergence(at_s, value, valid) -> None:
    time = at_s * 10**9
    recorded = history(read("n1", [1], time), read("n2", [value], time + 3), final_at=100)
    recorded.record = record_with(Spec(max_recovery_s=60))
    assert Converged(["n1", "n2"]).check(recorded).valid == valid


@pytest.mark.parametrize(
    ("nodes", "absent", "valid", "is_required"),
    [
        (["n1", "n2"], [], "unknown", True),
        (["n1", "n2"], ["n3"], True, True),
        (["n1"], ["n2", "n3"], "unknown", False),
    ],
)
def test_convergence_omits_nodes_that_are_being_replaced(nodes, absent, valid, is_required) -> None:
    events = Healed(), Settled(), RedundancySeen(replicas=2, absent=absent), FinalBegan()
    reads = history(*(read(node, [1], 5) for node in nodes))
    verdict = Converged(["n1", "n2", "n3"]).check(with_events(reads, *((0, e) for e in events)))
    assert (verdict.valid, verdict.judged) == (valid, is_required)


@pytest.mark.parametrize("fenced", [True, False])
def test_a_replica_may_serve_for_the_primary_unless_the_target_forbids_it(fenced: bool) -> None:
    ops = history(read(None, [1], 0)).history
    ops[1].role = "replica"
    verdict = AnsweredByReplica().check(Recorded(ops, fenced=fenced))
    assert (verdict.valid, verdict.judged) == (not fenced, fenced)
    assert violation_ids(verdict) == ({"answered-by-replica"} if fenced else set())


def test_a_lost_append_is_no_lag_of_the_replica_that_missed_it() -> None:
    rows = append(1, 1, 0), ("read", "n2", [], 5 * MS, 6 * MS)
    recorded = history(*rows, ("read", None, [], 11 * MS, 12 * MS), final_at=10 * MS)
    assert "; no lag behind retained writes was observed;" in Staleness().check(recorded).why
