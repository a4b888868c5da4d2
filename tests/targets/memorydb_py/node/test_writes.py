"""A primary's replies to reads and writes, and when they are sent."""

import asyncio
import random
from collections.abc import Collection
from typing import Any

import hiredis
import pytest

from harness.redis.resp import Error
from harness.simulation.link import Delays
from targets.engine.commands import COMMANDS
from targets.engine.state import State
from targets.engine.table import find
from targets.memorydb_py.node.tracker import Tracker
from tests.support.command_shapes import SHAPES, RandomCommands
from tests.support.engine import execute
from tests.support.exploration import seeds
from tests.targets.memorydb_py.shards import CLOSED, LONG, SHORT, TIMED_OUT, NodeConnection, Shards

NO_WAIT_TIMEOUT_S = 0.05  # A reply that does not wait for a commit arrives within this time.
CONSTANT_DELAYS = Delays(low_ns=1_000_000, high_ns=1_000_001, slow_per_1024=0)


def error_message(reply: Any) -> str:
    assert isinstance(reply, hiredis.ReplyError), reply
    return str(reply)


async def connect_with_acks_withheld(shards: Shards) -> tuple[NodeConnection, NodeConnection]:
    """Return two connections, a writer and a reader, to a primary that cannot commit.

    The key `{t}clean` is committed first. From then on, the log's acknowledgements are withheld.
    """
    primary = await shards.primary()
    writer, reader = await shards.connect(primary), await shards.connect(primary)
    assert await writer.ask("SET {t}clean 1") == b"OK"
    shards.hold(primary)
    return writer, reader


@pytest.mark.system
def test_write_reply_waits_for_the_log_acknowledgement() -> None:
    """No byte of a write's reply is sent before the log has acknowledged its entry."""

    async def scenario(shards: Shards) -> None:
        writer, _ = await connect_with_acks_withheld(shards)
        assert await writer.ask("SET a 1", within=1.0) is TIMED_OUT
        shards.release()
        assert await writer.reply() == b"OK"
        for az in ("az1", "az2", "az3"):
            shards.slow(az, await shards.primary(), 0.02)
        began = shards.now_ms()
        assert await writer.ask("SET a 2") == b"OK"
        assert 20 <= shards.now_ms() - began < 40

    Shards(1, delays=CONSTANT_DELAYS).run(scenario)


@pytest.mark.system
def test_log_contains_the_effects_that_redis_would_replicate() -> None:
    """The log contains the engine's replicated writes unchanged, and all nodes converge.

    The engine's own tests compare these writes with the replication stream of Redis.
    """

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        now_ms = shards.world.loop.now_ns // 1_000_000
        shapes = RandomCommands(random.Random(7), lambda: now_ms)
        state, rng, expected = State(sharded=True), random.Random(1), []
        excluded = {
            "KEYS",
            "DBSIZE",
            "SCAN",
            "FLUSHALL",
            "FLUSHDB",
            "XREADGROUP",
            "XCLAIM",
            "XAUTOCLAIM",
        }
        count = 0
        while count < 3000:
            command = [_with_hash_tag(w) for w in shapes.draw()]
            spec = find(COMMANDS, tuple(w.encode() for w in command))
            timed = "EX" in command[0].upper() or {"EX", "PX"} & set(command)
            if spec is None or timed or spec.name in excluded or spec.nested:
                continue
            if "blocking" in spec.flags:
                continue
            count += 1
            outcome = execute(state, tuple(w.encode() for w in command), now_ms, rng)
            await client.ask(tuple(command))
            effects = [list(e) for e in outcome.effects if e[0] not in (b"MULTI", b"EXEC")]
            expected += [effects] if effects else []
        assert len(expected) > 500
        assert await shards.effects() == expected
        await shards.settled()
        digests = [await (await shards.connect(n)).ask("DEBUG DIGEST") for n in shards.names]
        assert len(set(digests)) == 1
        stored = shards.nodes[shards.names[0]].engine.keys
        assert set(stored) == set(state.values)

    Shards(2, delays=CONSTANT_DELAYS).run(scenario)


def _with_hash_tag(argument: str) -> str:
    """Add a hash tag to an argument if it is a key, so that all keys are in one slot."""
    is_key = len(argument) == 2 and argument[0] in "silchzxtgp" and argument[1] in "12"
    return f"{{t}}{argument}" if is_key else argument


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(3))
def test_transactions_and_scripts_are_atomic_across_failover(seed: int) -> None:
    """A transaction or script is one log entry, so a failover preserves all its writes or none."""
    script = "redis.call('SET', KEYS[1], ARGV[1]) redis.call('SET', KEYS[2], ARGV[1])"

    async def scenario(shards: Shards) -> None:
        for round in range(3):
            primary = await shards.primary()
            client = await shards.connect(primary)
            for i in range(20):
                value = f"{round}.{i}"
                client.send(
                    "MULTI",
                    f"SET {{t}}a {value}",
                    f"SET {{t}}b {value}",
                    "EXEC",
                    ("EVAL", script, 2, "{t}c", "{t}d", value),
                )
            await asyncio.sleep(random.Random(f"{seed}.{round}").random() * 0.004)
            shards.kill(primary)
            client = await shards.to_primary()
            a, b, c, d = await client.ask("MGET {t}a {t}b {t}c {t}d")
            assert (a, c) == (b, d)
            shards.start_node(primary)
            await shards.settled()
        for entry in await shards.effects():
            assert len(entry) == 2
            assert entry[0][2] == entry[1][2]

    Shards(seed, options=SHORT).run(scenario)


@pytest.mark.system
def test_replies_keep_their_order_and_are_sent_as_early_as_possible() -> None:
    """A reply waits for earlier replies on its connection, but never for a later write."""

    async def scenario(shards: Shards) -> None:
        writer, _ = await connect_with_acks_withheld(shards)
        writer.send("PING", "SET {t}a 1", "GET {t}clean", "PING")
        assert await writer.reply(NO_WAIT_TIMEOUT_S) == b"PONG"
        assert await writer.reply(0.5) is TIMED_OUT
        shards.release()
        assert [await writer.reply() for _ in range(3)] == [b"OK", b"1", b"PONG"]

    Shards(3).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize(
    ("write", "then", "reply"),
    [
        ("SET {t}a x", "SETNX {t}a y", 0),
        ("SADD {t}a x", "SADD {t}a x", 0),
        ("SET {t}a x", "LPUSH {t}a y", "WRONGTYPE"),
        ("SET {t}a x", "INCR {t}a", "ERR value is not an integer"),
        ("RPUSH {t}a x", "LINDEX {t}a 5", None),
        ("DEL {t}clean", "DEL {t}clean", 0),
        ("SET {t}a x", "SET {t}a y XX GET", b"x"),
        ("HSET {t}a f 1", "HSETNX {t}a f 2", 0),
        ("ZADD {t}a 1 m", "ZADD {t}a NX 2 m", 0),
        ("DEL {t}clean", "EXPIRE {t}clean 100", 0),
        ("DEL {t}clean", "RENAME {t}clean {t}b", "ERR no such key"),
    ],
)
def test_no_op_and_error_replies_wait_for_uncommitted_keys(
    write: str, then: str, reply: object
) -> None:
    """An error, or the reply to a write that changes nothing, can reveal an uncommitted write."""

    async def scenario(shards: Shards) -> None:
        writer, reader = await connect_with_acks_withheld(shards)
        writer.send(write)
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        assert await reader.ask(then, within=0.5) is TIMED_OUT
        shards.release()
        received = await reader.reply()
        assert str(received).startswith(reply) if isinstance(reply, str) else received == reply

    Shards(4).run(scenario)


# The first key that exists decides the reply; later keys are not read.
STOP_AT_FIRST_EXISTING_KEY = {
    "MSETNX",
    "LMPOP",
    "BLMPOP",
    "ZMPOP",
    "BZMPOP",
    "BLPOP",
    "BRPOP",
    "BZPOPMIN",
    "BZPOPMAX",
}
# Commands that create a key, by the first letter of the key's name. `#` stands for the key.
KEY_SETUP_TEMPLATES = {
    "s": ["SET # 12"],
    "i": ["SET # 12"],
    "l": ["RPUSH # 1 2 3"],
    "c": ["SADD # 1 2"],
    "h": ["HSET # a 1"],
    "z": ["ZADD # 1 1 2 2"],
    "x": ["ZADD # 0 a 0 b"],
    "g": ["GEOADD # 13.3 38.1 a 15.0 37.5 b"],
    "p": ["PFADD # a b"],
    "t": [
        "XADD # 1-1 a 1",
        "XADD # 2-0 a 2",
        "XGROUP CREATE # g 0",
        "XREADGROUP GROUP g alice COUNT 1 STREAMS # >",
    ],
}


def _key_setup_commands(kinds: Collection[str] = KEY_SETUP_TEMPLATES) -> list[str]:
    """Return the commands that create two keys of each kind."""
    return [
        command.replace("#", f"{{t}}{kind}{i}")
        for kind, commands in KEY_SETUP_TEMPLATES.items()
        if kind in kinds
        for i in (1, 2)
        for command in commands
    ]


def _state_with_all_keys() -> State:
    state = State(sharded=True)
    for command in _key_setup_commands():
        outcome = execute(state, tuple(command.encode().split()), 10**12, random.Random(0))
        assert not isinstance(outcome.reply, Error)
    return state


# Fixed arguments for commands whose arguments are not generated. `#` stands for a space.
FIXED_ARGUMENTS = {
    "DUMP": "{t}s1",
    "MEMORY|USAGE": "USAGE {t}s1",
    "OBJECT|ENCODING": "ENCODING {t}s1",
    "OBJECT|IDLETIME": "IDLETIME {t}s1",
    "SORT": "{t}l1",
    "SORT_RO": "{t}l1",
    "XSETID": "{t}t1 5-0",
    "XCLAIM": "{t}t1 g bob 0 1-1",
    "OBJECT|FREQ": "FREQ {t}s1",
    "SRANDMEMBER": "{t}c1",
    "HRANDFIELD": "{t}h1",
    "ZRANDMEMBER": "{t}z1",
    "SPOP": "{t}c1",
    "EVAL": "return#redis.call('GET',KEYS[1]) 1 {t}s1",
    "EVAL_RO": "return#redis.call('GET',KEYS[1]) 1 {t}s1",
}


def _successful_command(name: str, seed: int) -> list[str] | None:
    """Return a call of the command `name` that succeeds on the test keys, or None if none is
    found."""
    if name in FIXED_ARGUMENTS:
        return [name.split("|")[0], *(w.replace("#", " ") for w in FIXED_ARGUMENTS[name].split())]
    if name not in SHAPES or name == "SPUBLISH":  # SPUBLISH always waits for its own log entry.
        return None
    shapes = RandomCommands(random.Random(f"{name}/{seed}"), lambda: 10**12)
    state = _state_with_all_keys()
    for _ in range(3000):
        generated = shapes.generate_command(name)
        command = [_with_hash_tag(w) for w in generated]
        keys = COMMANDS[name.encode()].keys_of(tuple(w.encode() for w in command))
        if not keys or len(set(keys)) < len(keys):
            continue
        attempt = execute(state, tuple(w.encode() for w in command), 10**12, random.Random(0))
        if not isinstance(attempt.reply, Error):
            return command
        state = _state_with_all_keys()
    return None


@pytest.mark.system
def test_a_command_waits_for_each_of_its_keys_and_for_no_other_key() -> None:
    """Every command in the command table waits while one of its keys has an uncommitted write.

    A read-only command gets an immediate reply if only an unrelated key is uncommitted.
    """
    seen: dict[str, None] = {}

    async def check(shards: Shards, primary: str, command: list[str], key: bytes | None) -> None:
        spec = find(COMMANDS, tuple(w.encode() for w in command))
        writer = await shards.connect(primary)
        await writer.ask("FLUSHALL")
        await writer.asks(
            *_key_setup_commands({word[3] for word in command if word.startswith("{t}")})
        )
        await writer.ask("SET {t}other 1")
        shards.hold(primary)
        dirty = b"{t}other" if key is None else key
        writer.send(("PEXPIREAT", dirty, 10**15))
        await asyncio.sleep(0.01)
        client = await shards.connect(primary)
        received = await client.ask(tuple(command), within=NO_WAIT_TIMEOUT_S)
        if key is not None:
            assert received is TIMED_OUT, (command, key, received)
        elif not spec.write and command[0] != "PFCOUNT":  # PFCOUNT writes its cached count
            assert received is not TIMED_OUT, command
        shards.release()
        assert await writer.reply() == 1
        if received is TIMED_OUT:
            assert await client.reply() is not TIMED_OUT
        writer.close()
        client.close()

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        for name in sorted(n.decode() for n in COMMANDS):
            command = _successful_command(name, 1)
            if command is None:
                continue
            seen[name] = None
            keys = COMMANDS[name.encode()].keys_of(tuple(w.encode() for w in command))
            for key in keys[:1] if name in STOP_AT_FIRST_EXISTING_KEY else keys:
                await check(shards, primary, command, key)
            await check(shards, primary, command, None)

    Shards(5, nodes=1, delays=CONSTANT_DELAYS).run(scenario)
    with_keys = {n.decode() for n, k in COMMANDS.items() if k.keys[0] or k.movable}
    assert with_keys - set(seen) == {"EVALSHA", "EVALSHA_RO", "RESTORE", "SPUBLISH"}


@pytest.mark.system
@pytest.mark.parametrize(
    "read",
    [
        "DBSIZE",
        "KEYS *",
        "RANDOMKEY",
        "DEBUG DIGEST",
        "CLUSTER GETKEYSINSLOT 15891 10",
        "CLUSTER COUNTKEYSINSLOT 15891",
    ],
)
def test_reads_without_a_key_wait_for_all_uncommitted_writes(read: str) -> None:
    """DBSIZE, KEYS and the like wait while any key is uncommitted; INFO never waits."""

    async def scenario(shards: Shards) -> None:
        writer, reader = await connect_with_acks_withheld(shards)
        assert await reader.ask(read, within=NO_WAIT_TIMEOUT_S) is not TIMED_OUT
        writer.send("SET unrelated 1")
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        assert await reader.ask(read, within=0.5) is TIMED_OUT
        in_transaction = await shards.connect(await shards.primary())
        assert await in_transaction.asks("MULTI", read) == [b"OK", b"QUEUED"]
        assert await in_transaction.ask("EXEC", within=0.3) is TIMED_OUT
        assert (
            await (await shards.connect(await shards.primary())).ask("INFO", NO_WAIT_TIMEOUT_S)
            is not TIMED_OUT
        )
        shards.release()
        assert await reader.reply() is not TIMED_OUT

    Shards(6).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize(
    ("write", "reply"),
    [
        ("DEL {t}clean", None),
        ("RENAME {t}clean {t}b", None),
        ("FLUSHALL", None),
        ("PEXPIREAT {t}clean 1", None),
        ("GETDEL {t}clean", None),
        ("COPY {t}clean {t}b", b"1"),
    ],
)
def test_read_of_deleted_key_waits_for_commit(write: str, reply: bytes | None) -> None:
    async def scenario(shards: Shards) -> None:
        writer, reader = await connect_with_acks_withheld(shards)
        writer.send(write)
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        received = await reader.ask("GET {t}clean", within=0.5)
        assert received == b"1" if write.startswith("COPY") else received is TIMED_OUT
        shards.release()
        assert received == reply or await reader.reply() == reply

    Shards(7).run(scenario)


@pytest.mark.system
def test_read_of_expired_key_waits_until_the_deletion_is_committed() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client, reader = await shards.connect(primary), await shards.connect(primary)
        assert await client.ask("SET {t}x 1 PX 200") == b"OK"
        shards.hold(primary)
        await asyncio.sleep(0.25)
        assert await reader.ask("GET {t}x", within=0.5) is TIMED_OUT
        shards.release()
        assert await reader.reply() is None
        assert [[b"DEL", b"{t}x"]] in await shards.effects()

    Shards(8).run(scenario)


def test_key_stays_dirty_until_its_last_write_is_committed() -> None:
    tracker = Tracker()
    tracker.record_write(1, [b"a", b"b"])
    tracker.record_write(2, [b"a"])
    tracker.record_write(3, [b"c"])
    assert (
        tracker.wait_position([b"a"]),
        tracker.wait_position([b"b"]),
        tracker.last_uncommitted_position,
    ) == (2, 1, 3)
    tracker.commit(1)
    assert (
        tracker.wait_position([b"a"]),
        tracker.wait_position([b"b"]),
        tracker.last_uncommitted_position,
    ) == (2, 0, 3)
    tracker.commit(2)
    assert (tracker.wait_position([b"a", b"b"]), tracker.wait_position([b"a", b"c"])) == (0, 3)
    tracker.commit(3)
    assert (tracker.dirty, tracker.waiting, tracker.last_uncommitted_position) == ({}, 0, 0)


@pytest.mark.system
def test_exec_waits_for_every_key_that_it_read_or_wrote() -> None:
    """EXEC waits even if it only read, and even to reply nil when WATCH aborts it."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        watching = await shards.connect(primary, "WATCH {t}a")
        writer, reader = await connect_with_acks_withheld(shards)
        writer.send("SET {t}a 1")
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        assert await reader.asks("MULTI", "GET {t}clean", "GET {t}a") == [
            b"OK",
            b"QUEUED",
            b"QUEUED",
        ]
        assert await reader.ask("EXEC", within=0.3) is TIMED_OUT
        assert await watching.asks("MULTI", "GET {t}clean") == [b"OK", b"QUEUED"]
        assert await watching.ask("EXEC", within=0.3) is TIMED_OUT
        unaffected = await shards.connect(primary)
        assert await unaffected.asks("MULTI", "GET {t}clean", "EXEC") == [b"OK", b"QUEUED", [b"1"]]
        shards.release()
        assert await reader.reply() == [b"1", b"1"]
        assert await watching.reply() is None

    Shards(9).run(scenario)


@pytest.mark.system
def test_scripts_wait_for_the_keys_that_they_accessed() -> None:
    """A script's reply waits for the keys that it accessed, whether or not it declared them.

    If a script writes and then fails, its writes are still logged, and the error reply waits for
    them.
    """
    fails = "redis.call('SET', KEYS[1], 'half') return redis.call('INCR', KEYS[1])"

    async def scenario(shards: Shards) -> None:
        writer, reader = await connect_with_acks_withheld(shards)
        writer.send("SET {t}a 1")
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        undeclared = ("EVAL", "return redis.call('GET', ARGV[1])", 0, "{t}a")
        assert await reader.ask(undeclared, within=0.3) is TIMED_OUT
        other = await shards.connect(await shards.primary())
        assert await other.ask(("EVAL", "return 1", 1, "{t}a"), within=NO_WAIT_TIMEOUT_S) == 1
        assert await other.ask(("EVAL", fails, 1, "{t}f"), within=0.3) is TIMED_OUT
        shards.release()
        assert await reader.reply() == b"1"
        assert "not an integer" in error_message(await other.reply())
        assert await other.ask("GET {t}f") == b"half"
        assert [[b"SET", b"{t}f", b"half"]] in await shards.effects()

    Shards(10).run(scenario)


@pytest.mark.system
def test_unblocked_client_waits_for_push_and_pop_to_commit() -> None:
    """A blocked client's reply waits for the push that woke it and for its own pop to commit.

    The push precedes the pop in the log.
    """

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        popper = await shards.connect(primary)
        popper.send("BLPOP {t}q 0")
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        writer, _ = await connect_with_acks_withheld(shards)
        writer.send("RPUSH {t}q x")
        assert await popper.reply(0.5) is TIMED_OUT
        shards.release()
        assert await popper.reply() == [b"{t}q", b"x"]
        assert await writer.reply() == 1
        written = [e for e in await shards.effects() if e[0][1] == b"{t}q"]
        assert written == [[[b"RPUSH", b"{t}q", b"x"]], [[b"LPOP", b"{t}q"]]]

    Shards(11).run(scenario)


@pytest.mark.system
def test_reads_of_committed_keys_are_not_delayed_by_pending_writes() -> None:
    """The latency of reads must stay low while a hundred writes wait for the log."""

    async def scenario(shards: Shards) -> None:
        writer, reader = await connect_with_acks_withheld(shards)
        for i in range(100):
            writer.send(f"SET {{t}}w{i} 1")
        worst = 0.0
        for i in range(1000):
            began = shards.now_ms()
            command, reply = (("GET {t}clean", b"1"), ("STRLEN {t}clean", 1))[i % 2]
            assert await reader.ask(command) == reply
            worst = max(worst, shards.now_ms() - began)
        assert worst < 10
        shards.release()

    Shards(12, delays=CONSTANT_DELAYS).run(scenario)


@pytest.mark.system
def test_writes_beyond_max_waiting_get_tryagain() -> None:
    """Once `max-waiting` replies await a commit, a write gets TRYAGAIN and is not executed."""

    async def scenario(shards: Shards) -> None:
        writer, reader = await connect_with_acks_withheld(shards)
        for i in range(50):
            writer.send(f"SET {{t}}w{i} 1")
        await asyncio.sleep(NO_WAIT_TIMEOUT_S)
        other = await shards.connect(await shards.primary())
        refused = error_message(await other.ask("SET {t}late 1", within=NO_WAIT_TIMEOUT_S))
        assert refused == "TRYAGAIN Too much is waiting for the transaction log"
        assert await reader.reply(0.3) is TIMED_OUT
        assert await writer.reply(0.1) is TIMED_OUT
        shards.release()
        assert [await writer.reply() for _ in range(50)] == [b"OK"] * 50
        assert await other.ask("GET {t}late") is None
        assert await other.ask("SET {t}late 2") == b"OK"

    Shards(13, options=LONG | {"max-waiting": "50"}).run(scenario)


@pytest.mark.system
def test_oversized_write_is_refused_before_it_takes_effect() -> None:
    """A command whose log record would exceed `max-record-bytes` is refused before it has any
    effect."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        big = "x" * 2000
        assert "max-record-bytes" in error_message(await client.ask(("SET", "{t}a", big)))
        await client.asks("MULTI", ("SET", "{t}a", big[:600]), ("SET", "{t}b", big[:600]))
        assert "max-record-bytes" in error_message(await client.ask("EXEC"))
        assert await client.ask("EXISTS {t}a {t}b") == 0
        assert await client.ask(("SET", "{t}a", big[:600])) == b"OK"
        grows = "for i = 1, 9 do redis.call('SET', KEYS[1] .. i, ARGV[1]) end"
        reply = await client.ask(("EVAL", grows, 1, "{t}s", big[:200]))
        assert "max-record-bytes" in error_message(reply)
        assert await client.ask("EXISTS {t}s1 {t}s9") == 1
        assert max(sum(len(w) for e in entry for w in e) for entry in await shards.effects()) < 1000

    Shards(14, options=LONG | {"max-record-bytes": "1000"}).run(scenario)


@pytest.mark.system
def test_batches_of_pipelined_writes_are_bounded_in_size() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        value = b"x" * 1_000_000
        client.send(*(("SET", f"{{t}}{i}", value) for i in range(30)))
        assert [await client.reply() for _ in range(30)] == [b"OK"] * 30
        log = await shards.log()
        assert max(len(batch.payload) for batch in log) < 5_000_000
        await shards.settled()

    Shards(16).run(scenario)


@pytest.mark.system
def test_wait_counts_replicas_that_applied_the_last_write() -> None:
    """WAIT never replies before the client's last write is committed; its timeout starts then."""

    async def scenario(shards: Shards) -> None:
        primary, replicas = await shards.primary(), await shards.replicas()
        client = await shards.connect(primary)
        began = shards.now_ms()
        assert await client.asks("SET {t}a 1", "WAIT 2 1000") == [b"OK", 2]
        assert shards.now_ms() - began < 20, "WAIT must not be delayed until the next heartbeat"
        shards.hold(*replicas)
        began = shards.now_ms()
        assert await client.asks("SET {t}a 2", "WAIT 1 200") == [b"OK", 0]
        assert 200 <= shards.now_ms() - began < 250
        shards.hold(primary)
        client.send("SET {t}a 3", "WAIT 0 50")
        assert await client.reply(0.5) is TIMED_OUT
        shards.release()
        assert [await client.reply(), (await client.reply()) >= 0] == [b"OK", True]
        assert CLOSED not in await client.asks("WAIT 2 0")

    Shards(15, delays=CONSTANT_DELAYS).run(scenario)
