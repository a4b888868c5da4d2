"""What the processes of the reference may do at any time, without breaking any guarantee.

Each action happens in ordinary operation too, but only after a timeout, a threshold or an
operator's command, and so rarely at the moment when it matters.
"""

from collections.abc import Iterator
from functools import partial

from harness.db import LegalAction
from targets.memorydb_py.log.service import LogService
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.snapshots.snapshotter import RETAINED_SNAPSHOTS, Snapshotter


def actions_of_node(name: str, node: Node) -> Iterator[LegalAction]:
    yield LegalAction(name, "shutdown", "shut down gracefully", node.shut_down, exits=True)
    if node.shard.role != "primary":
        return
    yield LegalAction(name, "step-down", "stepped down", node.shard.step_down)
    yield LegalAction(
        name, "hand-over", "released its lease", partial(node.start_planned_failover, None)
    )
    yield LegalAction(
        name, "fail-append", "had its next append refused", node.shard.appends.refuse_appends
    )
    # The command that aborts a migration also waits until a paused script has ended.
    if node.mover.exports.under_way and not node.is_engine_busy:
        yield LegalAction(
            name, "abort-migration", "aborted a slot migration", node.mover.exports.cancel
        )


def actions_of_log_replica(name: str, service: LogService) -> Iterator[LegalAction]:
    terms = service.replica.terms
    if terms.is_leader:
        step_down = partial(terms.step_down, "was asked to step down")
        yield LegalAction(name, "step-down", "stepped down as the log's leader", step_down)


def actions_of_snapshotter(name: str, snapshotter: Snapshotter) -> Iterator[LegalAction]:
    yield LegalAction(name, "snapshot", "began a snapshot", partial(snapshotter.request, 1))
    # The log is trimmed up to the oldest retained snapshot, so this trims it up to its tail.
    yield LegalAction(
        name,
        "trim",
        "began the snapshots that trim the whole log",
        partial(snapshotter.request, RETAINED_SNAPSHOTS),
    )
