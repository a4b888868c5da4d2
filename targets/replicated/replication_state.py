"""What the harness knows about the primaries of a target, and about the lag of their replicas."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from harness.errors import EnvironmentFailed
from harness.topology import Shard, Topology
from targets.control import ControlPath, fields


@dataclass
class KnownTopology:
    """The topology by which clients are routed, shared by the objects that update it."""

    current: Topology

    def set_primary(self, shard: Shard, primary: str | None) -> None:
        shards = self.current.shards
        self.current = Topology(
            tuple(replace(s, primary=primary) if s.name == shard.name else s for s in shards)
        )


async def replication_info(control: ControlPath, node: str) -> dict[str, str]:
    """Return a node's INFO REPLICATION, or no fields if it does not reply."""
    try:
        return fields(await control.ask(node, "INFO", "replication", timeout_s=1.0))
    except EnvironmentFailed:
        return {}


def lag_bytes(primary: Mapping[str, str], replica: Mapping[str, str]) -> int | None:
    """Return by how many bytes a replica is behind a primary, given the INFO REPLICATION of
    both; None if the replica does not follow the primary's history."""
    if replica.get("role") != "slave" or primary.get("role") != "master":
        return None
    at = int(replica.get("slave_repl_offset", replica["master_repl_offset"]))
    history = replica["master_replid"]
    if history != primary["master_replid"] and (
        history != primary.get("master_replid2")
        or at >= int(primary.get("second_repl_offset", -1))  # that of the next byte
    ):
        return None
    return max(0, int(primary["master_repl_offset"]) - at)  # the replica was queried later
