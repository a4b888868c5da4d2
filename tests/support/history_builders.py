"""Builds histories for the tests of checkers."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from harness.history import NEMESIS, History, Op
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.spec import Spec

MS = 1_000_000


class Row(NamedTuple):
    """An operation with its outcome, request, reply and times in ms. `ret` is None if it never
    completed.
    """

    f: str
    type: str
    asked: Any
    answered: Any
    call: int
    ret: int | None
    error: str | None = None
    node: str | None = None
    role: str | None = None


def sequential_history(*rows: tuple, final: Sequence[tuple] | None = None) -> Recorded:
    """Return a history in which the operations run one after the other, 1 ms apart.

    Args:
        rows: Tuples of (f, type, request, reply) or (f, type, request, reply, error).
        final: The (key, value) pairs that the final reads return.
    """
    timed_rows = [Row(*row[:4], 2 * i, 2 * i + 1, *row[4:]) for i, row in enumerate(rows)]
    return overlapping(timed_rows, final=final)


def overlapping(
    rows: Iterable[Row], *, final: Sequence[tuple] | None = None, clock_error_ms: int = 0
) -> Recorded:
    """Return a history of operations at given times; a call precedes a return at the same time."""
    events: list[tuple[int, int, Op]] = []
    last = 0
    for process, row in enumerate(rows):
        invoke = Op(0, row.call * MS, "invoke", process, row.f, row.asked, node=row.node)
        events.append((row.call, 0, invoke))
        last = max(last, row.call, row.ret or 0)
        if row.ret is not None:
            value = row.answered if row.type == "ok" else row.asked
            done = Op(
                0,
                row.ret * MS,
                row.type,
                process,
                row.f,
                value,
                row.error,
                row.node or "n1",
                row.role,
            )
            events.append((row.ret, 1, done))
    events.sort(key=lambda event: event[:2])
    ops = [op for _, _, op in events]
    for i, (key, value) in enumerate(final or ()):
        at = (last + 1 + i) * MS
        if not i:
            ops += [Op(0, at, type, NEMESIS, "final") for type in ("invoke", "info")]
        # The invocation of a transaction lists its steps.
        steps = value if isinstance(value, list) else []
        asked = [["r", step[1], None] for step in steps if isinstance(step, list) and "r" in step]
        ops.append(Op(0, at, "invoke", 1000 + i, "read", [key, asked or None]))
        ops.append(Op(0, at + MS, "ok", 1000 + i, "read", [key, value], None, "n1"))
    for i, op in enumerate(ops):
        op.index = i
    return Recorded(History(ops), make_run_record(clock_error_ms=clock_error_ms))


def make_run_record(*, clock_error_ms: int = 0, **spec: Any) -> RunRecord:
    """Return a minimal run record. Keyword arguments override the fields of its `Spec`."""
    return RunRecord(
        spec=Spec(**{"target": "redis", "workload": "set", "nemesis": "none", "seed": 1, **spec}),
        command="",
        target=TargetInfo(target="redis", version="", clock_error_ms=clock_error_ms),
        environment=EnvironmentInfo(environment="local"),
    )


def acquire_row(owner: int, token: int | None, call: int, ret: int | None, type: str = "ok") -> Row:
    return Row("acquire", type, [0, [owner, None]], [0, [owner, token]], call, ret)


def release_row(owner: int, call: int, ret: int | None, type: str = "ok", held: bool = True) -> Row:
    return Row("release", type, [0, owner], [0, [owner, held]], call, ret)
