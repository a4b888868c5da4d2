"""Decides whether a node that restarted without data has lost any.

A server that persists its data also restarts empty if it was empty before, as after a test's
FLUSHDB or when its only queue has drained. INFO looks the same in both cases, so the model must
show that the previous process held a key.
"""

from collections.abc import Sequence

from harness.account.epoch_tree import WHOLE
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.execution import fast_forward
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation, key_groups


def with_empty_restarts(
    lineage: Lineage,
    recorded: Recorded,
    model: ServerModel,
    databases: Sequence[Sequence[AppOperation]],
) -> Lineage:
    """Return a lineage in which an empty restart abandons only a history that had data."""
    if not lineage.empty_restarts or _persists_nothing(recorded):
        return lineage
    for operations in databases:
        lineage.assign_epochs(operations)
    forks: dict[int, float | None] = {}
    for new, old in lineage.empty_restarts.items():
        time = lineage.epochs[new].since
        found = {_has_data(model, lineage.writes_in(old, ops), time) for ops in databases}
        if True not in found:
            forks[new] = None if None in found else WHOLE
    return Lineage(recorded, forks) if forks else lineage


def _persists_nothing(recorded: Recorded) -> bool:
    if (record := recorded.record) is None:
        return False
    if all(each.name != "save" for each in record.target.settings):
        return record.volatile is not None
    return record.target.saves_nothing


def _has_data(model: ServerModel, writes: Sequence[AppOperation], time: int) -> bool | None:
    """Return whether ordered writes leave a key at a time in ns; None if the model cannot tell."""
    flushed = max((at for at, op in enumerate(writes) if op.whole and op.known), default=-1)
    writes = writes[flushed + 1 :]
    if any(op.whole for op in writes):  # an unanswered flush
        return None
    has_data: bool | None = False
    for group in sorted(key_groups(writes), key=len):
        keyspace, first = model.keyspace(), group[0]
        time_ms = first.value.called_ms + (time - first.pair.invoke.time) // 10**6 + model.slack_ms
        live = []
        # A key counts only if it exists both with and without the unanswered writes.
        for is_answered in (True, False):
            for op in group:
                if op.known is is_answered:
                    fast_forward(keyspace, op)
            live.append(
                {key for key in keyspace.keys if keyspace.until(key) > time_ms} - keyspace.unknown
            )
            if keyspace.keys or keyspace.unknown:
                has_data = None
        if live[0] & live[1]:
            return True
    return has_data
