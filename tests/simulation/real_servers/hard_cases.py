"""Scenarios that use the threads, fork children, signals and blocking calls of a real server.

Each scenario asserts its outcome, and that the situation which it is about has occurred.
"""

import asyncio
import re
import signal

import pytest
from redis.exceptions import ResponseError

from harness.native._core import NANOS
from harness.simulation.lockstep.connection import MAX_IN_FLIGHT_BYTES
from tests.simulation.real_servers.bench import PORT, Bench, Client

MILLISECOND = NANOS // 1000
KEYS = 2000  # of 1 kB each, so that a copy is many times as large as a socket's buffer


async def _start_copying(bench: Bench, **settings: object) -> tuple[Client, Client]:
    primary = await bench.start("n1", rdbcompression="no", **settings)
    replica = await bench.start("n2", **settings)
    await primary.call("DEBUG", "POPULATE", KEYS, "key", 1000)
    await replica.call("REPLICAOF", bench.ip("n1"), PORT)
    return primary, replica


async def _until_copied(bench: Bench, primary: Client, replica: Client) -> None:
    # A replica that loads its data refuses most commands, but not INFO.
    await replica.until("master_link_status", "up")
    assert await replica.call("DBSIZE") == KEYS
    assert await replica.call("DEBUG", "DIGEST") == await primary.call("DEBUG", "DIGEST")


async def sync_through_files(bench: Bench) -> None:
    await _until_copied(bench, *await _start_copying(bench, repl_diskless_sync="no"))
    assert "for SYNC with target: disk" in await bench.log("n1")


async def sync_from_a_child(bench: Bench) -> None:
    await _until_copied(bench, *await _start_copying(bench, repl_diskless_sync="yes"))
    assert "for SYNC with target: replicas sockets" in await bench.log("n1")
    assert "to disk" in await bench.log("n2")


async def sync_into_memory(bench: Bench) -> None:
    await _until_copied(bench, *await _start_copying(bench, repl_diskless_load="swapdb"))
    assert "to parser" in await bench.log("n2")


async def partition_during_sync(bench: Bench) -> None:
    await bench.env.network.shape("n1", "n2", bytes_per_s=500_000)
    primary, replica = await _start_copying(bench, repl_timeout=2, repl_ping_replica_period=1)
    await replica.until("master_sync_in_progress", 1)
    await bench.env.network.apply({"n1": {"n2"}, "n2": {"n1"}})
    await primary.until("connected_slaves", 0)
    await primary.until("rdb_bgsave_in_progress", 0)
    assert await replica.call("DBSIZE") == 0
    await bench.env.network.heal()
    await _until_copied(bench, primary, replica)
    assert int(await primary.info("sync_full")) >= 2


async def rewrite_with_a_killed_child(bench: Bench) -> None:
    settings = {"appendonly": "yes", "appendfsync": "always"}
    client = await bench.start("n1", rdb_key_save_delay=20_000, **settings)
    for number in range(50):
        await client.call("RPUSH", f"list{number}", "before")
    await client.call("BGREWRITEAOF")
    await asyncio.sleep(0.1)
    assert await client.info("aof_rewrite_in_progress") == "1"
    await client.call("CONFIG", "SET", "appendonly", "no")
    assert "Killing running AOF rewrite child" in await bench.log("n1")
    await client.call("CONFIG", "SET", "appendonly", "yes")
    for number in range(50):
        await client.call("RPUSH", f"list{number}", "during")
    assert await client.info("aof_rewrite_in_progress") == "1"
    await client.until("aof_rewrite_in_progress", 0)
    digest = await client.call("DEBUG", "DIGEST")
    await bench.env.kill("n1")
    client = await bench.start("n1", **settings)
    assert await client.call("LRANGE", "list49", 0, -1) == ["before", "during"]
    assert await client.call("DEBUG", "DIGEST") == digest


async def lazy_free(bench: Bench) -> None:
    client = await bench.start("n1")
    await client.call("SADD", "set", *(f"member{number}" for number in range(1000)))
    await client.call("UNLINK", "set")
    await client.until("lazyfreed_objects", 1)
    await client.call("DEBUG", "POPULATE", KEYS)
    await client.call("FLUSHALL", "ASYNC")
    await client.until("lazyfreed_objects", 1 + KEYS)


async def expiry(bench: Bench) -> None:
    client = await bench.start("n1")
    await client.call("EVAL", "for i = 1, 500 do redis.call('SET', i, i, 'PX', 1000) end", 0)
    await asyncio.sleep(0.9)
    assert await client.call("DBSIZE") == 500
    await asyncio.sleep(0.6)
    assert await client.info("expired_keys") == "500"


async def spinning_script(bench: Bench) -> None:
    client = await bench.start("n1", busy_reply_threshold=60)
    other = await bench.connect("n1")
    await client.send("EVAL", "while true do end", 0)
    await asyncio.sleep(0.01)
    with pytest.raises(ResponseError, match="BUSY"):
        await other.call("GET", "key")
    await other.call("SCRIPT", "KILL")
    with pytest.raises(ResponseError, match="Script killed by user"):
        await client.receive()
    longest = max(bench.env.long_computations, key=lambda each: each.until - each.since)
    assert longest.process == "n1"
    assert 55 * MILLISECOND <= longest.until - longest.since <= 100 * MILLISECOND


async def script_with_many_commands(bench: Bench) -> None:
    client = await bench.start("n1")
    began = bench.env.now()
    await client.call("EVAL", "for i = 1, 20000 do redis.call('SET', i, i) end", 0)
    assert 10 * MILLISECOND < bench.env.now() - began < 200 * MILLISECOND
    assert await client.call("DBSIZE") == 20_000


async def wait_for_a_replica(bench: Bench) -> None:
    primary, replica = await _start_copying(bench)
    await _until_copied(bench, primary, replica)
    await primary.call("SET", "key", "replicated")
    assert await primary.call("WAIT", 1, 5000) == 1
    await bench.env.network.apply({"n2": {"n1"}})
    await primary.call("SET", "key", "held back")
    began = bench.env.now()
    assert await primary.call("WAIT", 1, 2000) == 0
    assert 1990 * MILLISECOND < bench.env.now() - began < 2200 * MILLISECOND
    assert await replica.call("GET", "key") == "replicated"


async def migrate(bench: Bench) -> None:
    """MIGRATE connects, writes and reads with blocking calls."""
    source, destination = await bench.start("n1"), await bench.start("n2")
    await source.call("MSET", "moves", 1, "stays", 2)
    assert await source.call("MIGRATE", bench.ip("n2"), PORT, "moves", 0, 1000) == "OK"
    await bench.env.network.apply({"n2": {"n1"}})
    began = bench.env.now()
    with pytest.raises(ResponseError, match="IOERR"):
        await source.call("MIGRATE", bench.ip("n2"), PORT, "stays", 0, 1000)
    assert 990 * MILLISECOND < bench.env.now() - began < 1100 * MILLISECOND
    assert await source.call("KEYS", "*") == ["stays"]
    assert await destination.call("KEYS", "*") == ["moves"]
    assert not bench.env.long_computations, "waiting is not computing"


async def subscribers(bench: Bench) -> None:
    """Some versions keep subscribers in a table whose order depends on their addresses."""
    publisher = await bench.start("n1")
    listeners = [await bench.connect("n1") for _ in range(20)]
    for listener in listeners:
        await listener.call("SUBSCRIBE", "news")
    assert await publisher.call("PUBLISH", "news", "hello") == len(listeners)
    for listener in listeners:
        assert await listener.receive() == ["message", "news", "hello"]


async def _assert_clean_exit_that_saved(bench: Bench) -> None:
    await bench.until_exit()
    assert [(each.code, each.expected) for each in bench.env.exits] == [(0, True)]
    assert await (await bench.start("n1")).call("GET", "key") == "saved"


async def shutdown(bench: Bench) -> None:
    client = await bench.start("n1")
    await client.call("SET", "key", "saved")
    bench.env.expect_exit("n1", expected=True)
    await client.send("SHUTDOWN", "SAVE")
    await _assert_clean_exit_that_saved(bench)


async def sigterm(bench: Bench) -> None:
    client = await bench.start("n1", shutdown_on_sigterm="save")
    await client.call("SET", "key", "saved")
    await bench.env.terminate("n1")
    await _assert_clean_exit_that_saved(bench)
    assert "Received SIGTERM" in await bench.log("n1")


async def large_values(bench: Bench) -> None:
    client = await bench.start("n1")
    value = "".join(f"{number:08}" for number in range(MAX_IN_FLIGHT_BYTES // 8)) * 3
    await client.call("SET", "key", value)
    assert await client.call("GET", "key") == value


async def slow_reader(bench: Bench) -> None:
    """Replies that a client does not read must pile up in the server, not in the simulator."""
    client = await bench.start("n1")
    size, count = 100_000, 60
    await client.call("SET", "key", "x" * size)
    reader, writer = await asyncio.open_connection("n1@c1", PORT)
    writer.write(b"GET key\r\n" * count)
    await asyncio.sleep(1)
    buffered = max(map(int, re.findall(r" omem=(\d+)", await client.call("CLIENT", "LIST"))))
    assert buffered > size * count - 2 * MAX_IN_FLIGHT_BYTES
    reply = b"$%d\r\n%s\r\n" % (size, b"x" * size)
    received = bytearray()
    while len(received) < len(reply) * count:
        received += await reader.read(size)
    assert received == reply * count
    writer.close()


async def _assert_crash(bench: Bench, command: str, number: int, cause: str) -> None:
    client = await bench.start("n1")
    await client.send("DEBUG", command)
    await bench.until_exit()
    assert [(each.code, each.expected) for each in bench.env.exits] == [(-number, False)]
    log = await bench.log("n1")
    assert cause in log
    assert "BUG REPORT START" in log
    assert "BUG REPORT END" in log


async def segmentation_fault(bench: Bench) -> None:
    await _assert_crash(bench, "SEGFAULT", signal.SIGSEGV, "crashed by signal: 11")


async def failed_assertion(bench: Bench) -> None:
    await _assert_crash(bench, "ASSERT", signal.SIGABRT, "ASSERTION FAILED")


async def panic(bench: Bench) -> None:
    await _assert_crash(bench, "PANIC", signal.SIGABRT, "Guru Meditation")


async def killing_clients_of_io_threads(bench: Bench) -> None:
    """Redis 8 pauses a client's I/O thread with loops that make no call; see spinning.c."""
    admin = await bench.start("n1", io_threads=3)
    for _ in range(3):
        clients = [await bench.connect("n1") for _ in range(6)]
        await asyncio.gather(*(client.call("INCR", "count") for client in clients))
        threads = set(re.findall(r"io-thread=(\d+)", await admin.call("CLIENT", "LIST")))
        assert threads >= {"1", "2"}
        assert await admin.call("CLIENT", "KILL", "TYPE", "normal") == len(clients)
    assert await admin.call("GET", "count") == "18"


ON_EVERY_BINARY = (
    sync_through_files,
    sync_from_a_child,
    sync_into_memory,
    partition_during_sync,
    rewrite_with_a_killed_child,
    lazy_free,
    expiry,
    spinning_script,
    script_with_many_commands,
    wait_for_a_replica,
    migrate,
    subscribers,
    shutdown,
    sigterm,
    large_values,
    slow_reader,
    segmentation_fault,
    failed_assertion,
    panic,
)
