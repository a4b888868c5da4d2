"""What follows from the cause of a write at 10 s on n1. Times are in ms."""

from harness.account.loss_causes import Cause, MissingWrite, Visit
from harness.account.primary_changes import Change
from harness.judging.missing_writes import ViolationCause
from harness.judging.restarts import restart_explains
from tests.support.history_builders import MS
from tests.support.replicated_runs import recorded_on_shards
from tests.support.short_runs import fault, table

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
