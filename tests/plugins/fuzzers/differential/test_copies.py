"""A copy must have every field of its original, and behave like the original afterwards."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from harness.inputs.credentials import Credentials
from harness.plugins.fuzzers.differential import aging
from harness.plugins.fuzzers.differential.actions import action
from harness.plugins.fuzzers.differential.comparisons import Excuses
from harness.plugins.fuzzers.differential.connection import Pipeline
from harness.plugins.fuzzers.differential.continuation import compare_continued, round_trip
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reloading import COPIES, allowed_copies
from harness.redis.probes.state import LOCAL_FIELDS, KeyState, ServerState, differences
from harness.redis.probes.streams import parse_stream_info
from tests.support.live_redis import redis_server


def state(stream=(), group=(), consumer=()) -> ServerState:
    """Return a server with one stream, given further fields at each level of XINFO."""
    groups = [["name", "g", *group, "consumers", [["name", "c", *consumer]]]]
    value, metadata = parse_stream_info([*stream, "entries", [], "groups", groups])
    return ServerState({(0, "x"): KeyState("stream", value, None, metadata)}, 1_000_000)


@pytest.mark.parametrize("level", ["stream", "group", "consumer"])
def test_every_shared_field_is_compared_unless_it_is_local(level: str) -> None:
    for field in ("future-field", "iids-duplicates", "pel-count", *LOCAL_FIELDS):
        one, other = (state(**{level: (field, value)}) for value in (1, 2))
        aspects = [each.aspect.split()[-1] for each in differences(one, other)]
        assert aspects == [field] * (field not in LOCAL_FIELDS)
        assert differences(one, state()) == differences(state(), one) == []  # mixed versions


def test_a_missing_pending_entry_is_one_difference() -> None:
    one = state((), ("pel-count", 1, "pending", [["1-1", "c", 5, 1]]), ("pending", [["1-1", 5, 1]]))
    other = state((), ("pel-count", 0, "pending", []), ("pending", []))
    assert [each.aspect for each in differences(one, other)] == ["pending"]


@pytest.mark.parametrize(
    ("duration_s", "actions", "count"),
    [
        (100, [action("XADD x"), action("XIDMPRECORD y")], 1),
        (1, [action("XADD x")], 0),
        (100, [action("XIDMPRECORD x")], 0),
        (100, [replace(action("XADD x"), time_ms=1)], 0),
        (100, None, 0),
    ],
)
def test_deduplication_records_are_compared_until_they_may_expire(duration_s, actions, count):
    states = [state(("idmp-duration", duration_s, "iids-tracked", n)) for n in (1, 0)]
    outcome = Excuses(["redis 8.8.0"], ["rdb"], actions).compare("rdb", *states)
    assert len(outcome.mismatches) == count
    assert not differences(*states)


@pytest.mark.real
def test_only_results_that_depend_on_the_copy_are_reported(tmp_path) -> None:
    async def aspects(port: int, copy) -> list[str] | None:
        before = action("SADD k a b", "EXPIRE k 100000", "XADD x * f v")
        actions = [before, copy, action("SCARD k", "XADD x * f v")]
        node = Node("n", Pipeline(("127.0.0.1", port), Credentials(), 30))
        with contextlib.closing(node):
            found = await compare_continued(node, actions, lambda: node.writer.call("FLUSHALL"))
        return found and [each.aspect for each in found]

    broken = {"SREM k a": ["reply to SCARD"], "PERSIST k": ["expiry"], "UNKNOWN k": None}
    broken["XGROUP CREATE x g 0"] = ["groups"]  # although the entries' ids vary
    with redis_server(tmp_path, "--enable-debug-command", "yes", version="redis-7.0") as port:
        for kind in COPIES:
            assert asyncio.run(aspects(port, round_trip(kind, b"k"))) == []
        for line, expected in broken.items():
            assert asyncio.run(aspects(port, action(line, where="copy"))) == expected


@pytest.mark.parametrize(
    ("forgetful", "count"), [((), 0), ((b"COPY",), 1), ((b"COPY", b"HSET"), 0)]
)
def test_a_copy_must_expire_its_fields_if_the_original_does(monkeypatch, forgetful, count) -> None:
    unregistered: set[bytes] = set()

    def calls(*commands):
        unregistered.update(a for c in commands if c[0] in forgetful for a in c)
        return [1 + (c[0] == b"HLEN" and c[1] in unregistered) for c in commands]

    monkeypatch.setattr(aging, "POLL_S", 0)
    server = Mock(calls=AsyncMock(side_effect=calls))
    node = Mock(writer=server, admin=server)
    found = asyncio.run(aging.unexpired_copies(node, list(COPIES), b"h:", 0))
    assert [each.mismatch.actual for each in found] == ["the expired hash field after COPY"] * count


def test_a_copy_uses_no_excluded_command() -> None:
    assert allowed_copies({"DEBUG", "DUMP", "COPY"}) == ["RENAME"]
