"""The cause of a wrong state separates different problems, and ignores which nodes have them."""

from unittest.mock import Mock

import pytest

from harness.checkers.general_causes import general_cause

RUN = Mock(record=Mock(nodes=["n1", "n2", "n10", "db-a"]))


@pytest.mark.parametrize(
    ("one", "other", "is_equal"),
    [
        (
            "the link from n2 to 10.0.0.1:6379 is down",
            "the link from db-a to db:7000 is down",
            True,
        ),
        ("n1 and n2 each claim it", "n1, n2 and n10 each claim it", True),
        ("n1 exited: a line", "n2 exited: another line", True),
        (
            "n1 exited with code 1; the log of n1 ends with: error | error",
            "n2 exited with code 1; the log of n2 ends with: ready | error",
            True,
        ),
        ("n1 exited with code 1: bad header", "n1 exited with code 1: no space", False),
        ("n1 waits; last error: ROLE returned [1]", "n1 waits; last error: ROLE returned []", True),
        ("n1 waits; last error: MISCONF x", "n1 waits; last error: LOADING x", False),
        ("n1 exited", "n1 has not caught up", False),
    ],
)
def test_a_cause_depends_only_on_the_problem(one, other, is_equal) -> None:
    assert (general_cause([one], RUN) == general_cause([other], RUN)) == is_equal


def test_a_cause_has_each_distinct_problem() -> None:
    cause = general_cause(["n2 is silent", "n1 exited", "n1 is silent"], RUN)
    assert cause == "a node exited; a node is silent"
