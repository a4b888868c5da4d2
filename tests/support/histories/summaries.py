"""Builds and checks histories for tests of headlines and violation summaries."""

from typing import Any

from harness.checkers.linearizability.checker import Linearizable
from harness.checkers.verdict import Verdict
from harness.history.events import operations
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.headline import with_headlines
from harness.models.register import Register
from tests.support.history_builders import MS, Row, overlapping


def check_history(recorded: Recorded, claims: dict[str, Verdict] | None = None) -> Results:
    """Return a run's results, including the sentences that summarize its violations.

    The results hold the verdicts in `claims`, or by default that of a register linearizability
    check.
    """
    found = claims or {"linearizable": Linearizable(Register()).check(recorded)}
    valid = next(iter(found.values())).valid
    results = Results(valid=valid, why="", expect="valid", claims=found)
    return with_headlines(results, recorded)


def with_events(recorded: Recorded, *events: tuple[int, Any]) -> Recorded:
    """Return the history with its nemesis events replaced by `events`, given as (ms, event)."""
    ops = [op for op in recorded.history if op.process != "nemesis"]
    for ms, what in events:
        ops += operations(what, None, 0, ms * MS)
    ops.sort(key=lambda op: op.time)
    for i, op in enumerate(ops):
        op.index = i
    return Recorded(type(recorded.history)(ops), recorded.record)


def key_0_operation(
    f: str, value: Any, call: int, ret: int, node: str = "n1", type: str = "ok"
) -> Row:
    """Return an operation on key 0, invoked at `call` and completed at `ret`, both in ms."""
    return Row(f, type, [0, value], [0, value], call, ret, node=node)


def primary_history(rows: list[Row], *events: tuple[int, Any]) -> Recorded:
    """Return a history with the given events, whose operations are all addressed to the primary."""
    recorded = overlapping(rows)
    for op in recorded.history:
        op.node = None if op.type == "invoke" else op.node
    return with_events(recorded, *events)
