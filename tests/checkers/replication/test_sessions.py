"""The check of which consistency models hold on the primary and on each node."""

import pytest

from harness.checkers.datatypes.transactions import StrongestLevel
from harness.checkers.durability.wait_durability import REPLICATED_WRITE_LOST, WaitDurability
from harness.checkers.replication.sessions import ModelsByNode
from harness.history import History, Op
from harness.history.recorded import Recorded


def sequential_history(*operations: tuple) -> Recorded:
    """Return a sequential history from tuples (process, f, node or None, value).

    A fifth element marks a write that WAIT confirmed on every replica.
    """
    ops = History()
    for process, f, node, value, *everywhere in operations:
        request = [0, value if f == "append" else None]
        ops.append(Op(len(ops), len(ops), "invoke", process, f, request, node=node))
        reply = [value, None] if f == "append" else value
        ops.append(
            Op(
                len(ops),
                len(ops),
                "ok",
                process,
                f,
                [0, reply],
                None,
                node or "n1",
                everywhere=bool(everywhere),
            )
        )
    return Recorded(ops)


def models_by_node(
    *operations: tuple, prefixes: bool = False
) -> dict[str, tuple[list[str], list[str]]]:
    """Return (satisfied models, violated models) for each node or group of nodes."""
    verdict = ModelsByNode(prefixes=prefixes).check(sequential_history(*operations))
    return {p["where"]: (p["held"], list(p["broke"])) for p in verdict.evidence["ladder"]}


GUARANTEES = ["read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads"]
APPENDS = (0, "append", None, 1), (0, "append", None, 2), (9, "read", None, [1, 2])


def test_a_lagging_replica_violates_read_your_writes() -> None:
    found = models_by_node(*APPENDS, (0, "read", "n2", [1]), (1, "read", "n2", [1, 2]))
    assert found["primary"] == (["linearizable"], [])
    held, violated = found["n2"]
    assert held == GUARANTEES[1:]
    strong = ["linearizable", "sequential", "causal-convergence", "causal-memory", "causal"]
    assert violated == [*strong, "read-your-writes"]
    why = (
        ModelsByNode(prefixes=False).check(sequential_history(*APPENDS, (0, "read", "n2", [1]))).why
    )
    assert "monotonic-writes and writes-follow-reads but violate causal consistency and " in why


def test_switching_replicas_can_violate_monotonic_reads() -> None:
    found = models_by_node(*APPENDS, (1, "read", "n2", [1, 2]), (1, "read", "n3", [1]))
    assert found["n2"][0] == ["linearizable"]
    assert found["n3"] == (["sequential"], ["linearizable"])
    assert "monotonic-reads" in found["any node"][1]


def test_a_value_returned_to_one_client_is_returned_to_all_later_readers() -> None:
    reads = (1, "read", "n2", [1, 2]), (2, "read", "n2", [1])
    promised = ModelsByNode(prefixes=True).check(sequential_history(*APPENDS, *reads))
    assert promised.valid is False
    assert "reads on n2 went back in time: key 0 had 2 values" in promised.why
    assert (
        ModelsByNode(prefixes=True).check(sequential_history(*APPENDS, *reads[::-1])).valid is True
    )
    measured = ModelsByNode(prefixes=False).check(sequential_history(*APPENDS, *reads))
    assert measured.valid is True
    assert measured.as_required() == promised


def test_after_wait_a_client_finds_its_writes_at_any_node() -> None:
    waited = models_by_node(
        (0, "append", None, 1, True), (0, "append", None, 2), (0, "read", "n2", [1])
    )
    assert "read-your-writes" in waited["any node"][1]
    assert "read-your-writes" not in waited["any node, after WAIT"][1]


def test_guaranteed_models_decide_the_verdict() -> None:
    backwards = (*APPENDS, (1, "read", "n2", [1, 2]), (1, "read", "n2", [1]))
    for prefixes in (True, False):
        verdict = ModelsByNode(prefixes=prefixes).check(sequential_history(*backwards))
        assert verdict.judged is prefixes
        assert verdict.valid is not prefixes
    assert (
        "reads on n2 violate monotonic-reads: client 1 read [1]"
        in ModelsByNode(prefixes=True).check(sequential_history(*backwards)).why
    )


def test_an_undecided_guarantee_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.checkers.consistency.sessions.MAX_WRITES", 1)
    rows = (*APPENDS, (2, "read", "n2", [1]), (0, "read", "n2", [1]))
    assert ModelsByNode(prefixes=True).check(sequential_history(*rows)).valid == "unknown"


def test_the_verdict_is_unknown_without_reads_of_specific_nodes() -> None:
    assert ModelsByNode(prefixes=True).check(sequential_history(*APPENDS)).valid == "unknown"


def test_an_element_that_every_replica_acknowledged_must_not_be_lost() -> None:
    rows = (0, "append", None, 1, True), (1, "read", "n2", [1]), (1, "read", "n3", [])
    verdict = WaitDurability([]).check(sequential_history(*rows))
    assert verdict.valid is False
    assert verdict.evidence["violations"] == {REPLICATED_WRITE_LOST: 1}
    assert WaitDurability([]).check(sequential_history(*rows[:2])).valid is True


def test_the_strongest_level_of_isolation_is_measured() -> None:
    def history(second: list) -> Recorded:
        ops = History()
        first = [["append", "x", 1], ["append", "y", 1]]
        for process, steps in enumerate((first, second)):
            for kind in ("invoke", "ok"):
                ops.append(Op(len(ops), len(ops), kind, process, "txn", [7, steps]))
        return Recorded(ops)

    good = StrongestLevel().check(history([["r", "x", [1]], ["r", "y", [1]]]))
    assert (good.valid, good.judged, good.why) == (
        True,
        False,
        "the transactions satisfy strict-serializable",
    )
    half = StrongestLevel().check(history([["r", "x", [1]], ["r", "y", []]]))
    assert (half.valid, half.judged, half.evidence["holds"]) == (False, False, ["read-committed"])
    assert half.evidence["broken"] == ["monotonic-atomic-view"]
    assert "G-single" in half.why
