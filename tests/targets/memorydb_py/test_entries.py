"""Tests that log entries round-trip through their encoding, and that malformed ones are
rejected."""

import asyncio

import msgspec
import pytest

from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch
from tests.targets.memorydb_py.shards import SHORT, Shards


def test_effect_and_leadership_entries_round_trip() -> None:
    effects = [[(b"SET", b"a", b"1"), (b"DEL", b"b")], [], [(b"PUBLISH", b"c", b"m")]]
    decoded = entries.decode(entries.encode(effects))
    assert decoded == [[list(command) for command in entry] for entry in effects]
    for entry in (
        entries.Leader("n1", 7, 1),
        entries.Renew(5, 600),
        entries.Release("n2"),
        entries.Release(None),
    ):
        assert entries.decode(entries.encode_control(entry)) == [entry]


def test_a_later_version_may_add_fields() -> None:
    assert entries.decode(msgspec.msgpack.encode([[0, "n1", 7, 2, 600, None, "more"]])) == [
        entries.Leader("n1", 7, 2, 600)
    ]


def test_version_1_entries_decode_without_a_lease_duration() -> None:
    assert entries.decode(msgspec.msgpack.encode([[0, "n1", 7, 1], [1, 5]])) == [
        entries.Leader("n1", 7, 1, 0),
        entries.Renew(5, 0),
    ]


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xff",
        msgspec.msgpack.encode([[99, "of a kind that is not known"]]),
        msgspec.msgpack.encode([[0, 1, 1, 1]]),
        msgspec.msgpack.encode([[1]]),
        msgspec.msgpack.encode([[["SET", "a", "1"]]]),
        msgspec.msgpack.encode([[[b"SET", b"a", b"1"], 5]]),
        msgspec.msgpack.encode([[[b"SET", b"a", b"1"], None]]),
        msgspec.msgpack.encode([[[]]]),
        msgspec.msgpack.encode({"a": 1}),
    ],
)
def test_malformed_entry_is_rejected(payload: bytes) -> None:
    with pytest.raises(entries.UndecodableBatch, match="cannot decode a log entry"):
        entries.decode(payload)


@pytest.mark.system
def test_undecodable_entry_exits_with_one_line_error() -> None:
    """A node that skipped the entry would lose the writes in it."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        intruder = await shards.user("intruder", "m2")
        tail = await intruder.tail()
        shards.kill(primary)
        tail = await intruder.tail()
        payload = msgspec.msgpack.encode([[99]])
        await intruder.append(tail, Batch(tail.n + 1, tail.n + 1, tail.n + 1, payload))
        others = [name for name in shards.names if name != primary]
        while any(shards.processes[name].state == "running" for name in others):
            await asyncio.sleep(0.01)
        lines = [line for line in shards.lines if "cannot decode a log entry" in line]
        assert {line.split()[0] for line in lines} >= set(others)

    Shards(5, options=SHORT).run(scenario)
