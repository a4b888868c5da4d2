"""The keys that servers have before an application uses them.

What such a key holds is known only when a command has set it whole; all others are empty, as on
servers that a run has started itself.
"""

from __future__ import annotations

import re
from typing import Final

from harness.redis.client import RedisConnection, replies

MOST: Final = 1_000_000  # keys: others take too long, and too much memory
AT_ONCE: Final = 2000
_DATABASE: Final = re.compile(r"^db(\d+):keys=(\d+)", re.MULTILINE)

Existing = dict[int, set[str]]  # by database, which may have none; names are in Latin-1


async def add_existing(connection: RedisConnection, to: Existing) -> bool:
    """Add the keys of a server; return False if there are too many. Raises `RedisError`,
    `WrongReply`."""
    found = _DATABASE.findall(str(await connection.call("INFO", "keyspace")))
    if sum(int(count) for _, count in found) > MOST:
        return False
    for database, _ in found:
        keys = to.setdefault(int(database), set())
        if database != "0":
            await connection.call("SELECT", database)
        cursor = None
        while cursor != "0":
            reply = await connection.call("SCAN", cursor or "0", "COUNT", AT_ONCE)
            cursor, names = replies.array("SCAN", reply, length=2)
            keys.update(names)
    return True
