"""Audits a scripted log against a scripted history."""

from typing import Any

from harness.history import History, Op
from harness.history.events import Digests, EventPayload, LogRead, operations
from harness.history.recorded import Recorded
from harness.redis.checkers.log_audit import LogAudit

MATCHING_DIGESTS = {
    "nodes": {"n1": "d", "n2": "d"},
    "replay": "d",
    "copies": {"az1": 3, "az2": 2},
    "compared": 2,
    "differing": [],
    "snapshots": {"s1": ["e", "e"]},
}


class SingleKeyWorkload:
    """A stub workload whose operations `set` and `get` the value of key `k`."""

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return the commands that an operation must add to the transaction log."""
        return [("SET", "k", str(op.value))] if op.f == "set" else []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        """Return the writes whose result an operation has observed."""
        return [("SET", "k", str(op.value))] if op.f == "get" else []


def audit(rows: list[tuple[str, str, Any]], log: list[str], digests: Any = MATCHING_DIGESTS) -> Any:
    """Run the log audit on sequential operations and return its verdict.

    Args:
        rows: (f, type, value) of each operation.
        log: The value that each log entry writes to key `k`.
        digests: The fields of the `Digests` event, or None to omit the event.
    """
    ops: list[Op] = []
    for process, (f, type, value) in enumerate(rows):
        ops.append(Op(len(ops), len(ops), "invoke", process, f, None if f == "get" else value))
        ops.append(Op(len(ops), len(ops), type, process, f, value, None, "n1", "primary"))
    entries = [(i + 1, [["SET", "k", value]]) for i, value in enumerate(log)]
    payloads: list[EventPayload] = [LogRead(entries=entries)]
    payloads += [] if digests is None else [Digests(**digests)]
    for payload in payloads:
        ops += operations(payload, None, len(ops), len(ops))
    return LogAudit(SingleKeyWorkload()).check(Recorded(History(ops)))
