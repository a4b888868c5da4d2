"""Compares the wire types of all administrative replies with a live Redis 7.0 in cluster mode."""

import io
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from targets.engine.commands import COMMANDS as ENGINE_COMMANDS
from targets.memorydb_py.node.commands import COMMANDS
from tests.support.live_redis import Redis
from tests.support.memorydb.redis_baseline import NOT_IN_REDIS_7_0
from tests.support.memorydb.redis_baseline import port as port
from tests.targets.memorydb_py.shards import Shards

LIBRARY = "#!lua name=lib<LF>redis.register_function{function_name='f', callback=function() end%s}"
DESCRIBED = ", flags={'no-writes'}, description='text'"
SLOW_SCRIPT = "for i = 1, 3000000 do end"
# Each line runs on a new connection. The early lines fill the collections that later lines return.
SESSIONS = f"""
    FLUSHALL; SET k v EX 1000; XADD s 1-1 f v; XADD s 2-1 f v; XGROUP CREATE s g 0
    XREADGROUP GROUP g c COUNT 1 STREAMS s >; XGROUP CREATE empty g $ MKSTREAM
    XINFO STREAM s; XINFO STREAM s FULL; XINFO GROUPS s; XINFO CONSUMERS s g
    XINFO STREAM empty; XINFO STREAM empty FULL; XINFO GROUPS empty
    XGROUP CREATECONSUMER s g d; XGROUP DELCONSUMER s g d; XGROUP SETID s g 0; XGROUP DESTROY s g
    OBJECT ENCODING k; OBJECT ENCODING no; OBJECT REFCOUNT k; OBJECT IDLETIME k; OBJECT FREQ k
    MEMORY USAGE k; MEMORY USAGE no; MEMORY STATS; MEMORY DOCTOR; MEMORY MALLOC-STATS; MEMORY PURGE
    SCRIPT LOAD "return 1"; SCRIPT EXISTS a; SCRIPT KILL; SCRIPT FLUSH
    FUNCTION LOAD "{LIBRARY % ""}"; FUNCTION LIST
    FUNCTION LOAD REPLACE "{LIBRARY % DESCRIBED}"; FUNCTION LIST WITHCODE
    FUNCTION STATS; FUNCTION DUMP; FUNCTION RESTORE x; FUNCTION KILL; FUNCTION DELETE lib
    FUNCTION FLUSH
    ACL SETUSER u on >secret ~a* &b* +get "(+set ~c*)"; ACL GETUSER u; ACL GETUSER no; ACL LIST
    ACL USERS; ACL WHOAMI; ACL CAT; ACL CAT string; ACL GENPASS; ACL LOAD; ACL DRYRUN u GET a
    ACL DRYRUN u GET b; AUTH u wrong; ACL LOG; ACL LOG RESET
    AUTH u secret; RESET
    ACL DELUSER u
    CLIENT ID; CLIENT GETNAME; CLIENT SETNAME a; CLIENT GETNAME; CLIENT INFO; CLIENT LIST
    CLIENT LIST ID 99999; CLIENT KILL ID 99999; CLIENT UNBLOCK 99999; CLIENT NO-EVICT on
    CLIENT PAUSE 0; CLIENT UNPAUSE; CLIENT REPLY ON; CLIENT TRACKINGINFO; CLIENT GETREDIR
    CLIENT TRACKING on BCAST PREFIX a; CLIENT TRACKINGINFO
    CLIENT TRACKING on OPTIN; CLIENT CACHING yes
    CLUSTER SLOTS; CLUSTER SHARDS; CLUSTER NODES; CLUSTER INFO; CLUSTER MYID; CLUSTER LINKS
    CLUSTER KEYSLOT k; CLUSTER COUNTKEYSINSLOT 7629; CLUSTER GETKEYSINSLOT 7629 1
    CLUSTER FORGET no; CLUSTER RESET
    COMMAND; COMMAND INFO get; COMMAND INFO object; COMMAND INFO keys; COMMAND INFO no
    COMMAND DOCS; COMMAND DOCS set; COMMAND COUNT; COMMAND LIST
    COMMAND GETKEYS GET a; COMMAND GETKEYSANDFLAGS GET a
    CONFIG SET slowlog-log-slower-than 0 latency-monitor-threshold 1; EVAL "{SLOW_SCRIPT}" 0
    SLOWLOG GET; SLOWLOG LEN; SLOWLOG RESET; LATENCY LATEST; LATENCY HISTORY command
    LATENCY GRAPH command; LATENCY DOCTOR; LATENCY HISTOGRAM eval; LATENCY RESET
    CONFIG GET maxmemory; CONFIG GET no; CONFIG RESETSTAT; CONFIG REWRITE
    PUBSUB CHANNELS; PUBSUB SHARDCHANNELS; PUBSUB NUMSUB a; PUBSUB SHARDNUMSUB a; PUBSUB NUMPAT
    SUBSCRIBE a; UNSUBSCRIBE; UNSUBSCRIBE
    PSUBSCRIBE a; PUNSUBSCRIBE
    SSUBSCRIBE a; SUNSUBSCRIBE
    INFO; INFO no; HELLO; ROLE; TIME; LASTSAVE; LOLWUT; MODULE LIST; DBSIZE; PING; WAIT 0 1
    SELECT 0; READONLY; READWRITE; ASKING; MOVE k 1; SWAPDB 0 1; REPLICAOF NO ONE
    WATCH k; UNWATCH; MULTI; DISCARD; MULTI; INFO; CLIENT INFO; EXEC
    EVAL "redis.setresp(3) return redis.call('INFO')" 0; EVAL "return redis.call('INFO')" 0
    FAILOVER ABORT; SHUTDOWN ABORT; BGSAVE SCHEDULE
    DEBUG DIGEST; MONITOR
    QUIT
"""
ADMINISTRATIVE = {*COMMANDS, *(name for name in ENGINE_COMMANDS if b"|" in name)}
ADMINISTRATIVE -= {name for name in NOT_IN_REDIS_7_0 if not name.startswith(b"DEBUG")}
CONTAINERS = {name.partition(b"|")[0] for name in ADMINISTRATIVE if b"|" in name}
LISTENERS = ("SUBSCRIBE a", "SSUBSCRIBE a")


def sessions() -> Iterator[list[list[bytes]]]:
    for line in SESSIONS.strip().split("\n"):
        commands = (shlex.split(each) for each in line.split(";"))
        yield [[word.replace("<LF>", "\n").encode() for word in each] for each in commands]
    yield [[name, b"HELP"] for name in sorted(CONTAINERS)]


def test_every_administrative_command_is_compared() -> None:
    commands = [command for session in sessions() for command in session]
    names = {b"|".join(command[:count]) for command in commands for count in (1, 2)}
    assert not ADMINISTRATIVE - names


def parse(stream: io.BytesIO) -> tuple[str, Any]:
    """Return the type marker and the content of a reply."""
    line = stream.readline()[:-2].decode()
    marker, text = line[0], line[1:]
    if marker in "$*" and text == "-1":
        return line, None
    if marker in "$=":
        return marker, stream.read(int(text) + 2)[:-2]
    if marker in "*~>%":
        return marker, [parse(stream) for _ in range(int(text) * (2 if marker == "%" else 1))]
    return marker, text


def differences(ours: Any, theirs: Any, like: Any, path: str) -> Iterator[str]:
    """Yield the paths at which two replies have different types.

    Fields are matched by name, as are entries that begin with a name; other elements by position.
    `like` is Redis's RESP3 reply, which shows which arrays of RESP2 are maps.
    """
    if ours[0] != theirs[0]:
        yield f"{path}: {ours[0]} instead of {theirs[0]}"
    elif isinstance(ours[1], list):
        if like[0] == "%" and len(like[1]) != len(theirs[1]):  # RESP2 has an array of pairs
            like = theirs
        mine, real, model = (elements(each[1], like[0] == "%") for each in (ours, theirs, like))
        for name in mine.keys() & real.keys():
            pattern = model.get(name, real[name])
            yield from differences(mine[name], real[name], pattern, f"{path}/{name}")


def elements(content: list[Any], is_map: bool) -> dict[Any, Any]:
    if is_map:
        return dict(zip(content[::2], content[1::2], strict=True))
    is_entry = [kind in "*~" and len(each) == 10 for kind, each in content]  # of COMMAND INFO
    if content and all(is_entry) and all(each[0][0] == "$" for _, each in content):
        # Redis's table lists no subcommands of DEBUG.
        return {each[1][0]: each for each in content if each[1][0][1] != b"debug"}
    return dict(enumerate(content))


def replies_of_redis(port: int, protocol: int) -> list[bytes]:
    listener, replies = Redis(port), []
    for command in LISTENERS:
        listener.call(*command.split())
    for session in sessions():
        redis = Redis(port)
        redis.call("HELLO", str(protocol))
        replies += [redis.call(*command) for command in session]
        redis.close()
    listener.close()
    redis = Redis(port)
    while b"rdb_bgsave_in_progress:1" in redis.call("INFO", "persistence"):
        pass  # a second BGSAVE would be refused
    redis.close()
    return replies


def replies_of_node(protocol: int) -> list[bytes]:
    replies: list[bytes] = []

    async def scenario(shards: Shards) -> None:
        await (await shards.to_primary()).asks(*LISTENERS)
        for session in sessions():
            client = await shards.to_primary()
            await client.ask(("HELLO", protocol))
            for command in session:
                client.received.clear()
                await client.ask(tuple(command))
                replies.append(bytes(client.received))
            client.close()

    Shards(1, nodes=1).run(scenario)
    return replies


@pytest.mark.real
def test_administrative_replies_have_the_types_of_redis(port: int) -> None:
    commands = [b" ".join(command)[:40].decode() for session in sessions() for command in session]
    real = {protocol: replies_of_redis(port, protocol) for protocol in (3, 2)}
    found = []
    for protocol, theirs in real.items():
        for command, *replies in zip(
            commands, replies_of_node(protocol), theirs, real[3], strict=True
        ):
            ours, redis, like = (parse(io.BytesIO(each)) for each in replies)
            found += differences(ours, redis, like, f"RESP{protocol} {command}")
    assert not found, "\n".join(found)
