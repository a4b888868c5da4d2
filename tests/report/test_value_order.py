"""A report's data does not depend on the order in which Python iterates over a set."""

from string import digits

from harness.history.operations import Op, Pair
from harness.report.drawings.bars import operation


def test_the_values_of_an_operation_are_sorted() -> None:
    read = Op(0, 0, "invoke", 0, "read")
    pair = Pair(read, read.completed("ok", index=1, value=list(range(9, -1, -1))))
    assert list(operation(pair, None).values) == list(digits)
