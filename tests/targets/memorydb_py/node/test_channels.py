"""Blocking reads of streams, and pub/sub."""

import asyncio

import hiredis
import pytest

from tests.targets.memorydb_py.shards import CLOSED, SHORT, TIMED_OUT, NodeConnection, Shards

pytestmark = pytest.mark.system


async def connect_subscriber(shards: Shards, name: str, *commands: str) -> NodeConnection:
    client = await shards.connect(name)
    for command in commands:
        client.send(command)
        assert isinstance(reply := await client.reply(), list), reply
    return client


def test_every_node_delivers_messages_once_their_log_entry_is_committed() -> None:
    """Messages arrive in the order of the log, together with the writes of their transaction."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        subscribers = [
            await connect_subscriber(shards, n, "SUBSCRIBE {t}news", "PSUBSCRIBE {t}n*")
            for n in shards.names
        ]
        sharded = await connect_subscriber(shards, primary, "SSUBSCRIBE {t}news")
        client = await shards.connect(primary)
        shards.hold(primary)
        client.send(
            "PUBLISH {t}news one",
            "MULTI",
            "SET {t}a 1",
            "PUBLISH {t}news two",
            "EXEC",
            ("EVAL", "return redis.call('PUBLISH', '{t}news', 'three')", "0"),
            "SPUBLISH {t}news four",
            "PUBLISH {t}other five",
        )
        assert await subscribers[shards.names.index(primary)].reply(within=0.2) is TIMED_OUT
        shards.release()
        assert await client.reply() == 2  # subscriptions on this node
        assert [await client.reply() for _ in range(4)] == [b"OK", b"QUEUED", b"QUEUED", [b"OK", 2]]
        assert [await client.reply() for _ in range(3)] == [2, 1, 0]
        await asyncio.sleep(0.5)
        for subscriber in subscribers:
            for text in (b"one", b"two", b"three"):
                assert await subscriber.reply() == [b"message", b"{t}news", text]
                assert await subscriber.reply() == [b"pmessage", b"{t}n*", b"{t}news", text]
        assert await sharded.reply() == [b"smessage", b"{t}news", b"four"]

    Shards(50).run(scenario)


def test_a_resp2_subscriber_may_only_use_pubsub_commands() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        subscriber = await connect_subscriber(shards, primary, "SUBSCRIBE a", "PSUBSCRIBE b*")
        refused = await subscriber.ask("GET {t}a")
        assert str(refused).startswith("ERR Can't execute 'get': only (P|S)SUBSCRIBE")
        assert await subscriber.ask("PING") == [b"pong", b""]
        client = await shards.connect(primary)
        assert await client.ask("PUBSUB CHANNELS") == [b"a"]
        assert await client.ask("PUBSUB NUMSUB a b") == [b"a", 1, b"b", 0]
        assert await client.ask("PUBSUB NUMPAT") == 1
        assert await subscriber.ask("UNSUBSCRIBE") == [b"unsubscribe", b"a", 1]
        assert await subscriber.ask("PUNSUBSCRIBE b*") == [b"punsubscribe", b"b*", 0]
        assert await subscriber.ask("GET {t}a") is None
        assert await subscriber.ask("UNSUBSCRIBE") == [b"unsubscribe", None, 0]
        resp3_client = await shards.connect(primary)
        await resp3_client.ask("HELLO 3")
        assert await resp3_client.ask("SUBSCRIBE a") == [b"subscribe", b"a", 1]
        assert await resp3_client.ask("GET {t}a") is None
        assert await client.ask("PUBLISH a hi") == 1
        assert await resp3_client.reply() == [b"message", b"a", b"hi"]
        assert await resp3_client.ask("RESET") == b"RESET"
        assert await client.ask("PUBSUB CHANNELS") == []
        replica = await shards.connect((await shards.replicas())[0])
        assert str(await replica.ask("PUBLISH a hi")).startswith("MOVED")

    Shards(51).run(scenario)


def test_uncommitted_messages_are_not_delivered() -> None:
    """A primary is deposed while it has uncommitted messages."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        subscribers = [
            await connect_subscriber(shards, n, "SUBSCRIBE {t}news") for n in shards.names
        ]
        client = await shards.connect(primary)
        shards.cut_from_log(primary)
        client.send("PUBLISH {t}news lost")
        while primary in shards.serving() or not shards.serving():
            await asyncio.sleep(0.01)
        shards.release()
        assert await client.reply() is CLOSED
        await shards.settled()
        assert await (await shards.to_primary()).ask("PUBLISH {t}news heard") >= 0
        for subscriber in subscribers:
            assert await subscriber.reply() == [b"message", b"{t}news", b"heard"]

    Shards(52, options=SHORT).run(scenario)


@pytest.mark.parametrize("rebuilds", [False, True])
def test_subscriber_gets_each_message_once_across_a_demotion(rebuilds: bool) -> None:
    """A deposed primary replays the log, which has both delivered and undelivered messages."""

    async def scenario(shards: Shards) -> None:
        old = await shards.primary()
        subscriber = await connect_subscriber(shards, old, "SUBSCRIBE {t}news")
        client = await shards.connect(old)
        assert await client.ask("PUBLISH {t}news one") == 1
        shards.cut_from_log(old)
        if rebuilds:
            client.send("PUBLISH {t}news lost")
        while old in shards.serving() or not shards.serving():
            await asyncio.sleep(0.01)
        assert await (await shards.to_primary()).ask("PUBLISH {t}news two") == 0
        shards.release()
        await shards.settled()
        assert await (await shards.to_primary()).ask("PUBLISH {t}news three") >= 0
        for text in (b"one", b"two", b"three"):
            assert await subscriber.reply() == [b"message", b"{t}news", text]
        assert await subscriber.reply(within=0.5) is TIMED_OUT

    Shards(55, options=SHORT).run(scenario)


def test_subscriber_on_starting_node_misses_no_message_silently() -> None:
    """A node does not deliver messages that predate its first contact with the log.

    It therefore disconnects a subscriber that may have missed such a message.
    """

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        late = next(name for name in shards.names if name != primary)
        shards.kill(late)
        shards.cut_from_log(late)
        shards.start_node(late)
        await asyncio.sleep(0.05)
        subscriber = await connect_subscriber(shards, late, "SUBSCRIBE {t}news")
        assert await (await shards.to_primary()).ask("PUBLISH {t}news one") == 0
        shards.release()
        await shards.settled()
        assert await subscriber.reply(within=0.5) is CLOSED

    Shards(56, options=SHORT).run(scenario)


def test_blocking_xread_on_primary_and_replica() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client, reader = await shards.connect(primary), await shards.connect(primary)
        replica_reader = await shards.to_replica()
        await client.ask("XADD {t}s 1-1 a 1")
        await shards.settled()
        for each in (reader, replica_reader):
            each.send("XREAD BLOCK 0 STREAMS {t}s {t}z $ 0")
        await asyncio.sleep(0.1)
        shards.hold(primary)
        client.send("XADD {t}s 2-1 a 2")
        assert await reader.reply(within=0.2) is TIMED_OUT
        added = [[b"{t}s", [[b"2-1", [b"a", b"2"]]]]]
        assert await replica_reader.reply() == added  # the entry is committed
        shards.release()
        assert await reader.reply() == added
        assert await reader.ask("XREAD BLOCK 50 STREAMS {t}s $") is None

    Shards(53, nodes=2).run(scenario)


def test_consumers_of_a_group_share_its_entries() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        await client.ask("XGROUP CREATE {t}s g $ MKSTREAM")
        readers = []
        for consumer in ("alice", "bob"):
            reader = await shards.connect(primary)
            reader.send(f"XREADGROUP GROUP g {consumer} BLOCK 0 STREAMS {{t}}s >")
            await asyncio.sleep(0.05)
            readers.append(reader)
        for i in (1, 2):
            assert await client.ask(f"XADD {{t}}s {i}-1 n {i}") == b"%d-1" % i
        for i, reader in enumerate(readers, 1):
            assert await reader.reply() == [[b"{t}s", [[b"%d-1" % i, [b"n", b"%d" % i]]]]]
        assert (await client.ask("XPENDING {t}s g"))[3] == [[b"alice", b"1"], [b"bob", b"1"]]
        error_codes = {"XGROUP DESTROY {t}s g": "NOGROUP", "DEL {t}s": "UNBLOCKED"}
        for command, code in error_codes.items():
            readers[0].send("XREADGROUP GROUP g alice BLOCK 0 STREAMS {t}s >")
            await asyncio.sleep(0.05)
            assert await client.ask(command) == 1
            reply = await readers[0].reply()
            assert isinstance(reply, hiredis.ReplyError)
            assert str(reply).startswith(code)
            await client.ask("XGROUP CREATE {t}s g $ MKSTREAM")
        await shards.settled()
        digests = [await (await shards.connect(n)).ask("DEBUG DIGEST") for n in shards.names]
        assert len(set(digests)) == 1

    Shards(54).run(scenario)
