"""Collects proof that two nodes serve as the primary of one shard during start-up."""

from collections.abc import Callable

from harness.db import ViolationAtStart
from harness.errors import EnvironmentFailed
from harness.history.events import PrimariesAtStart, PrimaryRead
from harness.redis.info import parse_info_fields
from harness.topology import Shard
from targets.control import ControlPath


async def require_one_primary(shard: Shard, control: ControlPath, now: Callable[[], int]) -> None:
    """Raise `ViolationAtStart` if two nodes that claim the role provably serve at the same time.

    The claims alone prove nothing, because a failover may lie between the nodes' replies.
    """
    if shard.primary is None or shard.rival is None or not shard.slots:
        return
    key = shard.key_with_prefix("rival ")
    info, reads = ("INFO", "replication"), []
    for node in shard.rival, shard.primary, shard.rival:
        sent = now()
        try:
            before, _, after = await control.ask_all(node, info, ("GET", key), info)
        except EnvironmentFailed:
            return
        if (term := _term(before)) is None or term != _term(after):
            return
        reads.append(PrimaryRead(node=node, term=term, sent=sent, replied=now()))
    if reads[0].term == reads[-1].term:
        raise ViolationAtStart(
            f"{shard.rival} and {shard.primary} both served as the primary of {shard.name} during "
            "start-up (split brain)",
            PrimariesAtStart(shard=shard.name, reads=reads),
        )


def _term(info: object) -> str | None:
    """Return the shard and epoch in a reply to INFO, which only a serving primary reports."""
    return parse_info_fields(info).get("log_history") or None
