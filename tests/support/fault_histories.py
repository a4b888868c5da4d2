"""Builds histories with faults at known times."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from harness.history import NEMESIS, History, Op
from harness.history.operations import OpType
from harness.history.recorded import Recorded

MS = 1_000_000
END_MS = 1000


class ScriptedFault(NamedTuple):
    """A fault whose injection and healing each take 2 ms. Times are in ms."""

    name: str
    began: int
    healing: int | None = None
    node: str = "n1"
    effective: bool = True
    effect: dict[str, Any] | None = None
    skipped: str | None = None
    error: str | None = None


def with_faults(*faults: ScriptedFault, writes: Iterable[int] = ()) -> Recorded:
    """Return a history that ends at `END_MS`, with a write of 1 ms at each time of `writes`."""
    rows: list[tuple[int, OpType, int | str, str, Any, str | None]] = []
    for at in (*writes, END_MS - 1):
        rows += [(at, "invoke", 0, "write", at, None), (at + 1, "ok", 0, "write", at, None)]
    for number, each in enumerate(faults):
        start, stop = f"start-{each.name}", f"stop-{each.name}"
        did = {"skipped": each.skipped} if each.skipped else {"did": {"node": each.node}}
        rows.append((each.began, "invoke", NEMESIS, start, {"number": number}, None))
        rows.append((each.began + 2, "info", NEMESIS, start, {} if each.error else did, each.error))
        if each.healing is not None:
            effect = {"effective": each.effective, "effect": each.effect or {}}
            rows.append((each.healing, "invoke", NEMESIS, stop, {"number": number}, None))
            rows.append((each.healing + 2, "info", NEMESIS, stop, effect, None))
    rows.sort(key=lambda row: row[0])
    return Recorded(
        History(
            Op(i, at * MS, kind, process, f, value, error=error)
            for i, (at, kind, process, f, value, error) in enumerate(rows)
        )
    )
