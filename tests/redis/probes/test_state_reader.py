"""The state of servers whose types differ from the types of Redis."""

import asyncio
from unittest.mock import AsyncMock

from harness.redis.probes.state import ServerState, _format, differences
from harness.redis.probes.state_reader import StateReader


def state_with_hyperloglog(count: int) -> ServerState:
    replies = {"TYPE": "hyperloglog", "PEXPIRETIME": -1, "PFCOUNT": count, "TIME": ["1", "0"]}

    async def calls(*commands):
        return [replies.get(name, Exception("unsupported type")) for name, *_ in commands]

    return asyncio.run(StateReader("n1", calls).read_keys(["k"]))


def test_a_hyperloglog_that_cannot_be_dumped_is_compared_by_its_count() -> None:
    assert not differences(state_with_hyperloglog(2), state_with_hyperloglog(2))
    (found,) = differences(state_with_hyperloglog(2), state_with_hyperloglog(3))
    assert (found.key, found.aspect) == ("k", "value")


def test_groups_are_compared_although_the_full_stream_info_omits_them() -> None:
    def state(*groups: str) -> ServerState:
        replies = {
            "TYPE k": "stream",
            "PEXPIRETIME k": -1,
            "TIME": ["1", "0"],
            "XINFO STREAM": ["length", 0, "entries", []],
            "XINFO GROUPS": [["name", name, "last-delivered-id", "0-0"] for name in groups],
        }

        async def calls(*commands):
            return [replies.get(" ".join(each[:2]), []) for each in commands]

        return asyncio.run(StateReader("n1", calls).read_keys(["k"]))

    assert not differences(state("g"), state("g"))
    assert differences(state("g"), state())[0].aspect == "groups"


def test_values_are_shown_as_utf_8_or_as_escaped_bytes() -> None:
    values = tuple(each.decode("latin-1") for each in ("6é漢".encode(), b"\xe9\x00", b"a b"))
    assert _format(values) == r'[6é漢, "\xe9\u0000", "a b"]'


def test_an_estimated_expiry_time_does_not_overflow(monkeypatch) -> None:
    reader = StateReader("n1", AsyncMock(return_value=[2**63 - 1000, 5, -1]))
    monkeypatch.setattr(reader, "_supports", AsyncMock(return_value=False))
    monkeypatch.setattr(reader, "time_ms", AsyncMock(return_value=1001))
    assert asyncio.run(reader._expiry_times(["a", "b", "c"])) == [2**63 - 1, 1006, -1]
