"""Popped but unacknowledged elements must be retained: violations, and valid histories."""

from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.models.list_queue import ListQueue
from harness.redis.checkers import pending_elements as claim
from harness.redis.checkers.pending_elements import HeldElements, resolve_indeterminate_pops
from tests.support.history_builders import make_run_record, sequential_history

HOLDERS = {"move": "list", "other": "else"}


def push(value: int) -> tuple:
    return "push", "ok", [0, value], [0, value]


def pop(how: str, value: int | None, type: str = "ok") -> tuple:
    return f"pop {how}", type, [0, None], [0, value]


def ack(value: int, type: str = "ok", *, pending: bool = True) -> tuple:
    return "ack", type, [0, value], [0, [value, pending]]


def check_held_elements(
    *rows: tuple, held: dict[str, list[int]] | None, left: list[int] | None = None
) -> Verdict:
    return HeldElements(HOLDERS.get).check(build_run(*rows, held=held, left=left))


def build_run(
    *rows: tuple, held: dict[str, list[int]] | None, left: list[int] | None = None
) -> Recorded:
    """Return a run of sequential operations that ends with the final reads.

    Args:
        held: The unacknowledged elements in each processing list at the end, or None if they were
            not read.
        left: The elements that remain in the queue at the end.
    """
    final_reads = [("read", "ok", [0, None], [0, left or []])]
    if held is not None:
        final_reads.append(
            (
                "kept",
                "ok",
                [0, None],
                [0, [[holder, elements] for holder, elements in held.items()]],
            )
        )
    run = sequential_history(*rows, *final_reads)
    ops = []
    for op in run.history:
        f, _, how = op.f.partition(" ")
        ops.append(replace(op, f=f, how=how or None))
    return Recorded(History(ops), make_run_record())


MOVED = [push(1), push(2), pop("move", 1), pop("move", 2)]


@pytest.mark.parametrize(
    ("rows", "held", "left"),
    [
        (MOVED, [1, 2], []),
        ([*MOVED, push(3), pop("take", 3)], [1, 2], []),
        ([*MOVED, push(3)], [1, 2], [3]),
        ([*MOVED, push(3), pop("move", None, "info")], [1, 2, 3], []),
        ([*MOVED, push(3), pop("take", None, "info")], [1, 2], []),
        ([*MOVED, ack(1)], [2], []),
        ([*MOVED, ack(1, "info")], [2], []),
        ([*MOVED, ack(1, "info")], [1, 2], []),
        ([*MOVED, ack(1, "fail")], [1, 2], []),
        ([*MOVED, push(3), pop("move", None, "info"), ack(3)], [1, 2], []),
        ([*MOVED, push(3), pop("move", None, "info"), ack(3, "info")], [1, 2], []),
    ],
)
def test_popped_elements_are_held_for_their_consumers(
    rows: Any, held: list[int], left: list[int]
) -> None:
    verdict = check_held_elements(*rows, held={"list": held}, left=left)
    assert verdict.valid is True, verdict.why


@pytest.mark.parametrize(
    ("rows", "held", "kind"),
    [
        (MOVED, {"list": [1]}, claim.HELD_ELEMENT_LOST),
        (MOVED, {"list": [1, 2, 2]}, claim.HELD_ELEMENT_DUPLICATED),
        (MOVED, {"list": [1], "else": [2]}, claim.HELD_BY_WRONG_CONSUMER),
        (MOVED, {"list": [2, 1]}, claim.HELD_ELEMENTS_REORDERED),
        (MOVED, {"list": [1, 2, 7]}, claim.NEVER_TAKEN),
        ([*MOVED, push(3), pop("take", 3)], {"list": [1, 2, 3]}, claim.HELD_BY_WRONG_CONSUMER),
        ([*MOVED, push(3), pop("take", None, "info")], {"list": [1, 2, 3]}, claim.NEVER_TAKEN),
        (
            [*MOVED, push(3), pop("move", None, "info")],
            {"list": [1, 2]},
            claim.UNTAKEN_ELEMENT_LOST,
        ),
        ([*MOVED, ack(1)], {"list": [1, 2]}, claim.HELD_BY_WRONG_CONSUMER),
        ([*MOVED, ack(1, pending=False)], {"list": [2]}, claim.ACK_REFUSED),
    ],
)
def test_each_violation_is_found(rows: Any, held: dict[str, list[int]], kind: str) -> None:
    verdict = check_held_elements(*rows, held=held)
    assert verdict.valid is False
    assert verdict.evidence["violations"] == {kind: 1}


def test_claimed_elements_are_left_to_another_check() -> None:
    claimed = "claim", "ok", [0, [1, "else", None]], [0, [1, "else", True]]
    for first in (pop("move", 1), pop("move", None, "info")):
        assert check_held_elements(push(1), first, claimed, held={"else": [1]}).valid is True


def test_runs_that_did_not_read_held_elements_are_not_checked() -> None:
    verdict = check_held_elements(*MOVED, held=None)
    assert (verdict.valid, verdict.judged) == (UNKNOWN, False)


def test_runs_in_which_no_pop_holds_its_element_are_not_checked() -> None:
    verdict = check_held_elements(push(1), pop("take", 1), held={"list": []})
    assert (verdict.valid, verdict.judged) == (UNKNOWN, False)


@pytest.mark.parametrize(
    ("first", "then", "valid"), [("take", "move", False), ("move", "take", True)]
)
def test_the_same_indeterminate_pop_must_explain_the_held_element_and_the_empty_queue(
    first: str, then: str, valid: bool
) -> None:
    """Only the first indeterminate pop can have emptied the queue before a pop returned nil.

    That pop must therefore be a `move`, because only a `move` leaves the element in a processing
    list.
    """
    rows = [push(1), pop(first, None, "info"), pop("take", None), pop(then, None, "info")]
    run = build_run(*rows, held={"list": [1]})
    assert HeldElements(HOLDERS.get).check(run).valid is True
    linearizable = Linearizable(
        ListQueue(), operations=partial(resolve_indeterminate_pops, holder=HOLDERS.get)
    )
    assert linearizable.check(run).valid is valid


def test_a_failed_read_of_the_held_elements_is_unknown() -> None:
    verdict = check_held_elements(*MOVED, ("kept", "fail", [0, None], None), held=None)
    assert (verdict.valid, verdict.reasons) == (UNKNOWN, (Reason.NO_FINAL_READS,))


def test_an_earlier_read_of_the_held_elements_does_not_resolve_a_pop() -> None:
    early = "kept", "ok", [0, None], [0, [["list", []]]]
    run = build_run(push(1), early, pop("move", None, "info"), held=None)
    pairs = claim._resolve_queue(list(run.pairs), HOLDERS.get)
    assert [p.type for p in pairs if p.invoke.f == "pop"] == ["info"]
