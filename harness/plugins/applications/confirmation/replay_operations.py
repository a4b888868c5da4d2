"""Selects and orders the operations that retest incorrect replies on a fault-free server."""

from collections.abc import Iterable, Sequence
from typing import Final

from harness.history.recorded import Recorded
from harness.plugins.applications.checking.blocking import narrow_blocking
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation, by_database
from harness.plugins.applications.checking.replay import Replay
from harness.plugins.applications.checking.search import SearchViolations

# The maximum number of incorrect replies that are retested on a fault-free server.
MAX_COUNTEREXAMPLES: Final = 100
# The maximum number of operations that are sent to the fault-free server.
MAX_OPERATIONS: Final = 20_000


def counterexamples(found: SearchViolations) -> dict[int, AppOperation]:
    """Return the earliest operations whose replies the model rejected, by invocation index.

    A measured loss does not rest on the model, so it needs no confirmation.
    """
    inferred = [] if found.measured else [each for each in found.lost if each.is_contradicted]
    rejected = [*found.wrong, *found.stale, *(lost.shown for lost in inferred)]
    by_index = {op.call: op for op in sorted(rejected, key=lambda op: op.ret)}
    return dict(list(by_index.items())[:MAX_COUNTEREXAMPLES])


def operations_to_replay(
    recorded: Recorded, model: ServerModel, rejected: dict[int, AppOperation]
) -> Iterable[list[AppOperation]]:
    """Yield, for each database, the operations on the keys of its counterexamples.

    Operations after a counterexample are included, so that one replay finds every reply on these
    keys that the model gets wrong.
    """
    budget = MAX_OPERATIONS
    for database, operations in by_database(recorded.primary_pairs, model).items():
        keys = {key for op in operations if op.call in rejected for key in rejected[op.call].keys}
        # A negative database number is the pseudo-database of the function libraries.
        if keys and not database.startswith("-"):
            narrow_blocking(operations, model)
            selected = _operations_affecting(operations, keys)[:budget]
            budget -= len(selected)
            replay = Replay(model, model.keyspace())
            replay.run(selected)
            yield replay.order()


def _operations_affecting(
    operations: Sequence[AppOperation], keys: set[bytes]
) -> list[AppOperation]:
    """Return the operations on `keys`, and on all keys from which data can flow into them.

    `keys` is extended in place with those source keys.
    """
    writes: dict[bytes, list[AppOperation]] = {}
    for op in operations:
        for key in op.keys if len(op.keys) > 1 and not op.is_read and op.f != "other" else ():
            writes.setdefault(key, []).append(op)
    pending, visited = list(keys), set()
    while pending:
        for op in writes.get(pending.pop(), ()):
            if op.call not in visited:
                visited.add(op.call)
                pending += op.keys - keys
                keys |= op.keys
    return [
        op
        for op in operations
        if op.whole or (not keys.isdisjoint(op.keys) and (op.keys <= keys or not op.is_read))
    ]
