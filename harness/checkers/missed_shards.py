"""Finds the runs whose faults on primaries hit only shards to which no client was writing.

Such a fault may cause a failover, but shows neither what it loses nor how long writes stop.
"""

from collections import Counter
from collections.abc import Callable, Container, Sequence
from typing import Final

from harness.account.faults import Faults
from harness.account.primaries import Primaries, primary_at
from harness.account.shards import Shards
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.history.table import aspect_of

UNSYNCED_NS: Final = 10**9  # a crash endangers earlier writes too; Redis syncs once a second


def missed_shards(
    recorded: Recorded, reads: Container[str], keys_of: Callable[[Op], Sequence[str]]
) -> list[str]:
    """Return the shards whose primaries were hit, if all were idle; otherwise, or in doubt, []."""
    terms, shards = Primaries.of(recorded).terms, Shards.of(recorded)
    # The history of an application may be a sample, and only the final owners of slots are known.
    asked = recorded.record.asked if recorded.record else None
    has_migrated = asked is None or any("slots" in each for each in asked.harms.values())
    if len(terms) < 2 or not shards.ranges or recorded.is_traffic or has_migrated:
        return []
    writes = recorded.table.where(lambda p: p.invoke.node is None and p.invoke.f not in reads)
    by_shards = writes.groups(
        lambda p: frozenset(map(shards.of_key, keys_of(p.invoke))), aspect_of(keys_of)
    )
    missed = set[str]()
    for fault in Faults.of(recorded).effective():
        victims = fault.victims | _isolated(fault)
        hit = {name for name, own in terms.items() if primary_at(own, fault.began) in victims}
        since = fault.began - (UNSYNCED_NS if fault.facts.has("kills", "restarts") else 0)
        until = recorded.ended_at if fault.healed is None else fault.healed
        for names, own in by_shards.items() if hit else ():
            may_hit = not names or not names <= terms.keys() or not names.isdisjoint(hit)
            if may_hit and own.between("ended", since).between("began", high=until):
                return []
        missed |= hit
    return sorted(missed)


def _isolated(fault: FaultSpan) -> set[str]:
    """Return the processes on the smaller side of a partition, or on both if they are equal."""
    pairs = {frozenset(link) for link in fault.blocked_process_links}
    peers = Counter(end for pair in pairs for end in pair)
    return {end for pair in pairs for end in pair if peers[end] == max(peers[e] for e in pair)}
