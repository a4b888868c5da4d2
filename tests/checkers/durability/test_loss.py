"""The measurement of data loss in seconds, on fixed histories."""

from collections.abc import Sequence

import pytest

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.events import Primaries, operations
from harness.workloads.base import WorkloadOptions
from harness.workloads.set import Set
from tests.support.history_builders import MS, Row, overlapping
from tests.support.verdicts import violation_ids

AcknowledgedWrite = tuple[int, str, int]  # (element, acknowledging node, time in ms)


def check_loss(
    writes: list[AcknowledgedWrite],
    final: list[int] | None,
    most_s: float | None = None,
    terms: Sequence[tuple[int, str]] = ((0, "n1"), (1000, "n2")),
) -> Verdict:
    """Measure the data loss of a set with the given writes and final contents.

    Args:
        most_s: The limit set by `--max-loss`, or None to only measure.
        terms: The successive primaries, each as (start time in ms, node).
    """
    rows = [Row("add", "ok", [0, v], [0, [v, True]], ms - 1, ms) for v, _, ms in writes]
    recorded = overlapping(rows, final=None if final is None else [(0, final)])
    nodes = {v: node for v, node, _ in writes}
    for op in recorded.history:
        if op.f == "add" and op.type == "ok":
            op.node = nodes[op.value[1][0]]
    changes: list[tuple[int, str, str | None]] = [(ms * MS, "s1", node) for ms, node in terms]
    end = len(recorded.history)
    recorded.history.extend(operations(Primaries(changes=changes), None, end, 10**12))
    workload = Set(WorkloadOptions(nodes=("n1", "n2"), concurrency=1))
    return LossInSeconds(workload, most_s).check(recorded)


# A split brain: n1 is partitioned after writing 1, and still acknowledges 2, 3 and 6. n2 is
# promoted and acknowledges 4 and 5.
SPLIT_BRAIN_WRITES: list[AcknowledgedWrite] = [
    (1, "n1", 100),
    (2, "n1", 300),
    (3, "n1", 500),
    (4, "n2", 1300),
    (6, "n1", 1400),
    (5, "n2", 1500),
]


def test_all_lost_writes_are_in_the_evidence() -> None:
    """Lost writes are stored as the delta-encoded positions of their invocations."""
    writes: list[AcknowledgedWrite] = [(i, "n1", 10 * i) for i in range(1, 100)]
    lost = check_loss([*writes, (100, "n2", 1500)], [1, 100]).evidence["lost_writes"]
    assert lost == [2] * 98


def losses(verdict: Verdict) -> list[tuple]:
    return [
        (e["writes"], e["node"], e["successor"], e["seconds"]) for e in verdict.evidence["losses"]
    ]


def test_a_loss_lasts_until_the_next_primary_writes_and_the_old_one_stops() -> None:
    verdict = check_loss(SPLIT_BRAIN_WRITES, [1, 4, 5])
    assert losses(verdict) == [(3, "n1", "n2", 1.1)]
    assert verdict.valid is False
    assert violation_ids(verdict) == {"loss-window"}
    assert "3 of 6 acknowledged writes are lost, in a window of up to 1.100 s" in verdict.why
    assert losses(check_loss([w for w in SPLIT_BRAIN_WRITES if w[0] != 6], [1, 4, 5])) == [
        (2, "n1", "n2", 1.0)
    ]


def test_every_term_has_its_own_loss() -> None:
    """A term is the tenure of one primary. Even a term whose writes are all lost is reported."""
    back: list[AcknowledgedWrite] = [(7, "n1", 3000), (8, "n1", 3500), (9, "n2", 4100)]
    terms = [(0, "n1"), (1000, "n2"), (2500, "n1"), (4000, "n2")]
    found = losses(check_loss([*SPLIT_BRAIN_WRITES, *back], [1, 4, 5, 9], terms=terms))
    assert found == [(3, "n1", "n2", 1.1), (2, "n1", "n2", 1.1)]


def test_a_node_that_restarts_is_its_own_successor() -> None:
    """A restarted primary's data loss is measured up to its own next write.

    This holds even if another node takes over much later. Downtime does not count as loss.
    """
    writes: list[AcknowledgedWrite] = [
        (1, "n1", 100),
        (2, "n1", 200),
        (5, "n1", 300),
        (3, "n1", 900),
        (4, "n2", 60_100),
    ]
    terms = [(0, "n1"), (60_000, "n2")]
    assert losses(check_loss(writes, [1, 3, 4], terms=terms)) == [(2, "n1", "n1", 0.1)]


@pytest.mark.parametrize(
    ("writes", "final", "most_s", "valid"),
    [
        (SPLIT_BRAIN_WRITES, [1, 4, 5], None, False),  # without a limit, the loss is only measured
        (SPLIT_BRAIN_WRITES, [1, 4, 5], 1.5, True),
        (SPLIT_BRAIN_WRITES, [1, 4, 5], 0.9, False),
        (SPLIT_BRAIN_WRITES, [1, 2, 3, 4, 5, 6], 0.0, True),
        (SPLIT_BRAIN_WRITES, None, 1.5, UNKNOWN),
        ([], [], 1.5, UNKNOWN),
        (SPLIT_BRAIN_WRITES, [1, 2, 3, 4, 5], 0.0, False),
        # No later primary wrote, so only a lower bound on the loss is known. The last two cases
        # lose more than 2 s in any case.
        ([(1, "n1", 100), (2, "n1", 200)], [1], 1.5, UNKNOWN),
        ([(1, "n1", 100), (2, "n1", 200), (3, "n1", 2300)], [1], 1.5, False),
        ([(1, "n1", 100), (2, "n1", 200), (3, "n1", 2300)], [], 1.5, False),
    ],
)
def test_max_loss_is_enforced(
    writes: list[AcknowledgedWrite], final: list[int] | None, most_s: float | None, valid: Valid
) -> None:
    verdict = check_loss(writes, final, most_s)
    assert verdict.valid == valid
    assert verdict.judged is (most_s is not None)
