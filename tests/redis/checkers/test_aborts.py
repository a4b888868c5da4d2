"""EXEC may abort only if a watched key was modified."""

import pytest

from harness.history.events import Primaries, operations
from harness.history.operations import History, Op, OpType
from harness.history.recorded import Recorded
from harness.redis.checkers.watch_aborts import NEEDLESS_ABORT, JustifiedAborts

ERROR = "WATCH abort"


@pytest.mark.parametrize(
    ("key", "call", "end", "type", "valid"),
    [
        (0, 2, 3, "ok", True),  # a write while the key was watched
        (0, 0, 2, "ok", True),
        (0, 0, 1, "info", True),  # an indeterminate write may take effect later
        (0, 0, 1, "ok", False),  # a write before WATCH
        (0, 5, 6, "ok", False),  # a write after EXEC
        (0, 2, 3, "fail", False),  # a failed write
        (1, 2, 3, "ok", False),  # a write to a key that was not watched
    ],
)
def test_only_a_write_to_a_watched_key_justifies_an_abort(
    key: int, call: int, end: int, type: OpType, valid: bool
) -> None:
    watched, written = [7, [["r", 0, None], ["w", 1, 5]]], [7, [["w", key, 4]]]
    timed_ops: list[tuple[float, Op]] = [
        (1.5, Op(0, 0, "invoke", 0, "watched", watched)),
        (4.5, Op(0, 0, "fail", 0, "watched", watched, ERROR)),
        (call, Op(0, 0, "invoke", 1, "txn", written)),
        (end, Op(0, 0, type, 1, "txn", written)),
    ]
    ops = History()
    for i, (_, op) in enumerate(sorted(timed_ops, key=lambda each: each[0])):
        op.index = op.time = i
        ops.append(op)
    verdict = JustifiedAborts(ERROR).check(Recorded(ops))
    assert verdict.valid is valid
    assert verdict.evidence.get("violations") == (None if valid else {NEEDLESS_ABORT: 1})


@pytest.mark.parametrize(("replaced_at", "valid"), [(5, "unknown"), (20, False)])
def test_aborts_after_a_spontaneous_failover_are_not_checked(
    replaced_at: int, valid: object
) -> None:
    watched = [7, [["r", 0, None], ["w", 1, 5]]]
    primaries = Primaries(changes=[(0, "s1", "n1"), (1, "s2", "n3"), (replaced_at, "s1", "n2")])
    ops = [
        Op(0, 2, "invoke", 0, "watched", watched),
        Op(1, 9, "fail", 0, "watched", watched, ERROR),
        *operations(primaries, None, 2, 30),
    ]
    verdict = JustifiedAborts(ERROR).check(Recorded(History(ops)))
    assert verdict.as_required().valid == valid
    assert verdict.why.endswith("not checked after a fault or failover: 1 abort") is bool(valid)
