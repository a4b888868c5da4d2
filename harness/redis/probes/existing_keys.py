"""Lists the keys that servers already have when an application starts.

The value of such a key is unknown until a command overwrites it completely. All other keys start
empty, as on servers that the harness has started.
"""

from typing import Final

from harness.redis.client import RedisConnection, replies
from harness.redis.info import key_counts, parse_info_fields

MAX_EXISTING_KEYS: Final = 1_000_000  # listing more takes too much time and memory
SCAN_COUNT: Final = 2000

ExistingKeys = dict[int, set[str]]  # key names in Latin-1, by database; a set may be empty


async def collect_existing_keys(connection: RedisConnection, to: ExistingKeys) -> bool:
    """Add a server's keys to the dict `to` and return True, or return False if there are too many.

    Raises `RedisError` or `WrongReply`.
    """
    counts = key_counts(parse_info_fields(await connection.call("INFO", "keyspace")))
    if sum(counts.values()) > MAX_EXISTING_KEYS:
        return False
    for database in counts:
        if database != 0:
            await connection.call("SELECT", database)
        await scan_keys(connection, to.setdefault(database, set()))
    return True


async def scan_keys(connection: RedisConnection, to: set[str]) -> None:
    """Add the keys of the selected database to the set `to`."""
    cursor = None
    while cursor != "0":
        reply = await connection.call("SCAN", cursor or "0", "COUNT", SCAN_COUNT)
        cursor, names = replies.array("SCAN", reply, length=2)
        to.update(names)
