"""Tests when a value was written and lost, as inferred from the operations on its key."""

from typing import Any

import pytest

from harness.history import History, Op
from harness.history.recorded import Recorded
from harness.judging import violation_time
from harness.judging.violation_time import element_presence, loss_window, write_of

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


def test_the_history_is_grouped_by_key_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every key gets the same value, so only the key tells the writes apart."""
    keys: list[Any] = [*range(50), "0", None, {"table": [1]}, {"table": [2]}]
    history = History()
    for f in ("write", "read"):
        for key in keys:
            history.append(Op(len(history), len(history), "invoke", 0, f, [key, 7]))
            history.append(Op(len(history), len(history), "ok", 0, f, [key, 7]))
    recorded, calls, key_of = Recorded(history), [], violation_time.key_of
    monkeypatch.setattr(violation_time, "key_of", lambda op: calls.append(op) or key_of(op))
    writes, reads = recorded.pairs[: len(keys)], recorded.pairs[len(keys) :]
    assert [write_of(7, read, recorded) for read in reads] == writes
    assert len(calls) <= len(recorded.pairs) + len(reads)
