"""The write that a violation lacks, at 10 s on n1, and its cause. Times are in ms."""

from msgspec.structs import replace

from harness.account.loss_causes import Cause, MissingWrite, Visit
from harness.account.primary_changes import Change
from harness.judging.missing_writes import ViolationCause, cause_of, cause_of_write
from harness.judging.restarts import restart_explains
from harness.judging.violation_time import increment_behind
from harness.judging.violations import Violation, violations
from tests.support.history_builders import MS
from tests.support.judged_runs import FINAL_MS
from tests.support.polled_nodes import PolledNodes
from tests.support.redis_plugin.judged_runs import RedisRun
from tests.support.replicated_runs import NODES, recorded_on_shards
from tests.support.short_runs import ShortRun, call, event, fault, final, primaries, read, table

WRITTEN = Visit("n1", 10_000 * MS, 10_001 * MS)
LOST = MissingWrite(WRITTEN, WRITTEN, 20_000 * MS)


def promotion(at, old="n1", new="n2"):
    return Change(old, new, at * MS, at * MS)


@table(
    "change, write, is_stale",
    {
        "it had been replaced": (promotion(5_000), LOST, True),
        "it was replaced later": (promotion(15_000), LOST, False),
        "a read only missed the write": (promotion(5_000), LOST._replace(is_lost=False), False),
        "another primary had been replaced": (promotion(5_000, old="n3"), LOST, False),
        "the successor is unknown": (promotion(5_000, new=None), LOST, False),
    },
)
def test_a_stale_primary_accepted_the_write(change, write, is_stale):
    assert ViolationCause(Cause([change]), write).replacement == (change if is_stale else None)


def kill(node):
    return fault("kill", 12_000, 13_000, node=node)


def cut(receiver):
    return fault("partition", 9_000, 14_000, grudge={receiver: ["n1"]})


TO_N2 = Cause([promotion(15_000)])


@table(
    "faults, cause, write, expected",
    {
        "the successor restarted": ([kill("n2")], TO_N2, LOST, True),
        "it never had the write": ([cut("n2"), kill("n2")], TO_N2, LOST, False),
        "another replica never had it": ([cut("n3"), kill("n2")], TO_N2, LOST, True),
        "it may have had other data": ([cut("n2"), kill("n2")], TO_N2, None, True),
        "the writer is the successor": (
            [fault("kill", 9_000, 13_000, node="n1")],
            Cause([promotion(15_000, "n2", "n1")]),
            LOST,
            True,
        ),
        "a migration restarts nothing": ([fault("move-slots", 12_000, 13_000)], TO_N2, LOST, False),
        "a second primary": ([kill("n2")], TO_N2._replace(has_second_primary=True), LOST, False),
    },
)
def test_a_restart_explains_only_data_that_the_node_had(faults, cause, write, expected):
    assert restart_explains(ViolationCause(cause, write), recorded_on_shards(faults)) is expected


def found_in(workload, *steps):
    run = ShortRun(workload, steps)
    return cause_of(violations(run.judge(), run.recorded)[0], run.recorded)


def visit(node, sent, answered):
    return Visit(node, sent * MS, answered * MS)


SEEN = read(11_000, [1], served_by="n2")


@table(
    "fields, written, is_confirmed",
    {
        "acknowledged": ({}, WRITTEN, True),
        "only a read shows it": (
            {"type": "info", "served_by": None},
            visit("n2", 10_000, 11_001),
            False,
        ),
    },
)
def test_where_a_lost_write_was_executed_held_and_missed(fields, written, is_confirmed):
    found = found_in("set", call(10_000, "add", 1, **fields), SEEN, final([], served_by="n3"))
    assert (found.write.written, found.is_confirmed) == (written, is_confirmed)
    assert found.write.held[:2] == ("n2", 11_000 * MS)
    assert found.write.missed == visit("n3", FINAL_MS + 1, FINAL_MS + 2)


def test_a_reply_without_a_node_locates_nothing():
    assert found_in("set", call(10_000, "add", 1), final([], served_by=None)).write.missed is None
    assert found_in("set", call(10_000, "add", 1, served_by=None), final([])).write is None


def test_the_node_of_a_lost_write_places_it_in_the_lineage():
    polls = PolledNodes(NODES).promote(12_000, "n2", following="n1", fork=9_000)
    steps = (
        call(10_000, "add", 1),
        primaries((0, "n1"), (12_000, "n2")),
        event(60_000, polls.event()),
    )
    recorded = recorded_on_shards(steps)
    assert cause_of_write(recorded.pairs[0], recorded).event.new == "n2"


@table("end_ns, count", {"it ended earlier": (5_000 * MS, 0), "it has no known end": (None, 1)})
def test_only_earlier_events_explain_a_violation_without_operations(end_ns, count):
    violation = Violation(claim="c", id="c", kind="c", rank="wrong", sentence="", end_ns=end_ns)
    recorded = recorded_on_shards([primaries((0, "n1"), (12_000, "n2"))])
    assert len(cause_of(violation, recorded).cause.events) == count


@table(
    "rank, is_traffic, sent_ms",
    {
        "an application's loss": ("lost", True, 11_000),
        "its stale read": ("order", True, 10_000),
        "a workload's loss": ("lost", False, 10_000),
    },
)
def test_only_an_applications_loss_begins_with_its_write(monkeypatch, rank, is_traffic, sent_ms):
    run = ShortRun("set", [call(10_000, "add", 1), SEEN, final([], served_by="n3")])
    violation = violations(run.judge(), run.recorded)[0]
    recorded, first = run.recorded, run.recorded.pairs[1].invoke.index
    monkeypatch.setattr(type(recorded), "is_traffic", is_traffic)
    found = cause_of(replace(violation, rank=rank, first=first), recorded)
    assert (found.write.written.sent, found.is_confirmed) == (sent_ms * MS, not is_traffic)
    assert found.write.written.answered == (sent_ms + 1) * MS


def test_an_undone_delivery_is_the_missing_write_of_a_held_element():
    run = RedisRun("stream")
    run.operation(0, "push", [0, 1], [0, [1, 1]])
    run.operation(10_000, "pop", [0, None], [0, 1], how="c0")
    run.operation(FINAL_MS + 1, "read", [0, None], [0, []])
    run.operation(FINAL_MS + 5, "kept", [0, None], [0, []])
    (violation,) = (e for e in violations(run.judge(), run.recorded) if e.id == "held-element-lost")
    assert cause_of(violation, run.recorded).write.written == WRITTEN


def test_a_loss_that_no_reply_locates_stays_at_the_writer():
    first = call(10_000, "add", 1, type="info", served_by="n1")
    found = found_in("set", first, read(11_000, [1], served_by=None), final([], served_by="n3"))
    assert found.write.held.node == "n1"


def test_a_counter_lacks_the_increment_that_produced_its_highest_sum():
    run = RedisRun("counter")
    run.operation(9_000, "add", [0, 1], [0, [1, 1]])
    run.operation(10_000, "add", [0, 2], [0, [2, 3]])
    run.operation(FINAL_MS + 1, "read", [0, None], [0, 1])
    violation = next(e for e in violations(run.judge(), run.recorded) if e.id == "increments-lost")
    assert cause_of(violation, run.recorded).write.written == WRITTEN
    run.operation(11_000, "read", [0, None], [0, 3])
    run.judge()
    read_of_sum, add = (next(p for p in run.recorded.pairs if p.value[1] == v) for v in (3, [2, 3]))
    assert increment_behind(read_of_sum, run.recorded) == add
