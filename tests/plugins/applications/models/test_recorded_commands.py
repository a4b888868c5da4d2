"""Tests the model of an application's recorded commands against live servers.

The model must accept every correct reply, even when other replies are missing, and must detect a
lost write in the final read.
"""

import random
import re
import time

import pytest

from harness.history.columns import freeze
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.replies import to_resp2_shape
from harness.redis.history.recorded_commands import RecordedCommand
from harness.redis.resp import decode
from targets.engine.frozen_state import FrozenValue, copy_value
from tests.support.exploration import seeds
from tests.support.live_redis import Redis, redis_server

# Command templates. {a|b} picks one alternative, ID is a stream ID that the server has returned,
# and N is a small number.
STREAM_TEMPLATES = [
    *["XADD k * f N"] * 4,
    "XADD k {|NOMKSTREAM} {|KEEPREF} {MAXLEN ~ N|MAXLEN 9|MINID ~ ID} * f N",
    # Approximate trimming (~) is omitted here, because Redis 8.8.0 replicates "DELREF MINID ~" with
    # a wrong bound.
    "XADD k {|DELREF|ACKED} MAXLEN 9 * f N",
    "XADD k {MAXLEN ~ N|MINID ID|IDMP p N|IDMPAUTO p|MAXLEN ~ N LIMIT 3} * f N",
    "XADD k {ID|1-*} f N",
    "XTRIM k {MAXLEN ~ N|MINID ~ ID|{MAXLEN N|MINID ID} {||ACKED|DELREF}}",
    "{XLEN k|XINFO STREAM k|XINFO STREAM k FULL|XINFO GROUPS k|XINFO CONSUMERS k g}",
    "XRANGE k {-|ID|(ID} {+|+|ID} {|COUNT N}",
    "XREVRANGE k {+|+|ID|(ID} {-|ID} {|COUNT N}",
    "XREAD {|COUNT N} STREAMS k {0|ID|+}",
    "XGROUP {CREATE k {g|h} {0|$|ID} MKSTREAM|SETID k g {0|$|ID}|DESTROY k h}",
    "XGROUP {CREATECONSUMER|DELCONSUMER} k g {a|b|c}",
    *["XREADGROUP GROUP {g|g|h} {a|b} COUNT N {|||NOACK} STREAMS k {>|>|>|0|ID}"] * 2,
    "{XACK k g ID ID|XACK k g ID|XDEL k ID|XDEL k ID ID}",
    "XCLAIM k g {a|b} {0|1|3} ID ID {|IDLE 50|RETRYCOUNT N|FORCE|JUSTID|LASTID ID}",
    "XAUTOCLAIM k g {a|b} {0|1|3} {0|ID} {|COUNT N} {|JUSTID}",
    "XPENDING k g {|- + 99|- + N a|ID + N|IDLE 1 - + 9}",
    "{XDELEX k|XACKDEL k g} {|DELREF|ACKED} IDS 1 ID",
    "XNACK k g {SILENT|FAIL|FATAL} IDS 1 ID {||FORCE|RETRYCOUNT N}",
    "XSETID k ID",
    "XREADGROUP GROUP g {a|b} {|COUNT N} CLAIM {0|2} {|NOACK} STREAMS k {>|>|0}",
    "{XCFGSET k {IDMP-DURATION|IDMP-MAXSIZE} N|XIDMPRECORD k p N ID}",
    "XADD absent NOMKSTREAM {IDMP p N|IDMPAUTO p} * f N",
]
EXPIRY_TEMPLATES = [
    "HSET k {a|b|c} N {a|b|c} N",
    "{HPEXPIRE k {N|20|9000}|HEXPIRE k {0|9|10}} {|NX|XX|GT|LT} FIELDS {1 a|1 c|2 a b|3 a b a}",
    "{HPTTL|HTTL|HPEXPIRETIME|HEXPIRETIME|HPERSIST|HGETDEL} k FIELDS {1 a|2 b c}",
    "HSETEX k {|FNX|FXX} {|PX N|EX 9|KEEPTTL} FIELDS 1 {a|b} N",
    "HGETEX k {|PX N|EX 9|PERSIST} FIELDS 1 {a|b}",
    "{HGETALL k|HLEN k|HKEYS k|HGET k a|HDEL k {a|b}|HINCRBY k a 1|HSETNX k b 1|EXISTS k|TYPE k}",
    "{PEXPIRE {k|o} {9000|9001}|EXPIRE {k|o} {9|20}} {|NX|XX|GT|LT|XX GT}",
    "{PTTL|TTL|PEXPIRETIME|PERSIST} {k|o}",
    "{SET o N {|EX 9|KEEPTTL|NX|IFEQ N|IFNE N|IFEQ N GET}|GETEX o {PERSIST|EX 9}|GET o|DEL k}",
    "INCREX o {|BYINT N|BYINT -3|BYFLOAT 0.1} {|UBOUND N|LBOUND N} {|SATURATE} "
    "{|EX 9|EX 20 ENX|ENX|PERSIST}",
    "{SET o N|DELEX o} {IFDEQ|IFDNE} 0123456789abcdef",
    "{DELEX o {|IFEQ N|IFNE N}|MSETEX 1 o N {|NX|XX} {|EX 9|KEEPTTL}}",
]
OTHER_TEMPLATES = [
    "ZADD k {0|0|0|N} {a|b|c|d}",
    "{ZRANGEBYLEX k [b +|ZREMRANGEBYLEX k [c [d|ZRANGESTORE o k - (c BYLEX|ZRANGE {k|o} 0 -1}",
    "{SORT k ALPHA {|DESC|LIMIT 0 2} STORE l|SORT k BY w* {|STORE l}|LRANGE l 0 -1}",
    "{ZUNIONSTORE o 2 k k AGGREGATE {MAX|COUNT}|COPY k o REPLACE|DEL {k|o|b|s}}",
    "{BITFIELD b OVERFLOW FAIL INCRBY u2 {0|8|16} N|GET b}",
    "{PFADD p N N|PFADD q N|PFCOUNT {p|p q}|PFMERGE p q|GET p}",
    "{SADD s N N|SPOP s {|N}|SMEMBERS s|SRANDMEMBER s}",
    "{SORT {k|s} {ALPHA|BY nosort} {|GET #} STORE l|ZREMRANGEBYLEX k {-|[b|(b} {(c|[c|+}}",
    "{GEOADD g N N {a|b|c|d}|GEOSEARCHSTORE o g FROMLONLAT 3 3 BYRADIUS 400 km {|DESC} COUNT 2}",
]
NEWER_TYPE_TEMPLATES = [
    "{ARSET r N N {|N}|ARMSET r N a N b|ARINSERT r N|ARRING r N N {|N N}|ARSEEK r {0|N}}",
    "{ARDEL r N N|ARDELRANGE r N N|COPY r {k|v} REPLACE|TYPE {r|v}|HGETALL {r|v}|DEL k}",
    "{ARGET r N|ARGETRANGE r N N|ARSCAN r {0 99|N N LIMIT 2}|{ARLEN|ARCOUNT|ARNEXT|ARINFO} r}",
    "VADD v VALUES 2 {N|-1|0.1} N {a|b|c} {|||NOQUANT|BIN|M 8} {|SETATTR N}",
    "{VREM v {a|b|c}|VSETATTR v a N|VEMB v {a|b}|VGETATTR v a|VRANGE v - +|VCARD v|VSIM v ELE a}",
]

STREAM_SETUP = [
    "XADD k 1-1 f v",
    "XADD k 2-1 f v",
    "XADD k 3-1 f v",
    "XADD k 4-1 f v",
    "XGROUP CREATE k g 0",
    "XREADGROUP GROUP g a COUNT 2 STREAMS k >",
]
LOST_WRITE_CASES = [
    *[
        (STREAM_SETUP, write)
        for write in (
            "XACK k g 1-1",
            "XCLAIM k g b 0 1-1",
            "XCLAIM k g a 0 1-1",
            "XAUTOCLAIM k g b 0 0",
            "XGROUP CREATE k h 0",
            "XGROUP SETID k g $",
            "XGROUP DESTROY k g",
            "XSETID k 9-1",
            "XGROUP CREATECONSUMER k g b",
            "XGROUP DELCONSUMER k g a",
            "XTRIM k MAXLEN 3",
            "XREADGROUP GROUP g a STREAMS k >",
            "XREADGROUP GROUP g a NOACK STREAMS k >",
            "XTRIM k MAXLEN ~ 1",
            "XADD k MAXLEN ~ 1 * f v",
            "XNACK k g FAIL IDS 1 1-1",
            "XACKDEL k g IDS 1 1-1",
        )
    ],
    *[
        (["SET k 1 EX 100"], write)
        for write in (
            "EXPIRE k 200",
            "EXPIRE k 200 GT",
            "EXPIRE k 50 LT",
            "PERSIST k",
            "GETEX k PERSIST",
            "INCREX k",
            "DELEX k IFEQ 1",
            "SET k 2 IFEQ 1",
            "BITFIELD k OVERFLOW FAIL INCRBY u8 0 1",
        )
    ],
    *[
        (["HSET k a 1 b 2", "HEXPIRE k 100 FIELDS 1 a"], write)
        for write in (
            "HEXPIRE k 110 GT FIELDS 1 a",
            "HPERSIST k FIELDS 1 a",
            "HGETEX k EX 9 FIELDS 1 b",
            "HSETEX k EX 9 FIELDS 1 b 2",
        )
    ],
    (["ZADD k 0 a 0 b"], "ZREMRANGEBYLEX k [b +"),
    (["RPUSH o b a"], "SORT o ALPHA STORE k"),
]
FINAL_READ = [
    "TYPE k",
    "GET k",
    "HGETALL k",
    "LRANGE k 0 -1",
    "ZRANGE k 0 -1",
    "XRANGE k - +",
    "PTTL k",
    "HPTTL k FIELDS 2 a b",
    "XINFO STREAM k",
    "XINFO GROUPS k",
    "XPENDING k g - + 99",
    "XINFO CONSUMERS k g",
]


@pytest.fixture(scope="module", params=["redis-7.0", "valkey-9.1"])
def server(request, tmp_path_factory):
    """Yield a connection to a primary, its version string, and a connection to its replica."""

    def start(*options):
        options += ("--stream-node-max-entries", "2", "--repl-diskless-sync-delay", "0")
        return redis_server(tmp_path_factory.mktemp("redis"), *options, version=request.param)

    with start() as port, start("--replicaof", "127.0.0.1", str(port)) as other:
        redis, replica = Redis(port), Redis(other)
        info = redis.call("INFO", "server").decode()
        name = re.search(r"valkey_version:\S+", info) or re.search(r"redis_version:\S+", info)
        yield redis, name[0], replica
        redis.close()
        replica.close()


def now_ms():
    return int(time.time() * 1000)  # noqa: TID251 - the clock of the live server


class RecordedSession:
    """An initially empty server, and a model that follows the commands sent to that server."""

    def __init__(self, server):
        self.redis, name, self.replica = server
        self.redis.call("FLUSHALL")
        self.model = RecordedCommands.of(name)
        self.keyspace = self.model.keyspace()
        self.log = []
        self.ids = ["1-1"]

    def send(self, command, *, answered=True):
        """Send a command, and return whether the model accepts the reply.

        If `answered` is false, the model is given the command without its reply.
        """
        arguments = tuple(command.split()) if isinstance(command, str) else command
        called = now_ms()
        data = self.redis.call(*arguments)
        returned = now_ms() + 1
        if data.startswith(b"-ERR"):
            return True
        self.ids += re.findall(r"\d+-\d+", data.decode("latin-1"))[-3:]
        seen = freeze(
            self.model.reply_to(
                "write", arguments, to_resp2_shape(arguments[0].encode(), decode(data))
            )
        )
        self.log.append(f"{' '.join(arguments)} -> {seen}{'' if answered else ' (not seen)'}")
        value = arguments, seen if answered else None, called, returned
        return self.keyspace.execute("write", RecordedCommand(*value), answered)

    def generate(self, template, rng):
        while "{" in template:
            template = re.sub(r"\{([^{}]*)\}", lambda m: rng.choice(m[1].split("|")), template)
        template = re.sub(r"\bID\b", lambda _: rng.choice(self.ids[-12:]), template)
        return re.sub(r"\bN\b", lambda _: str(rng.randint(1, 6)), template)


@pytest.mark.real
@pytest.mark.parametrize(
    "templates",
    [STREAM_TEMPLATES, EXPIRY_TEMPLATES, OTHER_TEMPLATES, NEWER_TYPE_TEMPLATES],
    ids=["streams", "ttl", "others", "types"],
)
def test_correct_replies_are_accepted(server, templates):
    for seed in seeds(12, 300):
        rng, session = random.Random(seed), RecordedSession(server)
        unanswered = rng.choice([0, 0.1, 0.4])
        session.send("XGROUP CREATE k g 0 MKSTREAM" if templates is STREAM_TEMPLATES else "DEL k")
        # Replicas disagree on fields that expire within their lag, and on the unspecified result
        # of a lexical range over different scores, which depends on a skip list's random levels.
        may_diverge = templates is EXPIRY_TEMPLATES
        for _ in range(80):
            command = session.generate(rng.choice(templates), rng)
            if command.startswith("ZREMRANGEBYLEX"):
                may_diverge |= session.redis.call("ZCOUNT", "k", "(0", "+inf") != b":0\r\n"
            writes, _ = session.model.key_access_of(command.encode().split()) or (True, ())
            held = {} if writes else dict(session.keyspace.state.values)
            before = {key: FrozenValue(copy_value(value)) for key, value in held.items()}
            accepted = session.send(command, answered=rng.random() >= unanswered)
            assert accepted, "\n".join([f"seed {seed}", *session.log])
            # Reads must not modify values, as the checker shares them between model states.
            if templates is STREAM_TEMPLATES:
                assert before == {key: FrozenValue(value) for key, value in held.items()}, command
            for key in list(session.keyspace.unknown):
                assert session.send(f"DEL {key.decode()}")
        if not may_diverge:
            assert session.redis.call("WAIT", "1", "9000") == b":1\r\n"
            # Read from the replica, which lacks the state that a failover may lose.
            session.redis = session.replica
        assert all(map(session.send, FINAL_READ)), "\n".join([f"seed {seed}", *session.log])


@pytest.mark.real
def test_the_final_read_contradicts_a_lost_write(server):
    checked = 0
    for setup, write in LOST_WRITE_CASES:
        session = RecordedSession(server)
        assert all(map(session.send, setup))
        before, logged = session.keyspace.copy(b"k"), len(session.log)
        session.redis.call("COPY", "k", "saved")
        assert session.send(write)
        if len(session.log) == logged:  # this version lacks the command
            continue
        assert all(map(session.send, FINAL_READ)), session.log
        assert session.model.differences(before, session.keyspace.copy(b"k")), write
        session.redis.call("DEL", "k")
        session.redis.call("COPY", "saved", "k")
        assert not all(map(session.send, FINAL_READ)), write
        checked += 1
    assert checked > len(LOST_WRITE_CASES) * 0.7


@pytest.mark.real
def test_model_applies_a_restore_payload(server):
    session = RecordedSession(server)
    session.send("RPUSH o a b")
    payload = decode(session.redis.call("DUMP", "o"))
    arguments = "RESTORE", "k", "0", (payload.decode("latin-1"),)
    assert session.keyspace.execute("write", RecordedCommand(arguments, "OK", 0, 1), True)
    assert list(session.keyspace.state.values[b"k"]) == [b"a", b"b"]


def model_accepts(keyspace, command, seen=None, *, known=True):
    return keyspace.execute(
        "write", RecordedCommand(tuple(command.split()), seen, 1000, 1001), known
    )


@pytest.mark.parametrize("ids", [("1-1", "7-0", "9-1"), ("1-1", "1-2", "9-1")])
def test_an_unanswered_xadd_leaves_the_other_entries_known(ids):
    keyspace = RecordedCommands().keyspace()
    assert model_accepts(keyspace, "XADD k * n 0", "1-1")
    assert model_accepts(keyspace, "XADD k * n 1", known=False)
    assert model_accepts(keyspace, "XADD k * n 2", "9-1")
    entries = tuple((each, ("n", str(n))) for n, each in enumerate(ids))
    for wrong in (entries[1:], entries[:2], (entries[0], ("9-2", ("n", "1")), entries[2])):
        assert not model_accepts(keyspace, "XRANGE k - +", wrong)
    assert model_accepts(keyspace, "XRANGE k - +", entries)
    assert model_accepts(keyspace, f"XDEL k {ids[1]}", 1)
    assert not keyspace.unknown


def test_approximate_trimming_removes_only_a_prefix_beyond_the_limit():
    keyspace = RecordedCommands().keyspace()
    for n in range(1, 6):
        assert model_accepts(keyspace, f"XADD k MAXLEN ~ 3 * n {n}", f"{n}-0")
    entries = tuple((f"{n}-0", ("n", str(n))) for n in range(1, 6))
    for wrong in (entries[3:], entries[:4], entries[:1] + entries[2:]):
        assert not model_accepts(keyspace, "XRANGE k - +", wrong)
    assert model_accepts(keyspace, "XRANGE k - +", entries[1:])
    assert not model_accepts(keyspace, "XLEN k", 5)


@pytest.mark.parametrize(
    "read", ["XREAD BLOCK 9 STREAMS k 1-1", "XREADGROUP GROUP g a BLOCK 9 STREAMS k >"]
)
@pytest.mark.parametrize(
    ("server", "write", "reply", "may_be_empty"),
    [
        ("redis 7.0", "XADD k MAXLEN 0 2-1 f v", "2-1", True),
        ("redis 7.0", "XADD k 2-1 f v", "2-1", False),
        ("redis 7.0", "XDEL k 1-1", 1, False),
        ("redis 7.2", "XADD k MAXLEN 0 2-1 f v", "2-1", False),
    ],
)
def test_a_deleted_entry_wakes_a_reader_only_before_7_2(read, server, write, reply, may_be_empty):
    keyspace = RecordedCommands.of(server).keyspace()
    assert model_accepts(keyspace, "XADD k 1-1 f v", "1-1")
    assert model_accepts(keyspace, "XGROUP CREATE k g $", "OK")
    assert model_accepts(keyspace, write, reply)
    assert model_accepts(keyspace, read, (("k", ()),)) is may_be_empty


@pytest.mark.parametrize(
    "command",
    [
        "XADD k NEW * f v",
        "XTRIM k MAXLEN 0 NEW",
        "EXPIRE k 5 NEW",
        "XCLAIM k g a 0 1-1 NEW",
        "XGROUP CREATE k h 0 NEW",
        "XGROUP NEW k g",
        "XREADGROUP GROUP g a NEW 1 STREAMS k >",
        "SET k v NEW",
        "PERSIST k NEW",
        "XACK k g NEW 1-1",
    ],
)
@pytest.mark.parametrize("known", [True, False])
def test_an_unknown_option_makes_the_key_unknown(command, known):
    keyspace = RecordedCommands().keyspace()
    for each in STREAM_SETUP:
        model_accepts(keyspace, each, known=False)
    assert model_accepts(keyspace, command, () if known else None, known=known)
    assert b"k" in keyspace.unknown


@pytest.mark.parametrize(
    ("writes", "read", "kept", "lost"),
    [
        (["ARSET k 1 a", "ARINSERT k b"], "ARSCAN k 0 9", ((0, "b"), (1, "a")), ((1, "a"),)),
        (["ARSET k 1 a", "ARSEEK k 4"], "ARNEXT k", 4, 0),
        (["ARRING k 3 a b c d", "ARRING k 2 e"], "ARGETRANGE k 0 1", ("e", "d"), ("d", "b")),
        (["VADD k VALUES 1 1 a", "VADD k VALUES 1 2 a"], "VEMB k a", ("1.999",), ("1",)),
        (["VADD k VALUES 1 1 a", "VSETATTR k a x"], "VGETATTR k a", "x", None),
        (["VADD k VALUES 1 1 a", "VREM k a"], "TYPE k", "none", "vectorset"),
        (["ZADD o 5 a", "ZUNIONSTORE k 2 o o AGGREGATE COUNT"], "ZSCORE k a", "2", None),
        (["RPUSH o b a", "SORT o BY nosort STORE k"], "LRANGE k 0 -1", ("b", "a"), ()),
        (["SET k 1 IFDNE 0123456789abcdef"], "GET k", "1", None),
        (["SET k 1", "XTRIM o MAXLEN 0 LIMIT 1", "INCREX k ENX"], "MGET k o", ("1", None), ()),
        (
            ["XADD k 1-1 f v", "XCFGSET k IDMP-MAXSIZE 7"],
            "XINFO STREAM k",
            ("length", 1, "idmp-maxsize", 7),
            ("length", 1, "idmp-maxsize", 100),
        ),
    ],
    ids=str,
)
def test_model_applies_redis_8_writes_without_their_replies(writes, read, kept, lost):
    keyspace = RecordedCommands.of("Redis 8.8.0").keyspace()
    for write in writes:
        assert model_accepts(keyspace, write, known=False)
    assert not model_accepts(keyspace, read, lost)
    assert model_accepts(keyspace, read, kept)


@pytest.mark.parametrize("command", ["ARGREP k 0 9 EXACT a", "VSIM k ELE a", "DIGEST k"])
def test_a_read_that_the_engine_cannot_execute_leaves_its_key_known(command):
    keyspace = RecordedCommands.of("Redis 8.8.0").keyspace()
    assert model_accepts(keyspace, command, ("anything",))
    assert not keyspace.unknown


def test_an_idempotent_xadd_to_a_missing_stream_may_return_nil():
    keyspace = RecordedCommands.of("Redis 8.8.0").keyspace()
    assert model_accepts(keyspace, "XADD k NOMKSTREAM IDMP 1 a * f v", None)


@pytest.mark.parametrize("delete", ["HDEL k b", "HEXPIRE k 0 FIELDS 1 b"])
@pytest.mark.parametrize("exists", [0, 1])
def test_an_expired_field_may_outlive_the_last_live_one(delete, exists):
    keyspace = RecordedCommands.of("Valkey 9.1.0").keyspace()
    for command in ("HSET k a 1 b 2", "HPEXPIRE k 5 FIELDS 1 a"):
        assert model_accepts(keyspace, command, known=False)
    assert keyspace.execute(
        "write", RecordedCommand(tuple(delete.split()), None, 2000, 2001), False
    )
    assert keyspace.execute("read", RecordedCommand(("EXISTS", "k"), exists, 2002, 2003), True)


@pytest.mark.parametrize(
    ("ttl_ms", "deleted", "may_exist"), [(3, 0, True), (3, 1, False), (9000, 1, False)]
)
def test_a_field_that_expires_during_its_deletion_may_keep_its_hash(ttl_ms, deleted, may_exist):
    keyspace = RecordedCommands.of("Valkey 9.1.0").keyspace([])

    def accepts(command, reply, time_ms):
        recorded = RecordedCommand(tuple(command.split()), reply, time_ms, time_ms + 2)
        return keyspace.execute("write", recorded, True)

    assert accepts("HSET k a 1 b 2", 2, 1000)
    assert accepts(f"HPEXPIRE k {ttl_ms} FIELDS 1 a", (1,), 1010)
    assert accepts("HDEL k a", deleted, 1013)
    assert accepts("HDEL k b", 1, 1020)
    assert accepts("EXISTS k", 1, 1030) is may_exist
