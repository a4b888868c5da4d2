"""Invalid input to a node gets a clear error or a closed connection, and does not affect other
clients."""

import asyncio
import itertools
import random

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.redis.resp import RequestParser, pack
from harness.simulation.link import Delays
from targets.memorydb_py.thresholds import DEFAULTS
from targets.servers import session
from tests.support.exploration import seeds
from tests.targets.memorydb_py.logs import AZS
from tests.targets.memorydb_py.shards import CLOSED, LONG, TIMED_OUT, Shards

WORDS = st.lists(
    st.binary(max_size=40) | st.binary(min_size=1000, max_size=1100), min_size=1, max_size=5
)


@pytest.mark.slow
@given(commands=st.lists(WORDS, max_size=6), cuts=st.lists(st.integers(0, 5000), max_size=8))
def test_parsing_does_not_depend_on_how_bytes_are_split(
    commands: list[list[bytes]], cuts: list[int]
) -> None:
    data = b"".join(map(pack, commands))
    places = sorted({0, len(data), *(c % (len(data) + 1) for c in cuts)})
    requests, got = RequestParser(), []
    for start, end in itertools.pairwise(places):
        got += requests.feed(data[start:end])
    assert got == [tuple(c) for c in commands]
    assert (requests.error, requests.buffered) == (None, 0)


@given(
    data=st.binary(max_size=300)
    | st.lists(
        st.sampled_from(
            [
                b"*",
                b"$",
                b"\r\n",
                b"3",
                b"-1",
                b"2147483648",
                b"GET",
                b'"',
                b"'",
                b":",
                b"\0",
                b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n",
            ]
        ),
        max_size=30,
    ).map(b"".join),
    cut=st.integers(0, 300),
)
def test_arbitrary_bytes_do_not_crash_the_parser(data: bytes, cut: int) -> None:
    """Commands and error are the same wherever the bytes are split."""
    whole, parts = RequestParser(), RequestParser()
    one = whole.feed(data)
    other = parts.feed(data[:cut])
    other = other + (parts.feed(data[cut:]) if parts.error is None else [])
    assert (one, whole.error) == (other, parts.error)
    assert whole.buffered <= len(data)
    assert all(all(type(w) is bytes for w in command) for command in one)


@given(data=st.binary(max_size=2000))
def test_the_buffer_of_an_unauthenticated_client_is_bounded(data: bytes) -> None:
    requests = RequestParser(trusted=False)
    for start in range(0, 200_000, 2000):
        if requests.error is not None:
            break
        requests.feed(b"*9\r\n$16000\r\n" + data if start == 0 else b"x" * 2000)
    assert requests.buffered < 200_000 + len(data)


PROTOCOL_ERRORS = {
    b"*1\r\n$600000000\r\n": "ERR Protocol error: invalid bulk length",
    b"*1\r\n$-5\r\n": "ERR Protocol error: invalid bulk length",
    b"*1\r\n$x\r\n": "ERR Protocol error: invalid bulk length",
    b"*99999999999\r\n": "ERR Protocol error: invalid multibulk length",
    b"*x\r\n": "ERR Protocol error: invalid multibulk length",
    b"*2\r\n+GET\r\n": "ERR Protocol error: expected '$', got '+'",
    b'SET a "unbalanced\r\n': "ERR Protocol error: unbalanced quotes in request",
    b"x" * 70_000: "ERR Protocol error: too big inline request",
    b"*1" + b"0" * 70_000: "ERR Protocol error: too big mbulk count string",
}


@pytest.mark.system
@pytest.mark.parametrize("data", list(PROTOCOL_ERRORS), ids=lambda d: repr(d[:20]))
def test_protocol_errors_are_reported_and_close_the_connection(data: bytes) -> None:
    async def scenario(shards: Shards) -> None:
        client, other = await shards.to_primary(), await shards.to_primary()
        client.send("SET {t}before 1")
        client.write(data)
        assert await client.reply() == b"OK"
        assert str(await client.reply()) == PROTOCOL_ERRORS[data]
        assert await client.reply() is CLOSED
        assert await other.ask("GET {t}before") == b"1"
        assert not shards.exits

    Shards(1).run(scenario)


@pytest.mark.system
def test_invalid_commands_get_the_same_errors_as_in_redis() -> None:
    expected_errors = {
        "NOSUCH a b": "ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' ",
        "GET": "ERR wrong number of arguments for 'get' command",
        "GET a b": "ERR wrong number of arguments for 'get' command",
        "SET a": "ERR wrong number of arguments for 'set' command",
        "WAIT x 0": "ERR value is not an integer or out of range",
        "EXEC": "ERR EXEC without MULTI",
        "CONFIG NOSUCH": "ERR unknown subcommand 'NOSUCH'. Try CONFIG HELP.",
        "CLUSTER NOSUCH": "ERR unknown subcommand 'NOSUCH'. Try CLUSTER HELP.",
        "CLIENT NOSUCH": "ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.",
        "CLUSTER COUNTKEYSINSLOT 99999": "ERR Invalid slot",
        "FAILOVER TO nowhere 1": "ERR FAILOVER target HOST and PORT is not a replica.",
    }

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        for command, error in expected_errors.items():
            assert str(await client.ask(command)) == error, command
        for name in ("HEXPIRE", "MSETEX", "MIGRATE", "SAVE"):
            reply = str(await client.ask((name, "a", "1")))
            assert reply.startswith(f"ERR unknown command '{name}'")

    Shards(2).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(2))
def test_a_node_survives_arbitrary_input(seed: int) -> None:
    """One client sends random bytes and incomplete frames, and disconnects abruptly.

    Another client must be served throughout, and the node must retain no state of closed
    connections.
    """
    rng = random.Random(seed)
    pieces = [
        b"*1\r\n",
        b"$3\r\n",
        b"GET\r\n",
        b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$5\r\nab",
        b"\r\n",
        b"EVAL 'return {' 0\r\n",
        b"MULTI\r\n",
        b"WATCH a\r\n",
        b"BLPOP q 0\r\n",
        b"*-1\r\n",
        b"CLIENT REPLY OFF\r\n",
        b"HELLO 3\r\n",
        b"SUBSCRIBE a\r\n",
        b"\0\xff",
    ]

    async def scenario(shards: Shards) -> None:
        observer = await shards.to_primary()
        primary = await shards.primary()
        for count in range(200):
            client = await shards.connect(primary)
            data = b"".join(rng.choice(pieces) for _ in range(rng.randint(1, 8)))
            client.write(data if rng.random() < 0.7 else rng.randbytes(rng.randint(1, 500)))
            if rng.random() < 0.5:
                await client.reply(0.01)
            client.close()
            assert await observer.ask("INCR {t}n") == count + 1
        await asyncio.sleep(1)
        assert not shards.exits
        node = shards.nodes[primary]
        assert len(node.sessions) == 1
        waiting, watched = node.blocking.by_key, node.transactions.watchers
        assert (waiting, watched, node.parked) == ({}, {}, 0)

    Shards(f"any/{seed}").run(scenario)


@pytest.mark.system
def test_blocked_clients_that_wake_each_other_are_all_served() -> None:
    async def scenario(shards: Shards) -> None:
        count = 300
        primary = await shards.primary()
        chain = [await shards.connect(primary) for _ in range(count)]
        for i, client in enumerate(chain):
            client.send(f"BLPOP {{t}}k{i} 0", f"RPUSH {{t}}k{i + 1} x", "PING")
        await asyncio.sleep(0.1)
        assert await (await shards.connect(primary)).ask("RPUSH {t}k0 x") == 1
        for i, client in enumerate(chain):
            assert await client.reply() == [b"{t}k%d" % i, b"x"]
            assert await client.reply() == 1
            assert await client.reply() == b"PONG"
        assert await chain[0].ask(f"LLEN {{t}}k{count}") == 1

    Shards("chain").run(scenario)


@pytest.mark.system
def test_commands_pipelined_after_a_blocking_one_are_executed() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        client.send("BLPOP {t}q 0")
        for _ in range(60):
            await asyncio.sleep(0.1)
            client.send(("ECHO", b"x" * 1_000_000))
        assert await (await shards.to_primary()).ask("RPUSH {t}q x") == 1
        assert await client.reply() == [b"{t}q", b"x"]
        for _ in range(60):
            assert len(await client.reply()) == 1_000_000

    Shards("behind").run(scenario)


@pytest.mark.system
def test_a_blocked_client_that_disconnects_pops_no_element() -> None:
    """The node must notice the disconnect even behind more input than it parses at once."""

    async def scenario(shards: Shards) -> None:
        blocked = await shards.to_primary()
        blocked.send("BLPOP {t}q 0")
        for _ in range(30):
            blocked.send(("ECHO", b"x" * 1_000_000))
        await asyncio.sleep(2)
        blocked.close()
        await asyncio.sleep(1)
        client = await shards.to_primary()
        assert await client.ask("RPUSH {t}q precious") == 1
        assert await client.ask("LLEN {t}q") == 1
        assert len(shards.nodes[await shards.primary()].sessions) == 1

    Shards("gone").run(scenario)


@pytest.mark.system
def test_invalid_client_ids_and_authentication_after_reset() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.connect(await shards.primary(), "AUTH secret")
        huge = "9" * 5000
        assert "client-id should" in str(await client.ask(f"CLIENT KILL ID {huge}"))
        assert "not an integer" in str(await client.ask(f"CLIENT UNBLOCK {huge}"))
        assert await client.ask("RESET") == b"RESET"
        assert str(await client.ask("GET a")).startswith("NOAUTH")

    Shards("reset", options=LONG | {"requirepass": "secret"}).run(scenario)


@pytest.mark.system
def test_commands_are_paused_while_a_client_reads_no_replies() -> None:
    """Backpressure bounds the memory for replies. All replies arrive once the client reads."""

    async def scenario(shards: Shards) -> None:
        client, stalled = await shards.to_primary(), await shards.to_primary()
        assert await client.ask(("SET", "{t}big", b"x" * 1_000_000)) == b"OK"
        stalled.pause()
        for _ in range(40):
            stalled.send(*["GET {t}big"] * 10)
        await asyncio.sleep(20)
        sessions = shards.nodes[await shards.primary()].sessions.values()
        assert max(session.unsent_bytes for session in sessions) < DEFAULTS.unsent_bytes + 2_000_000
        assert await client.ask("STRLEN {t}big") == 1_000_000
        stalled.resume()
        for _ in range(400):
            assert len(await stalled.reply()) == 1_000_000

    Shards(3).run(scenario)


@pytest.mark.system
def test_a_client_with_too_many_unread_replies_is_disconnected() -> None:
    async def scenario(shards: Shards) -> None:
        client, over_hard_limit = await shards.to_primary(), await shards.to_primary()
        listener, over_soft_limit = await shards.to_primary(), await shards.to_primary()
        assert await client.ask(("SET", "{t}big", b"x" * 1_000_000)) == b"OK"
        limit = "client-output-buffer-limit"
        assert await client.ask(("CONFIG", "SET", limit, "normal 3mb 2mb 2")) == b"OK"
        shown = b"normal 3145728 2097152 2 slave 268435456 67108864 60 pubsub 33554432 8388608 60"
        assert await client.ask(("CONFIG", "GET", limit)) == [limit.encode(), shown]
        for each, command in ((over_hard_limit, "GET {t}big"), (over_soft_limit, "GET {t}big")):
            each.pause()
            each.send(*[command] * (9 if each is over_hard_limit else 3))
        await listener.ask("SUBSCRIBE c")
        listener.pause()
        for _ in range(8):
            await client.ask(("PUBLISH", "c", b"x" * 1_000_000))
        await asyncio.sleep(0.5)
        node = shards.nodes[await shards.primary()]
        assert len(node.sessions) == 3, "exceeding the hard limit must disconnect a client"
        await asyncio.sleep(3)
        assert len(node.sessions) == 2, "two seconds over the soft limit must disconnect a client"
        for _ in range(30):
            await client.ask(("PUBLISH", "c", b"x" * 1_000_000))
        assert len(node.sessions) == 1, "unread pub/sub messages must count towards the limit"
        error = await client.ask(("CONFIG", "SET", limit, "normal 3mb"))
        assert "expected four values for each client class" in str(error)

    Shards(4).run(scenario)


@pytest.mark.system
def test_setting_output_limits_of_one_client_class_preserves_the_other_classes() -> None:
    """The node starts with limits for only one class, and CONFIG SET changes another class."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        limit = "client-output-buffer-limit"
        assert await client.ask(("CONFIG", "SET", limit, "pubsub 1mb 1mb 1")) == b"OK"
        shown = b"normal 3145728 0 0 slave 268435456 67108864 60 pubsub 1048576 1048576 1"
        assert await client.ask(("CONFIG", "GET", limit)) == [limit.encode(), shown]

    options = LONG | {"client-output-buffer-limit": "normal 3mb 0 0"}
    Shards("limits", options=options).run(scenario)


@pytest.mark.system
def test_a_log_whose_disk_is_full_waits_and_loses_nothing() -> None:
    """With one AZ's disk full, writes continue; with two full, they wait until there is space."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        assert await client.ask("SET {t}a 1") == b"OK"
        for az in ("az1", "az2"):
            disk = shards.world.disk(az)
            disk.capacity = sum(disk.size(n) for n in disk.names()) + 100
            reply = await client.ask(f"SET {{t}}{az} 1", within=2)
            if reply is CLOSED or isinstance(reply, hiredis.ReplyError):
                client = await shards.to_primary()
                reply = await client.ask(f"SET {{t}}{az} 1", within=2)
            if az == "az1":
                assert reply == b"OK"
            else:
                assert reply is TIMED_OUT
        for az in ("az1", "az2"):
            shards.world.disk(az).capacity = None
        await asyncio.sleep(3)
        client = await shards.to_primary()
        assert await client.ask("SET {t}b 1") == b"OK"
        assert await client.ask("EXISTS {t}a {t}az1 {t}b") == 3
        assert not shards.exits

    Shards(4, options=LONG).run(scenario)


@pytest.mark.system
def test_a_bulk_load_that_is_faster_than_the_log_is_slowed_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression test: the node kept reading while commands waited for the log.

    It then closed the connection when the buffered requests reached their size limit.
    """
    monkeypatch.setattr(session, "REQUEST_BYTES_MAX", 4 << 20)

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        for az in AZS:
            shards.world.network.link(primary, az).shape(0, 0, 5_000_000)
        client = await shards.connect(primary)
        client.send(*[("SET", "{t}a", "x" * 10_000)] * 1000)
        assert {await client.reply() for _ in range(1000)} == {b"OK"}

    fast = Delays(low_ns=100_000, high_ns=100_001, slow_per_1024=0, bytes_per_s=20_000_000)
    Shards("bulk", options=LONG | {"unparsed-bytes": str(1 << 20)}, delays=fast).run(scenario)
