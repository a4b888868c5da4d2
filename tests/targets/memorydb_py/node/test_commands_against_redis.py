"""Compares the node's server commands with a live Redis 7.0 in cluster mode.

The command tables must match, and so must every reply that does not depend on the server's current
state.
"""

import shlex
from typing import Any

import pytest

from harness.redis.resp import encode
from targets.memorydb_py.node.commands import COMMANDS
from tests.support.live_redis import Redis
from tests.support.memorydb.redis_baseline import NOT_IN_REDIS_7_0
from tests.support.memorydb.redis_baseline import port as port
from tests.targets.memorydb_py.shards import Shards

COMMANDS_WITH_IDENTICAL_REPLIES = """
    AUTH a
    AUTH a b c d
    CLIENT
    CLIENT GETNAME
    CLIENT GETNAME a
    CLIENT SETNAME
    CLIENT SETNAME "a b"
    CLIENT SETNAME harness
    CLIENT GETNAME
    CLIENT NOSUCH
    CLIENT KILL
    CLIENT KILL 1.2.3.4:5
    CLIENT KILL ID 99999
    CLIENT KILL ID x
    CLIENT KILL ID
    CLIENT KILL TYPE nosuch
    CLIENT KILL TYPE pubsub
    CLIENT KILL USER nobody
    CLIENT KILL USER default ID 99999
    CLIENT KILL SKIPME maybe
    CLIENT KILL ADDR 1.2.3.4:5 SKIPME no
    CLIENT KILL NOSUCH 1
    CLIENT LIST NOSUCH
    CLIENT LIST TYPE nosuch
    CLIENT LIST TYPE pubsub
    CLIENT LIST ID x
    CLIENT LIST ID 99999
    CLIENT LIST ID
    CLIENT UNBLOCK 99999
    CLIENT UNBLOCK x
    CLIENT UNBLOCK 1 MAYBE
    CLIENT UNBLOCK 1 ERROR 2
    CLIENT REPLY maybe
    CLIENT NO-EVICT maybe
    CLIENT NO-EVICT on
    CLUSTER
    CLUSTER NOSUCH
    CLUSTER KEYSLOT foo
    CLUSTER KEYSLOT
    CLUSTER COUNTKEYSINSLOT 5
    CLUSTER COUNTKEYSINSLOT 99999
    CLUSTER COUNTKEYSINSLOT x
    CLUSTER GETKEYSINSLOT 5 10
    CLUSTER GETKEYSINSLOT 5 -1
    CLUSTER GETKEYSINSLOT 5 x
    CLUSTER GETKEYSINSLOT 99999 1
    CLUSTER SLOTS a
    COMMAND COUNT a
    COMMAND NOSUCH
    COMMAND GETKEYS
    COMMAND GETKEYS GET
    COMMAND GETKEYS GET a
    COMMAND GETKEYS NOSUCH a
    COMMAND GETKEYS PING
    COMMAND GETKEYS MSET a 1 b 2
    COMMAND INFO nosuch
    COMMAND LIST NOSUCH
    COMMAND LIST FILTERBY PATTERN zrangest*
    COMMAND LIST FILTERBY MODULE nosuch
    COMMAND DOCS nosuch
    CONFIG
    CONFIG NOSUCH
    CONFIG GET
    CONFIG GET save
    CONFIG GET nosuch
    CONFIG GET appendonly
    CONFIG GET maxmemory
    CONFIG SET
    CONFIG SET a
    CONFIG SET a b
    CONFIG SET a b c
    CONFIG SET cluster-enabled no
    CONFIG SET requirepass a requirepass b
    CONFIG RESETSTAT
    CONFIG RESETSTAT a
    CONFIG REWRITE
    DISCARD
    EXEC
    HELLO x
    HELLO 4
    HELLO 2 NOSUCH
    OBJECT NOSUCH
    PUBSUB
    PUBSUB CHANNELS
    PUBSUB CHANNELS a b
    PUBSUB NOSUCH
    PUBSUB NUMPAT
    PUBSUB NUMPAT a
    PUBSUB NUMSUB
    PUBSUB NUMSUB a b
    PUBSUB SHARDCHANNELS a*
    PUBSUB SHARDNUMSUB a
    QUIT a
    READONLY a
    READWRITE
    RESET
    SELECT 0
    SELECT 1
    SELECT x
    UNWATCH
    WAIT a b
    WAIT 0 a
    WAIT 0 -1
    WATCH
"""


@pytest.mark.real
def test_the_servers_command_table_matches_redis(port: int) -> None:
    """Arity and flags equal those in COMMAND INFO."""
    redis = Redis(port)
    mismatches = []
    for name, entry in COMMANDS.items():
        if name in NOT_IN_REDIS_7_0:
            continue
        lines = redis.call("COMMAND", "INFO", name).split(b"\r\n")
        at = lines.index(name.lower())
        arity, count = int(lines[at + 1][1:]), int(lines[at + 2][1:])
        flags = {w[1:].decode() for w in lines[at + 3 : at + 3 + count]} - {"no_multi"}
        ours = set(entry.flags) - {"no_multi"}  # Redis reports this flag for only a few commands
        if (arity, flags) != (entry.arity, ours):
            mismatches.append((name, (arity, sorted(flags)), (entry.arity, sorted(ours))))
    redis.close()
    assert not mismatches, "\n".join(map(repr, mismatches))


@pytest.mark.real
def test_the_servers_replies_match_redis(port: int) -> None:
    ours: list[tuple[str, Any]] = []

    async def scenario(shards: Shards) -> None:
        for line in COMMANDS_WITH_IDENTICAL_REPLIES.strip().split("\n"):
            command = tuple(shlex.split(line))
            client = await shards.connect(await shards.primary())
            ours.append((line.strip(), await client.ask(command)))
            client.close()

    Shards(1, nodes=1).run(scenario)
    mismatches = []
    for line, reply in ours:
        redis = Redis(port)
        from_redis = redis.call(*shlex.split(line))
        redis.close()
        from_node = encode(_restore_resp_types(reply), 2)
        if from_node != from_redis:
            mismatches.append((line, from_redis, from_node))
    assert not mismatches, "\n".join(map(repr, mismatches))


def _restore_resp_types(reply: Any) -> Any:
    """Restore the simple-string and error types of a parsed reply, so that it can be re-encoded.

    hiredis does not distinguish simple strings from bulk strings.
    """
    from harness.redis.resp import Error, Simple

    if isinstance(reply, Exception):
        return Error(str(reply))
    if isinstance(reply, list):
        return [_restore_resp_types(each) for each in reply]
    return Simple(reply) if reply in (b"OK", b"RESET") else reply
