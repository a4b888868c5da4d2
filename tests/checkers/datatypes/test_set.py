"""The set checker detects each kind of violation and accepts valid histories."""

from typing import Any

import pytest

from harness.checkers.datatypes import set as claim
from harness.checkers.datatypes.set import SetAccounting
from harness.checkers.verdict import Verdict
from tests.support.history_builders import Row, overlapping, sequential_history


def add_row(value: int, type: str = "ok", *, new: bool = True) -> tuple:
    return "add", type, [0, value], [0, [value, new]]


def read_row(*values: int) -> tuple:
    return "read", "ok", [0, None], [0, list(values)]


def check_set(*rows: tuple, final: list | None) -> Verdict:
    return SetAccounting().check(sequential_history(*rows, final=final))


def test_a_set_without_losses_is_valid() -> None:
    verdict = check_set(
        add_row(1),
        add_row(2),
        read_row(1, 2),
        add_row(3, "fail"),
        add_row(4, "info"),
        final=[(0, [1, 2, 4])],
    )
    assert verdict.valid is True
    assert verdict.evidence["recovered"] == 1


@pytest.mark.parametrize(
    ("rows", "final", "kind"),
    [
        ([add_row(1), add_row(2)], [1], claim.ELEMENT_LOST),
        ([add_row(1)], [1, 1], claim.ELEMENT_DUPLICATED),
        ([add_row(1), read_row(1, 1)], [1], claim.ELEMENT_DUPLICATED),
        ([add_row(1, new=False)], [1], claim.ALREADY_MEMBER),
        ([add_row(1), add_row(2, "fail")], [1, 2], claim.FAILED_ADD_VISIBLE),
        ([add_row(1), add_row(2, "fail"), read_row(1, 2)], [1], claim.FAILED_ADD_VISIBLE),
        ([add_row(1)], [1, 7], claim.ELEMENT_NEVER_ADDED),
        ([add_row(1), read_row(1, 7)], [1], claim.ELEMENT_NEVER_ADDED),
        ([add_row(1), read_row(1, 2), add_row(2)], [1, 2], claim.ELEMENT_NEVER_ADDED),
        ([add_row(1), add_row(2), read_row(2)], [1, 2], claim.STALE_READ),
        ([add_row(1), add_row(2, "info"), read_row(1, 2)], [1], claim.OBSERVED_ELEMENT_LOST),
        (
            [add_row(1), add_row(2, "info"), read_row(1, 2), read_row(1)],
            [1, 2],
            claim.OBSERVED_ELEMENT_STALE_READ,
        ),
    ],
)
def test_each_violation_of_a_set_is_found_and_explained(rows: Any, final: Any, kind: str) -> None:
    verdict = check_set(*rows, final=[(0, final)])
    assert verdict.valid is False
    assert verdict.evidence["violations"][kind] == 1
    finding = next(f for f in verdict.evidence["findings"] if f["kind"] == kind)
    assert "{" not in finding["sentence"]
    assert "key 0" in finding["sentence"]
    assert finding["rows"]


def test_a_loss_cites_the_add_the_read_that_saw_it_and_the_read_that_lacks_it() -> None:
    verdict = check_set(add_row(1), add_row(2), read_row(1, 2), final=[(0, [1])])
    (finding,) = verdict.evidence["findings"]
    assert finding["sentence"] == (
        "key 0: element 2, added by client 1 and acknowledged by n1 at 0.003 s, is missing from "
        "the read by client 1000 at n1 at 0.007 s"
    )
    assert [row["what"] for row in finding["rows"]] == [
        "add 2",
        "read 2 elements with 2",
        "read 1 element without 2",
    ]


def test_a_read_that_overlaps_the_add_is_not_stale() -> None:
    rows = [
        Row("add", "ok", [0, 1], [0, [1, True]], 0, 10),
        Row("read", "ok", [0, None], [0, []], 5, 20),
    ]
    assert SetAccounting().check(overlapping(rows, final=[(0, [1])])).valid is True


def test_a_final_read_at_a_demoted_node_is_ignored() -> None:
    ops = sequential_history(add_row(1), final=[(0, [1]), (0, [])])
    ops.history[-1].role = "replica"
    assert SetAccounting().check(ops).valid is True
    ops = sequential_history(add_row(1), final=[(0, [1]), (0, [])])
    ops.history[-1].role = ops.history[-3].role = "replica"
    assert SetAccounting().check(ops).valid == "unknown"


def test_read_at_a_demoted_node_is_checked_if_the_target_is_fenced() -> None:
    ops = sequential_history(add_row(1), read_row(), final=[(0, [1])])
    ops.history[3].role = "replica"
    assert SetAccounting().check(ops).valid is True
    ops = sequential_history(add_row(1), read_row(), final=[(0, [1])])
    ops.history[3].role, ops.fenced = "replica", True
    assert SetAccounting().check(ops).valid is False


def test_a_key_whose_additions_all_failed_need_not_be_read() -> None:
    failed = ("add", "fail", [1, 300], [1, 300])
    assert check_set(add_row(1), failed, final=[(0, [1])]).valid is True


def test_a_loss_is_found_even_if_another_key_was_not_read() -> None:
    other = ("add", "ok", [1, 300], [1, 300])
    assert check_set(add_row(1), add_row(2), other, final=[(0, [1])]).valid is False
    assert check_set(add_row(1), other, final=[(0, [1])]).valid == "unknown"


def test_a_set_without_final_reads_is_unknown_unless_reads_show_a_violation() -> None:
    assert check_set(add_row(1), final=None).valid == "unknown"
    assert check_set(add_row(1), final=[(9, [])]).valid == "unknown"
    assert check_set(add_row(1), read_row(1), read_row(), final=None).valid is False


def test_a_set_without_successful_additions_is_unknown() -> None:
    assert check_set(add_row(1, "fail"), final=[(0, [])]).valid == "unknown"


def test_contains_returning_false_counts_as_a_read_without_the_element() -> None:
    not_contained = ("contains", "ok", [0, 1], [0, [1, False]])
    before, after = (
        check_set(not_contained, add_row(1), final=[(0, [1])]),
        check_set(add_row(1), not_contained, final=[(0, [1])]),
    )
    assert before.valid is True
    assert after.evidence["violations"] == {claim.STALE_READ: 1}
    gone = check_set(add_row(1), not_contained, add_row(2), final=[(0, [2])])
    assert gone.evidence["violations"] == {claim.ELEMENT_LOST: 1}


def test_a_violation_that_one_check_ignores_is_reported_by_another() -> None:
    """Element 2 was read, but its add was not acknowledged, and it is lost."""
    rows = [add_row(1), add_row(2, "info"), read_row(1, 2)]
    recorded = sequential_history(*rows, final=[(0, [1])])
    assert SetAccounting(without=claim.UNACKNOWLEDGED_ELEMENT_TYPES).check(recorded).valid is True
    others = SetAccounting(
        without=claim.VIOLATION_TYPES - claim.UNACKNOWLEDGED_ELEMENT_TYPES, judged=False
    ).check(recorded)
    assert (others.valid, others.judged) == (False, False)
