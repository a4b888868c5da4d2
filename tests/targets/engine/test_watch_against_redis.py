"""Compares the model with a live Redis 7.0 on WATCH aborts and on state inferred from replies."""

import pytest

from harness.history.columns import freeze
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.replies import to_resp2_shape
from harness.redis.history.recorded_commands import RecordedCommand
from harness.redis.resp import decode
from tests.support.live_redis import Redis, redis_server

pytestmark = pytest.mark.real

MODEL = RecordedCommands.of("redis 7.0")
NOW = 1_800_000_000_000
# Maps the commands that set up the keys k and o to the commands that another connection sends while
# k is watched.
CASES = {
    ("SET k 5",): [
        "SET k 5", "SET k 6 NX", "SETNX k 1", "GET k", "GETEX k", "INCRBY k 0", "PERSIST k",
        "EXPIRE k 100", "SETRANGE k 9 ", "COPY k z", "COPY z k REPLACE", "MSETNX k 1", "GETSET k 5",
        "DEL z", "DEL k", "DEL k z", "UNLINK z k", "GETDEL z", "GETDEL k", "MSET k 1 z 2",
        "SORT z STORE k", "SETBIT k 1 0", "RENAME k z", "FLUSHDB", "APPEND k x", "STRLEN k",
    ],
    ("RPUSH k a b c",): [
        "LTRIM k 0 -1", "LREM k 0 zz", "LSET k 0 a", "LINSERT k BEFORE zz q", "LPUSHX z 1",
        "LMOVE k k LEFT LEFT", "LMOVE z k LEFT LEFT", "LRANGE k 0 -1", "LLEN k", "LPOP k",
    ],
    ("SADD k a b c", "SADD o a q"): [
        "SADD k a", "SADD k d", "SREM k zz", "SMOVE k o zz", "SMOVE k k a", "SMOVE k o a",
        "SMOVE o k a", "SMOVE o k q", "SMOVE z k a", "SUNIONSTORE k k", "SMEMBERS k", "SCARD k",
    ],
    ("HSET k f 1 g 2",): ["HSET k f 1", "HSETNX k f 2", "HDEL k zz", "HINCRBY k f 0", "HGETALL k"],
    ("ZADD k 1 a 2 b",): [
        "ZADD k 1 a", "ZADD k XX 5 zz", "ZADD k NX 5 a", "ZINCRBY k 0 a", "ZREM k zz", "ZREM k a",
        "ZREMRANGEBYRANK k 5 6", "ZRANGESTORE k k 0 -1", "ZCARD k",
    ],
    ("XADD k 1-1 f v", "XADD k 2-1 f v", "XGROUP CREATE k g 0",
     "XREADGROUP GROUP g c COUNT 1 STREAMS k >"): [
        "XACK k g 1-1", "XACK k g 9-1", "XGROUP CREATE k h 0", "XGROUP CREATECONSUMER k g d",
        "XGROUP DELCONSUMER k g c", "XGROUP SETID k g 0", "XGROUP DESTROY k g",
        "XREADGROUP GROUP g c STREAMS k >", "XREADGROUP GROUP g c STREAMS k 0",
        "XREADGROUP GROUP g new STREAMS k 0", "XCLAIM k g d 0 1-1", "XAUTOCLAIM k g d 0 0",
        "XDEL k 9-9", "XDEL k 1-1", "XTRIM k MAXLEN 1", "XSETID k 9-1", "XADD k 5-1 f v", "XLEN k",
    ],
    ("SET o 1",): [
        "DEL k", "UNLINK k z", "DEL k o", "GETDEL k", "SINTERSTORE k z",
        "XGROUP CREATE k g 0 MKSTREAM", "APPEND k ", "EXPIRE k 10", "RENAME o k", "COPY o k",
        "SETBIT k 0 0", "FLUSHDB",
        "GET k", "EXISTS k", "TYPE k", "INCR k",
    ],
}  # fmt: skip
# Commands that the model does not track or treats as no-ops, so an EXEC may succeed or abort.
UNPREDICTABLE_COMMANDS = {"LTRIM", "XAUTOCLAIM", "XCLAIM", "XTRIM"}
READ_COMMANDS = [
    "GET k",
    "LRANGE k 0 -1",
    "SMEMBERS k",
    "HGETALL k",
    "TYPE k",
    "EXISTS k",
    "LLEN k",
    "HLEN k",
    "SCARD k",
    "ZCARD k",
    "XLEN k",
]


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with redis_server(tmp_path_factory.mktemp("redis")) as number:
        yield number


class ServerAndModel:
    """A connection to a live server, and a model that follows the commands sent on it."""

    def __init__(self, port, unknown=()):
        self.redis = Redis(port)
        self.keyspace = MODEL.keyspace(unknown)

    def send_and_check(self, arguments, *, check_model=True):
        """Send a command and return its reply.

        If `check_model` is true, the model also executes the command, and must accept the reply.
        """
        reply = decode(self.redis.call(*arguments))
        if check_model:
            seen = freeze(
                MODEL.reply_to("write", arguments, to_resp2_shape(arguments[0].encode(), reply))
            )
            value = freeze(arguments), seen, NOW, NOW + 1
            assert self.keyspace.execute("write", RecordedCommand(*value), True), (arguments, seen)
        return reply


@pytest.mark.parametrize("first", ["known", "unknown", "read", "script"])
@pytest.mark.parametrize("setup", CASES, ids=lambda setup: setup[0].split()[0])
def test_the_same_commands_abort_a_watch_as_on_redis(port, setup, first):
    """`first` selects whether the model knows the keys' values, or learns them by reads.

    With "unknown" it does neither. With "script" it knows them, and the command runs in a script.
    """
    for command in CASES[setup]:
        pair = ServerAndModel(port, [b"k", b"o", b"z"] if first in ("unknown", "read") else ())
        pair.redis.call("FLUSHDB")
        for each in setup:
            pair.send_and_check(each.split(" "), check_model=first in ("known", "script"))
        watcher = Redis(port)
        watcher.call("WATCH", "k")
        pair.keyspace.execute(
            "read", RecordedCommand(("WATCH", "1", "k"), "OK", NOW, NOW + 1), True
        )
        if first == "read":
            for each in ("GET k", "SMEMBERS k", "HGETALL k", "LRANGE k 0 -1", "TYPE k", "GET z"):
                pair.send_and_check(each.split(" "))
        arguments = command.split(" ")
        if first == "script":
            arguments = ["EVAL", "redis.call(unpack(ARGV)) return 1", "1", "k", *arguments]
        pair.send_and_check(arguments)
        for each in ("MULTI", "PING"):
            watcher.call(each)
        succeeded = watcher.call("EXEC") != b"*-1\r\n"
        value = ("EXEC", ("1",), (("GET", "other"),)), (None,), NOW, NOW + 1
        allowed = pair.keyspace.execute("exec", RecordedCommand(*value), True)
        # The model may allow an EXEC that Redis aborts, but must never reject an EXEC that Redis
        # executes.
        assert allowed or not succeeded, command
        if first == "known" and command.split()[0] not in UNPREDICTABLE_COMMANDS:
            assert allowed == succeeded, command
        watcher.close()
        pair.redis.close()


@pytest.mark.parametrize("reading", READ_COMMANDS)
def test_state_inferred_from_a_reply_matches_redis(port, reading):
    for setup in [*CASES, ("XGROUP CREATE k g 0 MKSTREAM",)]:
        pair = ServerAndModel(port, [b"k"])
        pair.redis.call("FLUSHDB")
        for each in setup:
            pair.send_and_check(each.split(" "), check_model=False)
        for each in (reading, *READ_COMMANDS):
            pair.send_and_check(each.split(" "))
        pair.redis.close()
