"""The ways to make a server replace its data with a serialized copy of that data."""

import asyncio
from collections.abc import Callable, Mapping, Set
from typing import Final, NamedTuple

from harness.plugins.fuzzers.differential.connection import Interrupted, Rejected
from harness.plugins.fuzzers.differential.node import Node
from harness.redis.known_bugs import Comparison
from harness.redis.probes.state import FUNCTIONS_DB, ServerState
from harness.redis.resp import Command

POLL_S: Final = 0.004
CHILD_TIMEOUT_S: Final = 20.0
WAIT: Final = "# wait until the rewrite has finished"


class Reload(NamedTuple):
    """A comparison with a file.

    Attributes:
        paths: The formats that the file may contain.
        script: The lines for redis-cli, which `reload` also executes.
    """

    paths: tuple[Comparison, ...]
    script: tuple[str, ...]


def _rewrite(preamble: str) -> tuple[str, ...]:
    return f"CONFIG SET aof-use-rdb-preamble {preamble}", "BGREWRITEAOF", WAIT, "DEBUG LOADAOF"


RELOADS: Final[Mapping[str, Reload]] = {
    "aof": Reload(("aof", "rdb"), ("DEBUG LOADAOF",)),
    "rdb": Reload(("rdb",), ("DEBUG RELOAD",)),
    "restore": Reload(("rdb",), ("# DUMP the key, and RESTORE it with REPLACE",)),
    "aof-preamble": Reload(("rdb",), _rewrite("yes")),
    "aof-rewrite": Reload(("aof-rewrite",), _rewrite("no")),
}
_RESTORE: Final = (
    b"local at = math.max(0, redis.call('PEXPIRETIME', KEYS[1])) "
    b"local dump = at < 2^53 and redis.call('DUMP', KEYS[1]) "  # Lua would round a later time
    b"return dump and redis.call('RESTORE', KEYS[2], at, dump, 'REPLACE', 'ABSTTL')"
)
RELOAD_ALL: Final = "DEBUG RELOAD"
# The commands that copy a source key to a destination, by name. The first copies all keys in place.
COPIES: Final[Mapping[str, Callable[[bytes, bytes], Command]]] = {
    RELOAD_ALL: lambda *_: (b"DEBUG", b"RELOAD"),
    "RESTORE": lambda *keys: (b"EVAL", _RESTORE, b"2", *keys),
    "COPY": lambda *keys: (b"COPY", *keys, b"REPLACE"),
    "RENAME": lambda *keys: (b"RENAME", *keys),
}


def allowed_copies(excluded: Set[str]) -> list[str]:
    """Return the names of the `COPIES` that need no excluded command."""
    needs = {"RESTORE": ("EVAL", "DUMP", "PEXPIRETIME"), RELOAD_ALL: ("DEBUG",)}
    return [name for name in COPIES if excluded.isdisjoint((name, *needs.get(name, ())))]


class LoadFailed(Exception):
    """A server rejected data that it had written itself."""


async def reload(node: Node, comparison: str, state: ServerState) -> None:
    """Reload a server's data, which is `state`. Raises `LoadFailed` or `Interrupted`."""
    if comparison == "restore":
        await _restore(node, state)
        return
    await await_children(node)
    for line in RELOADS[comparison].script:
        if line == WAIT:
            if (await await_children(node)).get("aof_last_bgrewrite_status") != "ok":
                raise Interrupted("the AOF rewrite failed")
        elif isinstance(reply := await node.admin.call(*line.split()), Exception):
            is_bare = line == "DEBUG LOADAOF" and not str(reply)
            if is_bare and (await node.info("persistence")).get("aof_current_size") == "0":
                return  # Redis 6 loads an empty AOF correctly, but returns ERR
            # An error in saving, as on a full disk, is not the server's fault.
            is_load = line.startswith("DEBUG") and " to load " in str(reply)
            raise (LoadFailed if is_load else Rejected)(f"{line} returned: {reply}")


async def await_children(node: Node) -> dict[str, str]:
    """Wait until no background save or rewrite is running; return INFO persistence."""
    busy = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")
    for _ in range(round(CHILD_TIMEOUT_S / POLL_S)):
        info = await node.info("persistence")
        if "1" not in map(info.get, busy):
            return info
        await asyncio.sleep(POLL_S)
    raise Interrupted(f"a background save took more than {CHILD_TIMEOUT_S:g} s")


async def _restore(node: Node, state: ServerState) -> None:
    keys = [
        (db, key.encode("latin-1"), each.deadline_ms or 0)
        for (db, key), each in state.keys.items()
        if db != FUNCTIONS_DB
    ]
    dumps = await node.writer.calls(
        *(c for db, k, _ in keys for c in (("SELECT", db), ("DUMP", k)))
    )
    restores: list[tuple[object, ...]] = []
    for (db, key, deadline_ms), payload in zip(keys, dumps[1::2], strict=True):
        if payload and isinstance(payload, bytes):
            options = ("REPLACE", "ABSTTL") if deadline_ms else ("REPLACE",)
            restores += [("SELECT", db), ("RESTORE", key, deadline_ms, payload, *options)]
    for reply in (await node.writer.calls(*restores))[1::2]:
        if isinstance(reply, Exception):
            raise LoadFailed(f"RESTORE returned: {reply}")
