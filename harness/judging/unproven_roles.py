"""Makes a failure unknown if it rests on reads that a replica may legally have served.

Clients normally query a node's role with each read, and the checks of the primary ignore the reads
of replicas. That fails on a server without ROLE, and for a read whose role was confirmed by a
replication id that the server keeps when it is promoted.

Such a read still counts if the node has acknowledged a write since another node last served the
key. The node was then the primary, and had to have the key's earlier writes. So data loss remains a
violation.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.account.primaries import Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.operations import History, Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.workloads.base import Workload


def excuse_unproven_roles(
    verdicts: Mapping[str, Verdict],
    checkers: Mapping[str, Checker],
    workload: Workload,
    recorded: Recorded,
) -> dict[str, Verdict]:
    """Return the verdicts, unknown for those of `checkers` that fail only with such reads."""
    adjusted = dict(verdicts)
    failed = [name for name in checkers if verdicts[name].valid is False]
    # The recorder of an application classifies the reads itself.
    if not failed or recorded.fenced or recorded.is_traffic:
        return adjusted
    record = recorded.record
    lacks_role = record is not None and "ROLE" in record.target.missing
    keeping_id = set(_nodes_that_keep_their_id(Primaries.of(recorded)))
    if not (lacks_role or keeping_id) or not PrimaryChanges.of(recorded).changes:
        return adjusted
    doubtful = {
        read.index
        for read in (pair.outcome for pair in _reads_without_a_write(recorded, workload))
        if (lacks_role and read.role is None)
        or (read.framing == "confirmed" and read.node in keeping_id)
    }
    if not doubtful:
        return adjusted
    history = (
        replace(op, role="replica") if op.index in doubtful else op for op in recorded.history
    )
    other_reading = Recorded(History(history), record)
    cause = "does not support ROLE" if lacks_role else "keeps its replication id when promoted"
    for name in failed:
        if checkers[name].check(other_reading).valid is not False:
            why = (
                f"the server {cause}, so a replica may have served the reads of this anomaly; "
                f"report roles as Redis does: {verdicts[name].why}"
            )
            reasons = (Reason.BLIND_SPOT,)
            adjusted[name] = replace(verdicts[name], valid=UNKNOWN, why=why, reasons=reasons)
    return adjusted


def _nodes_that_keep_their_id(primaries: Primaries) -> Iterator[str]:
    """Yield the nodes that reported one id as a primary before and after they were a replica."""
    for node in primaries.polled_nodes:
        reported: set[str | None] = set()
        before_demotion: set[str | None] = set()
        for each in primaries.roles_of(node):
            if each.role == "replica":
                before_demotion |= reported
            elif each.role == "primary" and each.history:
                reported.add(each.history)
                if each.history in before_demotion:
                    yield node


def _reads_without_a_write(recorded: Recorded, workload: Workload) -> Iterator[Pair]:
    """Yield the reads whose node has acknowledged no write since another node served their key."""
    served: dict[Hashable, dict[str | None, int]] = {}  # by key and node, the latest completion
    written: dict[str | None, int] = {}  # by node, the latest invocation of an acknowledged write
    succeeded: Sequence[Pair] = [p for p in recorded.primary_pairs if p.type == "ok"]
    for pair in sorted(succeeded, key=lambda each: each.outcome.index):
        node = pair.outcome.node
        by_node = [served.setdefault(key, {}) for key in workload.keys_of(pair.invoke) or [""]]
        if pair.invoke.f not in workload.reads:
            written[node] = max(written.get(node, -1), pair.invoke.index)
        elif any(
            at > written.get(node, -1)
            for each in by_node
            for other, at in each.items()
            if other != node
        ):
            yield pair
        for each in by_node:
            each[node] = pair.outcome.index
