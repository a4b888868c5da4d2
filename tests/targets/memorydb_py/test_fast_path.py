"""Compares a real node that uses its C++ fast path with a node that uses only Python."""

import contextlib
import random
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.redis.bench import servers
from harness.redis.resp import pack
from targets.servers.fast_path import AVAILABLE
from tests.support.command_shapes import KEYS, SHAPES, RandomCommands
from tests.support.conditions import wait_until
from tests.support.exploration import amount
from tests.support.live_redis import Redis

pytestmark = [pytest.mark.real, pytest.mark.skipif(not AVAILABLE, reason="only Linux has a front")]

# Commands whose names contain one of these fragments are excluded, to avoid commands that depend on
# the time, block or run long.
EXCLUDED_NAME_FRAGMENTS = ("EXPIRE", "TTL", "SETEX", "GETEX", "X", "B", "LCS")
COMMAND_NAMES = sorted(
    name
    for name in SHAPES
    if not any(part in name[:7] for part in EXCLUDED_NAME_FRAGMENTS) and name != "SET"
)
CONNECTION_COMMANDS = ["MULTI", "EXEC", "DISCARD", "CLIENT REPLY SKIP", "get", "NOSUCH", "PING"]


@contextlib.contextmanager
def running_node(folder, *options):
    with servers.running([servers.REFERENCE], folder, options) as (server,):
        yield server


def random_request_chunks(seed, count):
    """Yield chunks of bytes as a client sends them: commands, pipelines, and parts of both."""
    rng = random.Random(seed)
    shapes = RandomCommands(rng, lambda: 10**12)

    def command():
        key, kind = rng.choice(KEYS["string"]), rng.random()
        if kind < 0.35:
            return [rng.choice(["GET", "get", "Get"]), rng.choice([key, *KEYS["list"]])]
        if kind < 0.55:
            value = "v" * rng.choice([0, 1, 100, 16_384, 16_385, 300_000])
            return ["SET", key, value, *rng.choice([[], [], ["EXAT", "9999999999"], ["GET"]])]
        return (
            rng.choice(CONNECTION_COMMANDS).split()
            if kind < 0.6
            else shapes.generate_command(rng.choice(COMMAND_NAMES))
        )

    for _ in range(count):
        commands = [command() for _ in range(rng.choice([1, 1, 1, 2, 5]))]
        data = b"".join(
            pack(w if isinstance(w, bytes) else w.encode() for w in c) for c in commands
        )
        split_at = rng.choice([0, 0, 0, rng.randrange(len(data))])
        yield from filter(None, (data[:split_at], data[split_at:]))


def send_random_requests(port, seed, protocol):
    """Send random requests without waiting for replies, and return all reply bytes."""
    rng = random.Random(seed)
    with socket.create_connection(("127.0.0.1", port)) as connection, ThreadPoolExecutor(1) as pool:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        replies = pool.submit(connection.makefile("rb").read)
        connection.sendall(b"HELLO %d\r\nECHO begin\r\n" % protocol)
        for data in random_request_chunks(seed, amount(200, 1000)):
            connection.sendall(data)
            time.sleep(rng.choice([0, 0.0002, 0.002]))
        connection.sendall(b"PING\r\nQUIT\r\n")
        return replies.result(30).partition(b"begin")[2]


def test_fast_path_replies_match_python(tmp_path):
    found = []
    for option in ("native-front=1", "native-front=0"):
        with running_node(tmp_path / option, option) as server, server.client() as client:
            replies = [send_random_requests(server.port, protocol, protocol) for protocol in (2, 3)]
            info = client.info("all")
            assert info["native_front"] == int(option[-1])
            counts = [info[name] for name in ("keyspace_hits", "keyspace_misses")]
            found.append(
                [
                    replies,
                    client.execute_command("DEBUG DIGEST"),
                    counts,
                    info["cmdstat_get"]["calls"],
                ]
            )
    assert found[0] == found[1]
    assert min(map(len, found[0][0])) > 100_000


@pytest.fixture(scope="module")
def shared_node(tmp_path_factory):
    with running_node(tmp_path_factory.mktemp("front")) as server:
        yield server


@pytest.fixture
def server(shared_node):
    """A node with default options. Starting it takes longer than most tests, so they share it."""
    with shared_node.client() as client:
        config = client.config_get("maxmemory", "client-output-buffer-limit")
    yield shared_node
    for process in shared_node.processes:
        process.send_signal(signal.SIGCONT)
    with shared_node.client() as client:
        for name, value in config.items():
            client.config_set(name, value)
        client.flushall()


@pytest.fixture
def resting():
    """Yield a function that opens idle connections, whose next requests take the C++ fast path."""
    connections = []

    def connect(server, count):
        connections.extend(Redis(server.port) for _ in range(count))
        for each in connections:
            each.call("PING")
        return connections

    yield connect
    for each in connections:
        each.close()


def receives_nothing(connection):
    connection._socket.settimeout(0.3)
    try:
        connection._socket.recv(1, socket.MSG_PEEK)
    except TimeoutError:
        return True
    else:
        return False
    finally:
        connection._socket.settimeout(10)


def test_fast_path_hides_uncommitted_writes(resting, server):
    writer, reader, other = resting(server, 3)
    for az in server.processes[:3]:
        az.send_signal(signal.SIGSTOP)
    writer.send("SET", "a", "1")
    assert receives_nothing(writer)
    reader.send("GET", "a")
    assert receives_nothing(reader)
    # this reply must queue behind the reply to SET, which waits for its commit
    writer.send("GET", "b")
    assert other.call("GET", "b") == b"$-1\r\n"
    assert receives_nothing(writer)
    for az in server.processes[:3]:
        az.send_signal(signal.SIGCONT)
    assert [writer.read(), writer.read()] == [b"+OK\r\n", b"$-1\r\n"]
    assert reader.read() == b"$1\r\n1\r\n"


def test_fast_path_stops_replying_and_drops_held_replies_without_lease(resting, tmp_path):
    with running_node(tmp_path, "lease-ms=1000", "backoff-ms=1100") as server:
        writer, reader = resting(server, 2)
        for az in server.processes[:3]:
            az.send_signal(signal.SIGSTOP)
        writer.send("SET", "a", "1")
        # Sleep instead of polling: the lease expires by time alone, and polling would tolerate
        # replies after it has expired.
        time.sleep(1.2)
        assert reader.call("GET", "b").startswith(b"-CLUSTERDOWN")
        assert writer.line() == b""


def test_replies_held_by_the_fast_path_count_as_parked(resting, tmp_path):
    with running_node(tmp_path, "max-waiting=3", "timeout=1") as server:
        *waiting, late = resting(server, 4)
        for az in server.processes[:3]:
            az.send_signal(signal.SIGSTOP)
        for count, command in enumerate(("SET a 1", "GET a", "STRLEN a"), 1):
            waiting[count - 1].send(*command.split())
            wait_until(lambda n=count: b"parked_replies:%d" % n in late.call("INFO"))
        assert late.call("GET", "a").startswith(b"-TRYAGAIN")
        assert late.call("CLIENT", "LIST").count(b"parked=1") == 3
        assert late.line() == b""  # only this client is idle, so only it times out
        for az in server.processes[:3]:
            az.send_signal(signal.SIGCONT)
        assert [each.read() for each in waiting] == [b"+OK\r\n", b"$1\r\n1\r\n", b":1\r\n"]


def test_reply_above_the_output_buffer_limit_closes_the_connection(resting, server):
    operator, slow = resting(server, 2)
    operator.call("SETRANGE", "a", "20000000", "v")
    operator.call("CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0")
    slow.send("GET", "a")
    wait_until(lambda: b"connected_clients:1\r" in operator.call("INFO", "clients"))


def test_shutdown_with_clients_prints_no_native_core_output(resting, tmp_path):
    with running_node(tmp_path) as server:
        resting(server, 2)
        server.processes[-1].terminate()
        exit_code = server.processes[-1].wait(20)
        output = (server.folder / "n1.log").read_text()
        assert exit_code == 0, output
        assert "nanobind" not in output


def test_maxmemory_rejects_writes_except_in_a_script_that_already_wrote(resting, server):
    (client,) = resting(server, 1)
    store = "return redis.call('SET', 'a', 2)"
    client.call("SET", "a", "1")
    client.call("CONFIG", "SET", "maxmemory", "1mb")
    for command in (("SET", "a", "2"), ("APPEND", "a", "2"), ("EVAL", store, "0")):
        assert client.call(*command).startswith(b"-OOM")
    assert client.call("GET", "a") == b"$1\r\n1\r\n"
    assert client.call("EVAL", f"redis.call('DEL', 'a') {store}", "0") == b"+OK\r\n"
    assert client.call("EVAL", f"#!lua flags=allow-oom\n{store}", "0") == b"+OK\r\n"
    assert client.call("DEL", "a") == b":1\r\n"
    client.call("CONFIG", "SET", "maxmemory", "100GB")
    assert client.call("SET", "a", "3") == b"+OK\r\n"


def test_fast_path_respects_acls_pauses_monitors_and_scripts(resting, tmp_path):
    with running_node(tmp_path, "busy-reply-threshold=50") as server:
        operator, client, monitor = resting(server, 3)
        operator.call("ACL", "SETUSER", "default", "-get")
        assert client.call("GET", "a").startswith(b"-NOPERM")
        operator.call("ACL", "SETUSER", "default", "+@all")
        operator.call("CLIENT", "PAUSE", "600")
        client.send("GET", "a")
        assert receives_nothing(client)
        assert client.read() == b"$-1\r\n"
        operator.send("EVAL", "while true do end", "0")
        while not client.call("GET", "a").startswith(b"-BUSY"):
            pass
        assert client.call("SCRIPT", "KILL") == b"+OK\r\n"
        operator.read()
        monitor.call("MONITOR")
        client.call("GET", "a")
        assert monitor.line().endswith(b'"GET" "a"\r\n')


def test_slow_reader_gets_all_replies_and_blocks_no_other_client(resting, server):
    slow, other = resting(server, 2)
    other.call("SET", "a", "v" * 16_000)
    for _ in range(2000):
        slow.send("GET", "a")
    assert other.call("STRLEN", "a") == b":16000\r\n"
    assert {len(slow.read()) for _ in range(2000)} == {16_010}
    for _ in range(2000):
        slow.send("GET", "a")
    slow.close()
    while b"connected_clients:1\r" not in other.call("INFO", "clients"):
        time.sleep(0.01)


def test_batched_sets_have_same_effects_as_individual_sets(resting, tmp_path):
    """The C++ fast path batches several SETs into one log entry.

    WATCH, client-side cache invalidation, TTL removal and the order of two SETs to one key must all
    behave as they do without batching.
    """
    with running_node(tmp_path) as server:
        watcher, cache, *writers = resting(server, 102)
        cache.call("SET", "k1", "old", "EX", "999")
        cache.call("HELLO", "3")
        cache.call("CLIENT", "TRACKING", "ON")
        cache.call("GET", "k2")
        watcher.call("WATCH", "k3")
        for turn in range(3):
            # Pause the node so that the requests of all writers arrive together and are batched.
            server.processes[-1].send_signal(signal.SIGSTOP)
            for i, writer in enumerate(writers):
                writer.send(
                    *(("INCR", "n") if i % 25 == 24 else ("SET", f"k{i % 50}", f"{turn}/{i}"))
                )
            server.processes[-1].send_signal(signal.SIGCONT)
            assert {writer.read()[:1] for writer in writers} == {b"+", b":"}
        assert b"invalidate" in cache.read()
        assert [watcher.call(word) for word in ("MULTI", "EXEC")][1] == b"*-1\r\n"
        with server.client() as client:
            assert (client.get("k1"), client.ttl("k1"), client.get("n")) == (b"2/51", -1, b"12")
            info, digest = client.info("all"), client.execute_command("DEBUG DIGEST")
        assert info["cmdstat_set"]["calls"] == 289
        assert info["log_committed"] < 100
        with server.processes.pop() as first:
            first.kill()
        short = ["--option", "lease-ms=600", "--option", "backoff-ms=1000"]
        server.processes.append(server.run("n1", [*server.commands["n1"], *short]))
        while (
            b"has applied" not in (server.folder / "n1.log").read_bytes().rpartition(b"primary")[2]
        ):
            time.sleep(0.05)
        with server.client() as client:
            assert client.execute_command("DEBUG DIGEST") == digest


def test_log_offset_covers_writes_of_the_fast_path(server):
    with server.client() as client:
        offsets = [client.info("replication")["log_offset"]]
        for write in ("SET offset 1", "INCR offset", "SET offset 1"):
            client.execute_command(write)
            offsets.append(client.info("replication")["log_offset"])
        assert offsets == sorted(set(offsets))
        client.get("offset")
        assert client.info("replication")["log_offset"] == offsets[-1]


def test_sets_that_free_collections_are_admitted_one_by_one(resting, server):
    """Freeing a collection may need a long lease, so these SETs must not share a log entry."""
    writers = resting(server, 10)
    with server.client() as client:
        for i in range(10):
            client.sadd(f"k{i}", "member")
        before = client.info("replication")["log_offset"]
        server.processes[-1].send_signal(signal.SIGSTOP)
        for i, writer in enumerate(writers):
            writer.send("SET", f"k{i}", "v")
        server.processes[-1].send_signal(signal.SIGCONT)
        assert {writer.read() for writer in writers} == {b"+OK\r\n"}
        assert client.info("replication")["log_offset"] >= before + 10


def test_sets_merged_in_cpp_match_sets_merged_in_python(resting, server):
    """C++ merges only commands that are spelled SET, so `set` takes the Python loop."""
    writers, found = resting(server, 20), []
    with server.client() as client:
        for name in ("SET", "set"):
            rng, replies = random.Random(1), []
            client.flushall()
            for _ in range(30):
                server.processes[-1].send_signal(signal.SIGSTOP)
                # The keys of a round are distinct, so the order of arrival does not matter.
                for writer, key in zip(writers, rng.sample(range(30), 20), strict=True):
                    plain = (name, str(key), "v" * rng.randrange(50))
                    others = [plain[:2], (*plain, "EXAT", "9999999999"), ("SADD", *plain[1:])]
                    writer.send(*rng.choice([plain] * 20 + others))
                server.processes[-1].send_signal(signal.SIGCONT)
                replies += [writer.read() for writer in writers]
                replies.append(client.execute_command("DEBUG DIGEST"))
            found.append(replies)
    assert found[0] == found[1]
