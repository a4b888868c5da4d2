"""Whether replies wait for all that they show, found without the tracker.

The tracker answers from what it has derived, as it is asked for every command. Here the entries
that are not committed are looked through one by one. That is slow, so only simulated nodes do it.
"""

from __future__ import annotations

from targets.engine.parsing import printable
from targets.engine.protocol import Outcome
from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.node.tracker import Tracker


def check_shown(outcome: Outcome, position: int, tracker: Tracker) -> None:
    """Raise `Broken` if the reply of an outcome would leave at a position before an entry that it
    shows is committed."""
    keys = {**outcome.reads, **outcome.writes}
    for n, changed in tracker._pending:
        if n <= position:
            continue
        shown = "the whole keyspace" if outcome.whole else None
        shown = shown or next((printable(key) for key in changed if key in keys), None)
        if shown is not None:
            raise Broken(
                f"a reply would expose an uncommitted write to {shown} (log entry {n}), because "
                f"it waits only for entry {position} to commit"
            )
