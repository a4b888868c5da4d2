"""The model's fast path for simple single-key commands.

It executes a command and compares the encoded reply with the recorded bytes, without converting
either to the form that history files store. It covers only *plain* commands, whose reply and effect
follow from the data alone, and only keys that no other kind of command has written. Such a key has
no TTL and no uncertain part, so none of the rules in `keyspace.py` apply to it.
"""

import random
from collections.abc import Iterable
from typing import Final

from harness.plugins.applications.models.keyspace import Keyspace
from harness.redis.resp import Command, encode
from harness.redis.version import Version
from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.protocol import Context

# Each command has one key, which is its first argument.
_READS: Final = frozenset(
    b"GET HEXISTS HGET HGETALL HLEN HMGET LINDEX LLEN LRANGE PEXPIRETIME PTTL SCARD SISMEMBER "
    b"SMEMBERS STRLEN TTL TYPE ZCARD ZRANGE ZRANK ZSCORE".split()
)
_WRITES: Final = frozenset(
    b"APPEND DECR DECRBY HDEL HINCRBY HMSET HSET HSETNX INCR INCRBY LPOP LPUSH LREM LSET LTRIM "
    b"RPOP RPUSH SADD SETNX SREM ZADD ZREM".split()
)
# Writes that the fast path handles only with this many arguments, that is, without options or
# further keys.
_WRITES_BY_LENGTH: Final = {b"SET": 3, b"DEL": 2, b"UNLINK": 2}
LONG_REPLY_BYTES: Final = 500
CACHED_READS: Final = 64
# The engine's record of the keys and writes of past commands is unused here. It is cleared at this
# size only to save memory.
MAX_OUTCOME_SIZE: Final = 64


class FastPath:
    """Executes simple single-key commands in a keyspace that the general model also uses."""

    def __init__(self, keyspace: Keyspace, version: Version) -> None:
        self._context = Context(0, random.Random(0))
        self._call = Call(keyspace.state, commands_of(version), self._context)
        self._excluded_keys: set[bytes] = set()
        # long replies found correct since the last write, by command
        self._long_reads: dict[Command, bytes] = {}

    @staticmethod
    def is_write(name: bytes, command: Command) -> bool | None:
        """Return whether a command may write; None if the fast path does not handle it."""
        if len(command) < 2:
            return None
        if name in _READS:
            return False
        return True if name in _WRITES or _WRITES_BY_LENGTH.get(name) == len(command) else None

    def exclude(self, keys: Iterable[bytes]) -> None:
        """Exclude keys from the fast path, because the general model may have written them."""
        self._excluded_keys.update(keys)

    def execute(self, command: Command, reply: bytes, writes: bool) -> bool | None:
        """Execute a simple single-key command; return whether the recorded reply is correct.

        Returns None if nothing has changed and the general model must decide, for example if a read
        returned a set's members in another order.
        """
        if command[1] in self._excluded_keys:
            return None
        long_reads = self._long_reads
        if long_reads:
            if writes:
                long_reads.clear()
            elif long_reads.get(command) == reply:
                return True
        call = self._call
        if len(call.reads) + len(call.effects) > MAX_OUTCOME_SIZE:
            call.begin(self._context)
        expected = call.run(command)
        # The recorded reply may be in RESP2 or RESP3.
        if encode(expected) != reply and encode(expected, 3) != reply:
            return False if writes else None
        if len(reply) >= LONG_REPLY_BYTES and not writes and len(long_reads) < CACHED_READS:
            long_reads[command] = reply
        return True
