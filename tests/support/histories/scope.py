"""Builds histories of reads and writes, and computes what they have tested."""

from collections.abc import Sequence
from typing import Any

from harness.checkers.scope import scope_of
from harness.history import History, Op
from harness.history.events import EventPayload, operations
from harness.history.recorded import Recorded
from harness.history.results import Scope
from tests.support.history_builders import Row, sequential_history
from tests.support.stub_workloads import Unchecked

NODES = ("n1", "n2", "n3")
SET_HISTORY = sequential_history(("add", "ok", [1, 7], [1, [7, True]]), final=[(1, [7])])


class SingleKeyWorkload(Unchecked):
    """A workload whose operations have one key."""

    reads = frozenset({"read"})

    def keys_of(self, op: Op) -> Sequence[str]:
        return [str(op.value[0])]


def write(key: str | int, call: int, ret: int, type: str = "ok", node: str = "n1") -> Row:
    return Row("write", type, [key, call], [key, call], call, ret, node=None, role=None)


def read(key: str, call: int) -> Row:
    return Row("read", "ok", [key, None], [key, 1], call, call + 1)


def with_events(recorded: Recorded, *events: EventPayload) -> Recorded:
    """Return a history with more events at its end."""
    ops = list(recorded.history)
    for event in events:
        ops += operations(event, None, len(ops), recorded.ended_at)
    return Recorded(History(ops), recorded.record)


def compute_scope(recorded: Recorded, workload: Any = None) -> Scope:
    return scope_of(recorded, workload or SingleKeyWorkload(), NODES)
