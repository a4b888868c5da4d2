"""Finds the ACL rules that a user lacks, without changing any data.

A restricted user may rarely send ACL GETUSER or ACL DRYRUN. But a server also checks permissions
when it queues a command, so a write is probed in a transaction that is never executed.
"""

import asyncio
import contextlib
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.client.support import is_missing

KEY: Final = "<key>"  # stands for a key or channel that does not exist
# Well-formed calls that would affect only the probe's key, even if a server executed them.
QUEUED_ARGUMENTS: Final[Mapping[str, Sequence[Any]]] = {
    **dict.fromkeys(("INCR", "DUMP", "KEYS", "SORT", "SORT_RO", "XINFO GROUPS"), (KEY,)),
    **dict.fromkeys(("SET", "MSET", "INCRBY", "RPUSH", "SADD", "PUBLISH", "SPUBLISH"), (KEY, 1)),
    "HSET": (KEY, "field", 1),
    "XADD": (KEY, "*", "field", 1),
    "XREAD": ("STREAMS", KEY, 0),
    "XTRIM": (KEY, "MAXLEN", 0),
    "XGROUP CREATE": (KEY, "group", 0),
    "XPENDING": (KEY, "group"),
    **dict.fromkeys(("XCLAIM", "XAUTOCLAIM"), (KEY, "group", "consumer", 0, "1-1")),
    "RANDOMKEY": (),
    "CLIENT LIST": (),
    "CLIENT PAUSE": (0,),
}
_DENIED: Final = re.compile(r"to run the '(?P<command>[^']+)'|to access .*\b(?P<kind>key|channel)")


@dataclass
class Denials:
    """The permissions that a server has denied.

    Attributes:
        pattern: Matches the keys and channels of every run, for use in an ACL rule.
        rules: The ACL rule that each denied command needs, such as `+eval` or `&app:*`.
        keys: Whether access to the probe's key was denied.
    """

    pattern: str = "*"
    rules: dict[str, str] = field(default_factory=dict)
    keys: bool = False

    def record(self, name: str, reply: object) -> None:
        """Record the reply to a command if it is a denial."""
        found = isinstance(reply, rx.NoPermissionError) and _DENIED.search(str(reply))
        if not found:
            return
        if found["command"]:
            self.rules[name] = "+" + name.lower().replace(" ", "|")
        elif found["kind"] == "key":
            self.keys = True
        else:  # an ACL compares the pattern of PSUBSCRIBE literally, and ours differs in each run
            self.rules[name] = "&*" if name == "PSUBSCRIBE" else f"&{self.pattern}"


async def probe_by_queueing(
    connection: RedisConnection,
    names: Collection[str],
    key: str,
    denials: Denials,
    timeout_s: float,
) -> None:
    """Record the denied commands among `names`. Without transactions, at most SET is probed."""
    wanted = [
        name
        for name in QUEUED_ARGUMENTS
        if name in names and not is_missing(name.split(), connection.missing)
    ]
    if not wanted:
        return
    try:
        with contextlib.suppress(ConnectFailed, rx.RedisError, OSError):
            async with asyncio.timeout(timeout_s):
                await connection.open()
                try:
                    await connection.call("MULTI")
                except rx.NoPermissionError:
                    if "SET" in wanted:
                        denials.record("SET", (await connection.calls(("SET", key, 1, "XX")))[0])
                    return
                (reply,) = await connection.calls(("GET", key))
                if reply != "QUEUED" and not isinstance(reply, rx.MovedError):
                    return  # a proxy may acknowledge MULTI and still execute what follows
                for name in wanted:
                    arguments = (key if each == KEY else each for each in QUEUED_ARGUMENTS[name])
                    (reply,) = await connection.calls((*name.split(), *arguments))
                    denials.record(name, reply)
    finally:
        await connection.close()  # discards the transaction
