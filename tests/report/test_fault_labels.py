"""The diagram of a violation shows only the faults that explain its last operation."""

from typing import Any

from harness.history import NEMESIS, History, Op
from harness.history.events import Primaries, operations
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.report.drawings.bars import operation
from harness.report.drawings.fault_markers import FaultMarks, Mark
from harness.report.explanations import Explanation

MS = 1_000_000


def fault_start_events(
    at: int, name: str, number: int, did: dict[str, Any]
) -> list[tuple[int, str, str, Any]]:
    return [
        (at, "invoke", f"start-{name}", {"number": number}),
        (at + 1, "info", f"start-{name}", {"did": did}),
    ]


def fault_stop_events(at: int, name: str, number: int) -> list[tuple[int, str, str, Any]]:
    effect = {"effective": True, "effect": {}}
    return [
        (at, "invoke", f"stop-{name}", {"number": number}),
        (at + 1, "info", f"stop-{name}", effect),
    ]


def fault_mark_labels(
    events: list[tuple[int, str, str, Any]], routed: Primaries | None = None
) -> list[str]:
    """Return the fault labels in a diagram of a write at 10-11 ms and a read at 90-91 ms."""
    clients = [
        (10, "invoke", "write", 1),
        (11, "ok", "write", 1),
        (90, "invoke", "read", None),
        (91, "ok", "read", None),
    ]
    rows = [(at, 0, fields) for at, *fields in clients] + [
        (at, NEMESIS, fields) for at, *fields in events
    ]
    history = History(
        Op(i, at * MS, kind, process, f, value)
        for i, (at, process, (kind, f, value)) in enumerate(sorted(rows, key=lambda row: row[0]))
    )
    if routed is not None:
        history.extend(operations(routed, None, len(history), 100 * MS))
    recorded = Recorded(history)
    found = FaultMarks(recorded).between([operation(pair) for pair in recorded.pairs])
    return [f"{mark.time // MS} {mark.label}" for mark in found]


ISOLATE_N1 = {
    "kind": "one",
    "primaries": ["n1"],
    "grudge": {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]},
}


def test_the_promotion_that_lost_a_write_is_marked_with_the_active_faults() -> None:
    """Faults that were already healed, and later promotions, are omitted."""
    labels = fault_mark_labels(
        [
            *fault_start_events(1, "kill", 1, {"node": "n3"}),
            *fault_stop_events(3, "kill", 1),
            *fault_start_events(5, "partition", 2, ISOLATE_N1),
            *fault_start_events(20, "failover", 3, {"old": "n1", "new": "n2"}),
            *fault_stop_events(30, "partition", 2),
            *fault_start_events(40, "failover", 4, {"old": "n2", "new": "n1"}),
            *fault_start_events(50, "kill", 5, {"node": "n3"}),
        ]
    )
    assert labels == ["5 n1 was partitioned from n2 and n3", "20 n2 was promoted"]


def test_without_a_promotion_new_faults_are_marked() -> None:
    partition = fault_start_events(5, "partition", 1, ISOLATE_N1)
    assert fault_mark_labels([*partition, *fault_start_events(20, "kill", 2, {"node": "n1"})]) == [
        "20 n1 was killed"
    ]
    assert fault_mark_labels(partition) == ["5 n1 was partitioned from n2 and n3"]
    assert fault_mark_labels([]) == []


def test_an_elected_primary_is_marked_once() -> None:
    routed = Primaries(changes=[(0, "s1", "n1"), (22 * MS, "s1", "n2"), (60 * MS, "s1", "n3")])
    assert fault_mark_labels([], routed) == ["22 n2 became the primary"]
    promoted = fault_start_events(20, "failover", 1, {"old": "n1", "new": "n2"})
    assert fault_mark_labels(promoted, routed) == ["20 n2 was promoted"]


def test_an_election_that_was_noticed_after_the_last_reply_elsewhere_is_not_marked() -> None:
    assert fault_mark_labels([], Primaries(changes=[(0, "s1", "n1"), (95 * MS, "s1", "n2")])) == []


def test_a_promotion_is_marked_if_its_injection_overlaps_the_last_reply() -> None:
    start, (_, *done) = fault_start_events(80, "failover", 1, {"old": "n1", "new": "n2"})
    assert fault_mark_labels([start, (99, *done)]) == ["80 n2 was promoted"]


def test_the_band_of_an_election_is_not_captioned_as_an_injection() -> None:
    read = Op(0, 5, "invoke", 0, "read", None)
    shown = [operation(Pair(read, read.completed("ok", time=6)))]
    for label, is_election in (("n1 became the primary", True), ("n1 was killed", False)):
        marks = [Mark(label=label, time=0, end=9, is_election=is_election)]
        found = Explanation(sentence="", operations=shown, steps=[], marks=marks)
        assert found.has_uncertain_election is is_election
        assert found.has_slow_injection is not is_election
