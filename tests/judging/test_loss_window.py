"""Tests the interval in which a queue element was lost, as inferred from later replies."""

from __future__ import annotations

from typing import Any

import pytest

from harness.history import History, Op
from harness.history.recorded import Recorded
from harness.judging.violation_time import element_presence, loss_window

MS = 1_000_000


def queue_history(*rows: tuple[int, str, Any]) -> Recorded:
    """Return a history of 1 ms operations, given as (start in ms, function, completion value)."""
    history = History()
    for process, (at, f, value) in enumerate(rows):
        argument = value if f == "push" else None
        history.append(Op(len(history), at * MS, "invoke", process, f, ["q", argument]))
        history.append(Op(len(history), (at + 1) * MS, "ok", process, f, ["q", value], node="n1"))
    return Recorded(history)


@pytest.mark.parametrize(
    ("answer", "gone"),
    [
        (("pop", None), 31),
        (("pop", 2), 31),
        (("pop", 0), 91),
        (("read", [2]), 31),
        (("read", [1, 2]), 91),
    ],
)
def test_a_reply_shows_whether_an_element_was_still_in_its_queue(
    answer: tuple[str, Any], gone: int
) -> None:
    """Element 1 is lost. Element 0 was pushed before it, and element 2 after it."""
    history = queue_history(
        (0, "push", 0), (10, "push", 1), (20, "push", 2), (30, *answer), (90, "read", [])
    )
    first, last = history.pairs[1], history.pairs[-1]
    assert loss_window(element_presence(1, first), first, last, history).until == gone * MS
