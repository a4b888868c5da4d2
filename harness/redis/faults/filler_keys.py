"""Temporary keys that give a background save of a small dataset enough keys to slow down."""

import contextlib
from collections.abc import AsyncIterator
from typing import Final

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.nemesis.system import System
from harness.redis.database import TakesCommands
from harness.redis.requirements import missing_among
from harness.topology import Shard, slot_of

FILLER_KEYS: Final = 100
MAX_HASH_TAGS: Final = 100_000  # enough to find a tag even for a shard with a single slot
# One script needs one round trip and one fsync, and MSET cannot set a TTL.
CREATE_SCRIPT: Final = (
    "for _, key in ipairs(KEYS) do redis.call('SET', key, '', 'PX', ARGV[1]) end return #KEYS"
)


@contextlib.asynccontextmanager
async def filler_keys(
    system: System[Environment, TakesCommands], node: str, ttl_ms: int
) -> AsyncIterator[bool]:
    """Add `FILLER_KEYS` keys to a node's shard during the block; yield whether that succeeded.

    Args:
        ttl_ms: The keys' TTL, which removes them if a later fault loses their deletion.
    """
    shard = system.target.topology().of_node(node)
    primary = shard.primary if shard and shard.primary in system.up else None
    keys = _names(system.filler_prefix, shard) if shard and system.filler_prefix else []
    missing = missing_among("EVAL SET DEL", system.target.missing_commands)
    if primary is None or not keys or missing:
        yield False
        return
    are_created = False
    with contextlib.suppress(EnvironmentFailed):  # another fault may make the primary reject writes
        await system.target.ask(primary, "EVAL", CREATE_SCRIPT, len(keys), *keys, ttl_ms)
        are_created = True
    try:
        yield are_created
    finally:
        if are_created:
            with contextlib.suppress(EnvironmentFailed):
                await system.target.ask(primary, "DEL", *keys)


def _names(prefix: str, shard: Shard) -> list[str]:
    """Return the names of the filler keys, all in one slot of the shard; none if it has no slot."""
    stems = (f"{prefix}{{{tag}}}:" for tag in range(MAX_HASH_TAGS))
    stem = next((each for each in stems if shard.serves(slot_of(each))), None)
    return [] if stem is None else [f"{stem}{number}" for number in range(FILLER_KEYS)]
