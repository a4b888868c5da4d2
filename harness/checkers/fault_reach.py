"""Determines from when a fault on some nodes may have affected the other nodes.

Healing does not end a fault's reach: a node may be promoted long after its disk lost data. Only a
passive replica, which merely copies its primary, keeps the damage to itself.
"""

import math
from collections.abc import Iterator

from harness.account.faults import Faults
from harness.account.primaries import POLL_SKEW_NS, Primaries
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded


def spreads_at(fault: FaultSpan, recorded: Recorded) -> float:
    """Return the earliest time, in ns, at which a fault may have affected more than its victims.

    That is the start of the fault, unless the run shows that every victim was a passive replica.
    Then it is the earliest possible promotion of a victim, or infinity if there was none.
    """
    record = recorded.record
    # A user's command may do anything, even under the name of a built-in fault.
    if record is None or fault.fault in record.spec.fault_commands or fault.facts.is_opaque:
        return fault.began
    if not fault.victims or not fault.victims <= _passive_nodes(recorded):
        return fault.began
    return max(fault.began, min(_times_as_primary(fault, recorded), default=math.inf))


def _passive_nodes(recorded: Recorded) -> set[str]:
    """Return the nodes that affect no other node as replicas, and whose promotion would be seen."""
    record, primaries = recorded.record, Primaries.of(recorded)
    if record is None or record.asked is None or record.found is None or not primaries.terms:
        return set()
    # Replicas of Redis do not vote. Those of another database, or of a database that claims a
    # consistency model, may belong to a quorum.
    may_vote = record.asked.protocol != "redis" or bool(record.target.consistency)
    confirms_writes = record.spec.write_concern != "none"
    # Existing servers may replicate from each other, or change places behind their addresses.
    is_attached = record.spec.addresses is not None or record.deployment is not None
    if may_vote or confirms_writes or is_attached:
        return set()
    nodes = {node for shard in record.found.shards for node in shard.nodes}
    # An automatic failover may be abandoned before any client is routed to the promoted node.
    return nodes.intersection(primaries.polled_nodes) if record.asked.fails_over else nodes


def _times_as_primary(fault: FaultSpan, recorded: Recorded) -> Iterator[int]:
    """Yield the earliest start of each sign that a victim was a primary after a fault began."""
    victims, primaries = fault.victims, Primaries.of(recorded)
    for route in primaries.routes:
        if route.node in victims and route.until >= fault.began:
            yield route.since - POLL_SKEW_NS
    for role in primaries.roles:
        if role.node in victims and role.role == "primary" and role.until >= fault.began:
            yield role.since - POLL_SKEW_NS
    for other in Faults.of(recorded):
        if other.promoted in victims and other.injected >= fault.began:
            yield other.began
    # A stale primary may serve clients long after the polls have found its successor.
    for pair in recorded.table.between("ended", fault.began).examples():
        outcome = pair.done or pair.invoke
        is_served = outcome.type != "fail" and outcome.node in victims
        if is_served and (outcome.role == "primary" or recorded.on_primary(pair)):
            yield pair.invoke.time
