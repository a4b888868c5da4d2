"""The role of the node that served each read of a specific node.

Only some clients query the role with each read; a driver does not. The routes of the run then show
which node was the primary.
"""

from dataclasses import replace

from harness.account.primaries import Primaries
from harness.history.recorded import Read, Recorded


def node_reads_with_roles(recorded: Recorded) -> list[Read]:
    """Return `Recorded.node_reads`, with each missing role taken from the account of the run."""
    return recorded.derived(_complete_roles)


def role_during(primaries: Primaries, node: str, begin: int, end: int) -> str | None:
    """Return the role of a node between two times, or None if no primary was known then.

    A node counts as the primary if it was the primary at any time in the interval. Every node of a
    leaderless database counts as a replica.
    """
    if primaries.terms and not any(primaries.terms.values()):
        return "replica"
    if primaries.routes:  # the first routes may be recorded after the first operations
        end = max(end, primaries.routes[0].since)
    routed = {each.node for each in primaries.routes if each.since <= end and begin < each.until}
    if node in routed:
        return "primary"
    return "replica" if routed - {None} else None


def _complete_roles(recorded: Recorded) -> list[Read]:
    primaries = Primaries.of(recorded)
    return [
        read
        if read.role
        else replace(read, role=role_during(primaries, read.node, read.called, read.time))
        for read in recorded.node_reads
    ]
