"""Defines when a shard of Redis servers has recovered, whether or not the harness started them.

Exactly one node acts as the primary, and every other node has caught up with that node's
replication history. A chained replica reports the replication id of the primary at the head of its
chain, so the id shows where a chain leads without any comparison of addresses.
"""

import re
from collections.abc import Mapping, Sequence

from harness.history.event_types.redundancy import ReplicaCensus
from harness.topology import Shard
from harness.wording.sentences import join_with_and
from targets.replicated.discovery import InfoFields


class RecoveryCheck:
    """Evaluates the successive polls of one wait for recovery."""

    def __init__(self) -> None:
        # The first offset seen in each replication history. Clients may still be writing, so a
        # replica may never reach the latest offset.
        self._goals: dict[tuple[str, str], int] = {}

    def problem(self, shard: Shard, info: Mapping[str, InfoFields]) -> str | None:
        """Return why a shard has not recovered, given each node's INFO REPLICATION."""
        servers = [node for node in shard.nodes if node not in shard.aliases]
        primaries = [node for node in servers if info[node].get("role") == "master"]
        if primaries[1:]:
            return f"{join_with_and(primaries)} each claim to be the primary (split brain)"
        if silent := [node for node in shard.nodes if "role" not in info[node]]:
            return f"{join_with_and(silent)} did not report a replication role"
        if not primaries:
            return "no node reports that it is the primary"
        (primary,) = primaries
        if primary != shard.primary:
            return f"{primary} is the primary, but clients are sent to {shard.primary or 'no node'}"
        problems = (self.replica_problem(node, primary, info) for node in shard.replicas)
        return next(filter(None, problems), None)

    def replica_problem(
        self, node: str, primary: str, info: Mapping[str, InfoFields]
    ) -> str | None:
        """Return why a node is not an up-to-date replica of the primary, or None if it is.

        The link status is not enough. After a partition, TCP may back off for many seconds, and
        meanwhile the replica still reports a link to the primary's previous replication history.
        """
        replica, history = info[node], info[primary].get("master_replid", "")
        source = f"{replica.get('master_host')}:{replica.get('master_port')}"
        if replica.get("master_link_status", "up") != "up":
            return f"the replication link from {node} to {source} is down"
        if replica.get("master_replid", history) != history:
            return f"{node} replicates from {source}, but not the data of the primary {primary}"
        offset = int(info[primary].get("master_repl_offset", 0))
        goal = min(offset, self._goals.setdefault((primary, history), offset))
        if int(replica.get("slave_repl_offset", goal)) < goal:
            return f"{node} has not caught up with the primary {primary}"
        return None


def take_census(shards: Sequence[Shard], info: Mapping[str, InfoFields]) -> ReplicaCensus:
    """Count the replicas of each shard, given each node's INFO REPLICATION."""
    census = ReplicaCensus({}, [])
    for shard in shards:
        primary = info.get(shard.primary or "", {})
        if primary.get("role") != "master":
            census.counts[shard.name] = 0
            census.absent.extend(node for node in shard.replicas if not info.get(node))
            continue
        following = [node for node in shard.replicas if _follows(info.get(node, {}), primary)]
        listed = [text for field, text in primary.items() if re.fullmatch(r"slave\d+", field)]
        # The primary's list is preferred, because it includes the replicas that have no endpoint.
        online = sum("state=" not in text or "state=online" in text for text in listed)
        census.counts[shard.name] = online if listed else len(following)
        census.absent.extend(n for n in shard.nodes if n != shard.primary and n not in following)
    return census


def _follows(replica: InfoFields, primary: InfoFields) -> bool:
    """Return whether a node has synchronized with a primary, as far as both report that."""
    histories = {each["master_replid"] for each in (replica, primary) if "master_replid" in each}
    is_linked = replica.get("master_link_status", "up") == "up"
    return replica.get("role") == "slave" and is_linked and len(histories) <= 1
