"""Tests merging and comparing the log replicas' copies of a log while they are trimmed."""

import pytest

from targets.memorydb_py.audit.collector import Copies
from targets.memorydb_py.log.interface import Batch


def batches(first: int, last: int, text: bytes = b"x") -> list[Batch]:
    return [Batch(1, n, n, text) for n in range(first, last + 1)]


def test_matching_copies_are_merged_into_one_log() -> None:
    copies = Copies()
    copies.add_batches("az1", 0, batches(1, 5))
    copies.add_batches("az2", 0, batches(1, 3))
    copies.add_batches("az2", 3, batches(4, 8))
    copies.add_batches("az3", 6, batches(7, 8))  # az3 has trimmed the earlier entries
    assert [b.last for b in copies.log] == list(range(1, 9))
    assert [copies.count_entries_on(az) for az in ("az1", "az2", "az3")] == [5, 8, 2]
    assert (copies.count_compared_entries(), copies.differing) == (7, [])


def test_entries_are_compared_even_if_they_are_trimmed_later() -> None:
    copies = Copies()
    copies.add_batches("az1", 0, batches(1, 10))
    copies.add_batches("az2", 0, batches(1, 10, b"other"))
    copies.add_batches("az3", 10, [])
    assert copies.count_compared_entries() == 0
    assert len(copies.differing) == 10
    assert copies.differing[0] == "az2 has a conflicting entry at 1.1"


def test_batches_with_different_boundaries_are_reported_as_conflicts() -> None:
    copies = Copies()
    copies.add_batches("az1", 0, [Batch(1, 1, 4, b"x")])
    copies.add_batches("az2", 0, [Batch(1, 1, 2, b"x"), Batch(1, 3, 4, b"x")])
    assert len(copies.differing) == 2


def test_entries_that_were_trimmed_unread_are_an_error() -> None:
    copies = Copies()
    copies.add_batches("az1", 0, batches(1, 3))
    with pytest.raises(ValueError, match="entries 4 to 6 were trimmed before the audit"):
        copies.add_batches("az2", 6, batches(7, 9))
    copies.add_batches("az1", 3, batches(4, 6))
    copies.add_batches("az2", 6, batches(7, 9))
    assert copies.last == 9
