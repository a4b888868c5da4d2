"""Replicas, expiry, redirects and sessions."""

import asyncio
import random
from typing import Any

import hiredis
import pytest
from redis.crc import key_slot

from harness.simulation.link import Delays
from tests.support.exploration import amount
from tests.targets.memorydb_py.shards import CLOSED, LONG, ROUNDS, SHORT, TIMED_OUT, Shards

pytestmark = pytest.mark.system

CONSTANT_DELAYS = Delays(low_ns=1_000_000, high_ns=1_000_001, slow_per_1024=0)
HOUR_NS = 3600 * 10**9


def test_replica_reads_need_readonly_and_writes_are_redirected() -> None:
    """A replica serves reads only after READONLY; otherwise it replies with MOVED."""

    async def scenario(shards: Shards) -> None:
        primary, (replica, _) = await shards.primary(), await shards.replicas()
        assert await (await shards.to_primary()).ask("SET {t}a 1") == b"OK"
        await shards.settled()
        client = await shards.connect(replica)
        moved = f"MOVED {key_slot(b't')} {primary}:6379"
        for command in ("GET {t}a", "SET {t}a 2", "WATCH {t}a", "EVAL return 1 {t}a"):
            request: Any = command
            if command.startswith("EVAL"):
                request = ("EVAL", "return 1", 1, "{t}a")
            assert str(await client.ask(request)) == moved
        assert await client.ask("READONLY") == b"OK"
        assert await client.ask("GET {t}a") == b"1"
        for write in ("SET {t}a 2", "INCR {t}a", "BLPOP {t}l 0"):
            assert str(await client.ask(write)) == moved
        assert await client.asks("MULTI", "GET {t}a", "EXEC") == [b"OK", b"QUEUED", [b"1"]]
        assert str((await client.asks("MULTI", "SET {t}a 2", "EXEC"))[1]) == moved
        assert await client.ask("READWRITE") == b"OK"
        assert str(await client.ask("GET {t}a")) == moved
        both = await (await shards.to_primary()).ask("MGET {t}a other")
        assert str(both) == "CROSSSLOT Keys in request don't hash to the same slot"

    Shards(35).run(scenario)


def test_replica_reads_are_monotonic_across_restarts() -> None:
    """All clients of one replica see a growing prefix of the log, with no partial transaction.

    After a restart, the replica serves only once it has applied the log up to the tail at its
    start.
    """
    rng = random.Random(36)

    async def write(shards: Shards) -> None:
        client = await shards.to_primary()
        for i in range(1, 10**6):
            if CLOSED in await client.asks("MULTI", f"SET {{t}}a {i}", f"SET {{t}}b {i}", "EXEC"):
                client = await shards.to_primary()
            await asyncio.sleep(rng.random() * 0.01)

    async def scenario(shards: Shards) -> None:
        writer = asyncio.create_task(write(shards))
        replica = (await shards.replicas())[0]
        seen, restarts, served = 0, 0, 0
        for i in range(ROUNDS * 10):
            clients = []
            for _ in range(3):
                try:
                    clients.append(await shards.connect(replica, "READONLY"))
                except OSError:
                    break
            for client in clients:
                reply = await client.ask("MGET {t}a {t}b")
                if isinstance(reply, list):
                    a, b = (int(v or 0) for v in reply)
                    assert a == b >= seen, (a, b, seen)
                    seen, served = a, served + 1
                client.close()
            if i % 10 == 5:
                shards.kill(replica)
                shards.start_node(replica)
                restarts += 1
            await asyncio.sleep(rng.random() * 0.1)
        writer.cancel()
        assert restarts >= ROUNDS
        assert served > ROUNDS * 5
        assert seen > 10

    Shards(36).run(scenario)


def test_starting_replica_serves_nothing_until_it_has_caught_up() -> None:
    """The replica replies LOADING until it has applied the log up to the tail at its start."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        replica = (await shards.replicas())[0]
        for i in range(300):
            assert await client.ask(f"RPUSH {{t}}l {i}") == i + 1
        shards.kill(replica)
        # Limit the bandwidth, so that the replica receives the log slowly and in pieces.
        for az in ("az1", "az2", "az3"):
            shards.world.network.link(az, replica).shape(0.005, 0, 20_000)
        shards.start_node(replica)
        loading_replies = 0
        while True:
            try:
                reader = await shards.connect(replica, "READONLY")
            except OSError:
                continue
            reply = await reader.ask("LLEN {t}l")
            if isinstance(reply, int):
                break
            assert str(reply).startswith("LOADING")
            loading_replies += 1
            reader.close()
            await asyncio.sleep(0.01)
        assert reply == 300
        assert loading_replies > 3

    Shards(37).run(scenario)


@pytest.mark.parametrize("ahead_ns", [HOUR_NS, -HOUR_NS])
def test_replica_clock_jump_does_not_change_its_data(ahead_ns: int) -> None:
    """A replica does not expire keys by its own clock: a key exists until its DEL is in the log."""

    async def scenario(shards: Shards) -> None:
        primary, (replica, _) = await shards.primary(), await shards.replicas()
        client = await shards.connect(primary)
        reader = await shards.connect(replica, "READONLY")
        for i in range(ROUNDS):
            assert await client.ask(f"SET {{t}}a{i} {i} PX 60000") == b"OK"
        await shards.settled()
        shards.world.jump(shards.processes[replica].machine, ahead_ns)
        await asyncio.sleep(0.5)
        for i in range(ROUNDS):
            assert await reader.ask(f"GET {{t}}a{i}") == b"%d" % i
            assert await reader.ask(f"EXISTS {{t}}a{i}") == 1
        assert await reader.ask("DBSIZE") == ROUNDS
        digests = [await each.ask("DEBUG DIGEST") for each in (client, reader)]
        assert digests[0] == digests[1]

    Shards(38).run(scenario)


def test_watch_on_replica_depends_on_the_log_and_not_on_the_clock() -> None:
    async def scenario(shards: Shards) -> None:
        primary, (replica, _) = await shards.primary(), await shards.replicas()
        client = await shards.connect(primary)
        before, after = [await shards.connect(replica, "READONLY") for _ in range(2)]
        assert await client.ask("SET {t}a 1 PX 60000") == b"OK"
        await shards.settled()
        assert await before.ask("WATCH {t}a") == b"OK"
        shards.world.jump(shards.processes[replica].machine, HOUR_NS)
        assert (await before.asks("MULTI", "GET {t}a", "EXEC"))[-1] == [b"1"]
        assert await after.asks("WATCH {t}a", "GET {t}a") == [b"OK", b"1"]
        assert await client.ask("DEL {t}a") == 1
        await shards.settled()
        assert (await after.asks("MULTI", "GET {t}a", "EXEC"))[-1] is None

    Shards(37).run(scenario)


def test_expired_key_does_not_reappear_after_failover() -> None:
    """The nodes' clocks differ by hours, so the new primary may not consider the key expired."""
    rng = random.Random(39)

    async def scenario(shards: Shards) -> None:
        absent: list[str] = []
        for i, name in enumerate(shards.names):
            shards.world.jump(shards.processes[name].machine, (i - 1) * HOUR_NS)
        for round in range(ROUNDS):
            primary = await shards.primary()
            client = await shards.connect(primary)
            keys = [f"{{t}}{round}.{i}" for i in range(5)]
            for key in keys:
                assert await client.ask(f"SET {key} 1 PX {rng.randint(50, 400)}") == b"OK"
            await asyncio.sleep(rng.random() * 0.4)
            for key in keys:
                if await client.ask(f"GET {key}") is None:
                    absent.append(key)
            shards.kill(primary)
            del shards.nodes[primary]
            client = await shards.to_primary()
            for key in absent[-20:]:
                assert await client.ask(f"EXISTS {key}") == 0, key
            shards.start_node(primary)
            await shards.settled()
        assert len(absent) > ROUNDS
        log = await shards.effects()
        sets = [e[0] for e in log if e[0][0] == b"SET"]
        assert all(e[3] == b"PXAT" and len(e[4]) == 13 for e in sets), "expiry must be absolute"
        assert any(e[0][0] == b"DEL" for e in log), "the primary deleted no expired key"

    Shards(39, options=SHORT).run(scenario)


def test_primary_deletes_expired_keys_in_background() -> None:
    """The primary deletes expired keys in the background; replicas follow the log."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        reader = await shards.to_replica()
        for i in range(20):
            assert await client.ask(f"SET {{t}}{i} 1 PX 100") == b"OK"
        await asyncio.sleep(0.5)
        assert await reader.ask("DBSIZE") == 0

    Shards(40).run(scenario)


def test_time_stands_still_in_transactions_and_scripts() -> None:
    """A transaction or script executes at one instant: TIME is constant and no key expires in
    it."""
    script = """
        local first = redis.call('TIME')
        redis.call('SET', KEYS[1], '1', 'PX', '1')
        for i = 1, 20000 do redis.call('EXISTS', KEYS[1]) end
        local last = redis.call('TIME')
        return {first[1] == last[1] and first[2] == last[2], redis.call('EXISTS', KEYS[1])}
    """

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        for _ in range(amount(1)):
            assert await client.ask(("EVAL", script, 1, "{t}a")) == [1, 1]
            await client.asks("MULTI", "TIME", "SET {t}b 1 PX 1", "EXISTS {t}b", "TIME")
            first, _, exists, last = await client.ask("EXEC")
            assert (first, exists) == (last, 1)

    Shards(41).run(scenario)


def test_watch_on_replica_detects_replicated_writes() -> None:
    """A replica's WATCH notices changes applied from the log, also after the replica became the
    primary."""

    async def scenario(shards: Shards) -> None:
        primary, (replica, other) = await shards.primary(), await shards.replicas()
        client = await shards.connect(primary)
        watching = await shards.connect(replica, "READONLY", "WATCH {t}a")
        reading = await shards.connect(replica, "READONLY", "WATCH {t}a")
        untouched = await shards.connect(replica, "READONLY", "WATCH {t}b")
        assert await client.ask("SET {t}a 2") == b"OK"
        await shards.settled()
        assert (await reading.asks("MULTI", "GET {t}a", "EXEC"))[2] is None
        shards.kill(primary, other)
        assert await shards.primary() == replica
        assert (await watching.asks("MULTI", "SET {t}a 1", "EXEC"))[2] is None
        assert (await untouched.asks("MULTI", "SET {t}b 1", "EXEC"))[2] == [b"OK"]

    Shards(45, options=SHORT).run(scenario)


@pytest.mark.parametrize("read", ["KEYS *", "EVAL_RO"])
def test_a_read_that_finds_a_key_expired_waits_for_its_deletion(read: str) -> None:
    """KEYS and reads from scripts that find an expired key wait until its DEL is committed."""
    request: Any = ("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "{t}x")

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        assert await client.ask("SET {t}x 1 PX 200") == b"OK"
        shards.hold(primary)
        await asyncio.sleep(0.2005)
        assert await client.ask(request if read == "EVAL_RO" else read, within=0.5) is TIMED_OUT
        shards.release()
        assert await client.reply() in (None, [])
        assert [[b"DEL", b"{t}x"]] in await shards.effects()

    Shards(46, delays=CONSTANT_DELAYS).run(scenario)


def test_cluster_commands_report_the_primary() -> None:
    async def scenario(shards: Shards) -> None:
        primary, (replica, _) = await shards.primary(), await shards.replicas()
        for name in (primary, replica):
            client = await shards.connect(name)
            ((low, high, leader, *others),) = await client.ask("CLUSTER SLOTS")
            assert (low, high, leader[0], leader[1]) == (0, 16383, primary.encode(), 6379)
            assert sorted(o[0].decode() for o in others) == sorted(set(shards.names) - {primary})
            my_id = await client.ask("CLUSTER MYID")
            (line,) = [
                each
                for each in (await client.ask("CLUSTER NODES")).decode().splitlines()
                if each.startswith(my_id.decode())
            ]
            assert ("myself,master" in line) == (name == primary)
            assert "cluster_state:ok" in (await client.ask("CLUSTER INFO")).decode()
            assert await client.ask("CLUSTER KEYSLOT {t}a") == key_slot(b"t")
            role = await client.ask("ROLE")
            assert role[0] == (b"master" if name == primary else b"slave")
        shards.cut_from_log(*shards.names)
        await asyncio.sleep(20)
        assert "cluster_state:fail" in (await client.ask("CLUSTER INFO")).decode()
        assert await client.ask("CLUSTER SLOTS") == []

    Shards(42).run(scenario)


def test_connection_commands_used_by_client_libraries() -> None:
    """HELLO, AUTH, SELECT, CLIENT and RESP3, as client libraries use them."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        for refused in ("GET a", "MULTI", "CLUSTER SLOTS", "SHUTDOWN"):
            assert str(await client.ask(refused)) == "NOAUTH Authentication required."
        assert str(await client.ask("AUTH wrong")).startswith("WRONGPASS")
        assert str(await client.ask("HELLO 3")).startswith("NOAUTH HELLO must be called")
        hello = await client.ask("HELLO 3 AUTH default secret SETNAME me")
        assert (hello[b"proto"], hello[b"mode"], hello[b"role"]) == (3, b"cluster", b"master")
        assert await client.ask("CLIENT GETNAME") == b"me"
        assert await client.ask("HSET {t}h f 1") == 1
        assert await client.ask("HGETALL {t}h") == {b"f": b"1"}
        assert await client.ask("SELECT 0") == b"OK"
        assert str(await client.ask("SELECT 1")).startswith("ERR SELECT is not allowed")
        other = await shards.connect(primary)
        assert await other.ask("AUTH secret") == b"OK"
        client_id = await other.ask("CLIENT ID")
        other.send("BLPOP {t}nothing 0")
        await asyncio.sleep(0.05)
        assert await client.ask(f"CLIENT UNBLOCK {client_id}") == 1
        assert await other.reply() is None
        assert await client.ask(f"CLIENT KILL ID {client_id}") == 1
        assert await other.reply() is CLOSED
        assert isinstance(await client.ask("NOSUCH x"), hiredis.ReplyError)

    Shards(43, options=LONG | {"requirepass": "secret"}).run(scenario)


def test_an_invalid_command_aborts_a_transaction() -> None:
    """As in Redis, EXEC with arguments aborts the transaction; a nested MULTI or WATCH does not."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        for invalid_command in ("EXEC now", "MULTI now", "WATCH", "GET", "NOSUCH x"):
            replies = await client.asks("MULTI", invalid_command, "SET {t}a 1", "EXEC")
            assert str(replies[1]).startswith(
                ("ERR wrong number of arguments", "ERR unknown command")
            )
            assert replies[2] == b"QUEUED"
            assert str(replies[3]).startswith("EXECABORT"), invalid_command
        replies = await client.asks("MULTI", "MULTI", "WATCH {t}a", "SET {t}a 1", "EXEC")
        assert replies[-1] == [b"OK"]

    Shards(45).run(scenario)


def test_replies_can_be_switched_off() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        client.send("CLIENT REPLY SKIP", "SET {t}a 1", "GET {t}a")
        assert await client.reply() == b"1"
        client.send("CLIENT REPLY OFF", "SET {t}a 2", "CLIENT REPLY ON", "GET {t}a")
        assert [await client.reply(), await client.reply()] == [b"OK", b"2"]

    Shards(44, delays=CONSTANT_DELAYS).run(scenario)
