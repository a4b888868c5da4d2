"""The RDB format: Redis loads what the engine writes, and the engine loads what Redis writes."""

import random
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from harness.redis.checksum import crc64
from harness.redis.resp import encode
from targets.engine.serialization import rdb_file
from targets.engine.serialization.digest import digest
from targets.engine.state import State
from tests.support.command_shapes import RandomCommands
from tests.support.engine import execute
from tests.support.exploration import amount, seeds
from tests.support.live_redis import Redis, redis_server

LARGE_MEMBER_COUNT = 3000  # a member count above the limit of every compact encoding
READS = {
    b"string": "GET {}",
    b"list": "LRANGE {} 0 -1",
    b"set": "SORT {} ALPHA",
    b"hash": "HGETALL {}",
    b"zset": "ZRANGE {} 0 -1 WITHSCORES",
    b"stream": "XINFO STREAM {} FULL COUNT 0",
}
SendCommand = Callable[..., bytes]


@contextmanager
def redis_on_folder(folder: Path) -> Iterator[Redis]:
    """Run a server that has loaded `dump.rdb` from a folder; yield a connection to it."""
    options = ("--sanitize-dump-payload", "yes")
    with redis_server(folder, *options) as port, closing(Redis(port)) as redis:
        yield redis


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def engine_client(state: State) -> SendCommand:
    """Return a function that executes a command on `state` and returns the raw RESP reply."""

    def ask(*arguments: str | bytes) -> bytes:
        command = tuple(w if isinstance(w, bytes) else w.encode() for w in arguments)
        return encode(execute(state, command, now_ms(), random.Random(0)).reply)

    return ask


def populate_keys(send: SendCommand, seed: int) -> None:
    """Create keys of every type, small and large, with and without a TTL."""
    shapes = RandomCommands(random.Random(seed), now_ms)
    for _ in range(1500):
        command = shapes.draw()
        if not command[0].upper().startswith(("FLUSH", "DUMP")):
            send(*command)
    numbers = [str(i) for i in range(LARGE_MEMBER_COUNT)]
    send("SET", "big:string", b"\x00\xff\r\n" * 10_000)
    send("SET", "negative", "-12345678901")
    send("RPUSH", "big:list", *numbers, "x" * 20_000, "", "-1", "70000", "9223372036854775807")
    send("SADD", "big:ints", *numbers)
    send("SADD", "small:ints", "-5", "70000", "5000000000")
    send("SADD", "big:set", *[f"m{i}" for i in numbers])
    send("HSET", "big:hash", *[w for i in numbers for w in (f"f{i}", "v" * (int(i) % 100))])
    send("ZADD", "big:zset", *[w for i in numbers for w in (str(int(i) / 7), f"m{i}")])
    send("ZADD", "odd:zset", "inf", "a", "-inf", "b", "1e-300", "c", "0.1", "d")
    for i in range(350):
        other = ["other", "y" * (i % 70)] if i % 5 == 0 else []
        send("XADD", "big:stream", f"{i // 3 + 1}-{i % 3 * 500}", "field", str(i), *other)
    send("XDEL", "big:stream", "1-0", "50-500", "40-0")
    for entry_id in (
        "1-9223372036854775809",
        "2-0",
        "2-18446744073709551615",
        "18446744073709551615-1",
    ):
        # The differences between these IDs overflow int64.
        send("XADD", "wide:stream", entry_id, "f", "v")
    send("XGROUP", "CREATE", "big:stream", "g", "0")
    send("XREADGROUP", "GROUP", "g", "alice", "COUNT", "50", "STREAMS", "big:stream", ">")
    send("XREADGROUP", "GROUP", "g", "bob", "COUNT", "20", "STREAMS", "big:stream", ">")
    send("XACK", "big:stream", "g", "2-0", "3-0")
    send("XDEL", "big:stream", "5-0")
    send("XGROUP", "CREATECONSUMER", "big:stream", "g", "carol")
    send("XGROUP", "CREATE", "big:stream", "h", "$", "ENTRIESREAD", "7")
    send("EXPIRE", "big:list", "1000")
    send("PEXPIREAT", "big:stream", "4000000000000")


def read_dataset(send: SendCommand) -> dict[bytes, tuple[bytes, ...]]:
    """Return the (type, value, expiry time) of every key, independent of the server's ordering."""
    found = {}
    keys = send("KEYS", "*").split(b"\r\n")[2::2]
    for key in sorted(keys):
        kind = send("TYPE", key)[1:-2]
        if kind == b"none":  # the key expired after KEYS returned it
            continue
        read = [w.encode() if w != "{}" else key for w in READS[kind].split()]
        value = send(*read)
        if kind == b"hash":
            value = b" ".join(sorted(value.split(b"\r\n")))
        if kind == b"stream":  # the number of radix tree nodes may differ
            value = b"".join(value.split(b"radix-tree-nodes")[1].split(b"last-generated")[1:])
        found[key] = (kind, value, send("PEXPIRETIME", key))
    return found


@pytest.mark.real
@pytest.mark.parametrize("seed", seeds(1))
def test_redis_loads_rdb_files_of_the_engine(tmp_path: Path, seed: int) -> None:
    state = State()
    populate_keys(engine_client(state), seed)
    data = rdb_file.write(state, {b"position": b"7 8", b"redis-ver": b"7.0.15"})
    (tmp_path / "dump.rdb").write_bytes(data)
    with redis_on_folder(tmp_path) as redis:
        assert read_dataset(redis.call) == read_dataset(engine_client(state))
    reloaded, auxiliary = rdb_file.read(data)
    assert auxiliary[b"position"] == b"7 8"
    assert digest(reloaded) == digest(state)


@pytest.mark.real
@pytest.mark.parametrize("seed", seeds(1))
def test_engine_loads_rdb_files_of_redis(tmp_path: Path, seed: int) -> None:
    with redis_on_folder(tmp_path) as redis:
        populate_keys(redis.call, seed)
        assert redis.call("SAVE") == b"+OK\r\n"
        state, auxiliary = rdb_file.read((tmp_path / "dump.rdb").read_bytes())
        assert auxiliary[b"redis-ver"].startswith(b"7.0")
        assert read_dataset(engine_client(state)) == read_dataset(redis.call)


@pytest.mark.real
def test_values_are_copied_both_ways_by_dump_and_restore(tmp_path: Path) -> None:
    state = State()
    engine = engine_client(state)
    with redis_on_folder(tmp_path) as redis:
        for source, sink in ((engine, redis.call), (redis.call, engine)):
            populate_keys(source, 7)
            expected = read_dataset(source)
            sink("FLUSHALL")
            for key, (_, _, end) in expected.items():
                reply = source("DUMP", key)
                payload = reply.split(b"\r\n", 1)[1][:-2]
                ttl = end[1:-2] if end[1:2] != b"-" else b"0"
                assert sink("RESTORE", key, ttl, payload, "ABSTTL") == b"+OK\r\n", key
                assert sink("RESTORE", key, ttl, payload) == (
                    b"-BUSYKEY Target key name already exists.\r\n"
                )
            assert read_dataset(sink) == expected
            source("FLUSHALL")


@pytest.mark.real
def test_bad_payloads_are_refused_as_redis_does(tmp_path: Path) -> None:
    engine = engine_client(State())
    with redis_on_folder(tmp_path) as redis:
        for arguments in (
            ("k", "0", ""),
            ("k", "0", "x" * 40),
            ("k", "-1", "x"),
            ("k", "x", "x"),
            ("k", "0"),
            ("k", "0", "x", "FOO"),
            ("k", "0", "x", "FREQ", "256"),
            ("k", "0", "x", "IDLETIME", "-1"),
        ):
            assert engine("RESTORE", *arguments) == redis.call("RESTORE", *arguments), arguments


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1))
def test_a_damaged_payload_is_refused_or_gives_a_usable_value(seed: int) -> None:
    state, rng = State(), random.Random(seed)
    source, sink = engine_client(state), engine_client(State())
    populate_keys(source, seed)
    assert digest(rdb_file.read(rdb_file.write(state, {}))[0]) == digest(state)
    for key in ("big:stream", "big:list", "small:ints", "odd:zset", "big:hash"):
        payload = source("DUMP", key).split(b"\r\n", 1)[1][:-2]
        other = payload[:-1] + bytes([payload[-1] ^ 1])
        assert sink("RESTORE", "k", "0", other).startswith(b"-ERR DUMP payload")
        for _ in range(amount(20 if key.startswith("big") else 60)):
            at = rng.randrange(len(payload) - 10)
            data = payload[:at] + bytes([rng.randrange(256)]) + payload[at + 1 : -8]
            # Recompute the checksum, so that the damage reaches the parser.
            data += crc64(data).to_bytes(8, "little")
            reply = sink("RESTORE", "k", "0", data, "REPLACE")
            assert reply in (b"+OK\r\n", b"-ERR Bad data format\r\n"), reply
            if reply == b"+OK\r\n":
                read_dataset(sink)
        sink("DEL", "k")
