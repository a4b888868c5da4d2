"""Comparing the data of nodes: each kind of difference, and the conditions that prevent a
comparison.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import pytest
import redis.exceptions as rx

from harness.history.events import ReplicasCompared
from harness.redis.probes import replica_data
from harness.redis.probes.replica_data import compare
from harness.topology import Shard
from tests.support.redis_plugin.fake_nodes import (
    KEYS,
    NOW_MS,
    REDIS_6_2,
    FakeNode,
    primary,
    replica,
)


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the pause between the rounds of a replica comparison."""
    monkeypatch.setattr(replica_data, "ROUND_INTERVAL_S", 0.0)


def compare_nodes(
    one: FakeNode,
    other: FakeNode,
    waited: Callable[[], float] = lambda: 0.0,
    scope: replica_data.Scope | None = None,
) -> ReplicasCompared:
    nodes = {"n1": one, "n2": other}
    shard = Shard(nodes=["n1", "n2"], primary="n1")
    return asyncio.run(compare(shard, KEYS, nodes.__getitem__, waited, scope=scope))  # type: ignore[arg-type]


@pytest.mark.parametrize("goes", [False, True])
def test_expired_key_must_leave_the_replica_without_a_read_at_the_primary(goes: bool) -> None:
    one, other = (node(f"SET s 1 PXAT {NOW_MS + 1}") for node in (primary, replica))
    one.now_ms += 1000
    answer, polls = other._answer, []

    # TIME is advanced, but the engine's clock is not, so the key does not expire
    def reply_with_primary_clock(command: Sequence[Any]) -> Any:
        if command == ("TYPE", "s"):
            polls.append(command)
            if goes and len(polls) == 3:
                other.do("DEL s")
        return one._answer(command) if command[0] == "TIME" else answer(command)

    other._answer = reply_with_primary_clock  # type: ignore[method-assign]
    found = compare_nodes(one, other)
    assert [each.at_node[-10:] for each in found.differences] == ([] if goes else ["999 ms ago"])


def test_long_values_are_shown_around_the_difference() -> None:
    many = " ".join(map(str, range(1000)))
    found = compare_nodes(primary(f"RPUSH l {many} mine"), replica(f"RPUSH l {many} other"))
    (difference,) = found.differences
    assert difference.at_primary.startswith("list [1, 2, 0, 1")
    assert "998, 999, mine]" in difference.at_primary
    assert "998, 999, other]" in difference.at_node


def test_equal_nodes_are_equal_whatever_the_order_of_members() -> None:
    found = compare_nodes(primary(), replica("SREM c 1", "SADD c 1", "HDEL h f", "HSET h f 1"))
    assert (found.count, found.held, found.looks, found.error) == (0, len(KEYS) - 1, 1, None)


@pytest.mark.parametrize(
    ("key", "command", "at_primary", "at_node"),
    [
        ("s", "SET s 2", "string 1", "string 2"),
        ("s", "DEL s", "string 1", "nothing"),
        ("absent", "SET absent 1", "nothing", "string 1"),
        ("s", "PEXPIREAT s 1900000000001", "string 1", "expires at 1900000000001 ms"),
        ("e", "PEXPIREAT e 1900000000001", "1900000000000 ms", "1900000000001 ms"),
        ("e", "PERSIST e", "1900000000000 ms", "string 1"),
        ("l", "RPUSH l 3", "list [1, 2]", "list [1, 2, 3]"),
        ("l", "LMOVE l l LEFT RIGHT", "list [1, 2]", "list [2, 1]"),
        ("c", "SADD c 3", "set [1, 2]", "set [1, 2, 3]"),
        ("z", "ZADD z 3 a", "zset", "3"),
        ("h", "HSET h f 3", "hash", "3"),
        ("h", "HPEXPIREAT h 1900000000000 FIELDS 1 f", "hash", "field-expiry [f 19"),
        ("x", "XDEL x 1-1", "stream", "stream"),
        ("x", "XACK x group 1-1", "1-1", "stream"),
        ("x", "XGROUP SETID x group 1-2", "1-1", "1-2"),
        ("x", "XSETID x 1-2 ENTRIESADDED 9", "entries-added [2]", "entries-added [9]"),
        ("x", "XSETID x 1-2 MAXDELETEDID 0-5", "max-deleted-entry-id [0-0]", "[0-5]"),
        ("x", "XGROUP SETID x group 1-1 ENTRIESREAD 0", "entries-read [group 1]", "[group 0]"),
        ("x", "XGROUP CREATE x other 0", "without groups", "other"),
    ],
)
def test_difference_is_reported_with_both_values(
    key: str, command: str, at_primary: str, at_node: str
) -> None:
    one, other = primary(), replica(command)
    one.version_line = other.version_line = "redis_version:8.2.0"
    found = compare_nodes(one, other)
    assert found.count == 1
    assert found.looks == replica_data.STABLE_ROUNDS
    (difference,) = found.differences
    assert (difference.key, difference.primary, difference.node) == (key, "n1", "n2")
    assert at_primary in difference.at_primary
    assert at_node in difference.at_node


@pytest.mark.parametrize(("command", "count"), [("PFCOUNT s", 0), ("PFADD s b", 1)])
def test_hyperloglogs_may_differ_only_in_their_cached_count(command: str, count: int) -> None:
    same = "DEL s", "PFADD s a"
    assert compare_nodes(primary(*same, command), replica(*same)).count == count


@pytest.mark.parametrize("versions", [("", ""), ("7.0.15", ""), ("7.0.15", "7.0.15")])
def test_a_known_bug_fails_unless_the_workload_needs_it_and_the_version_has_it(
    versions: tuple[str, str],
) -> None:
    nodes = primary("XGROUP CREATECONSUMER x group idle"), replica()
    for node, version in zip(nodes, versions, strict=True):
        node.version_line = version and f"redis_version:{version}"
    (difference,) = compare_nodes(*nodes).differences
    assert difference.known_bug.startswith("empty-read-consumer") == any(versions)
    found = compare_nodes(*nodes, scope=replica_data.Scope(needs_known_bugs=True))
    assert (found.count, bool(found.excused)) == (0, any(versions))
    assert ("version is unknown" in (found.error or "")) != any(versions)


def test_transient_difference_is_ignored() -> None:
    behind = replica("SET s 0")
    original_calls = behind.calls

    async def catches_up(*commands: Sequence[Any]) -> list[Any]:
        replies = await original_calls(*commands)
        if commands[0][0] == "GET":
            behind.do("SET s 1")
        return replies

    behind.calls = catches_up  # type: ignore[method-assign]
    found = compare_nodes(primary(), behind)
    assert (found.count, found.error) == (0, None)


def test_reads_are_repeated_after_tryagain() -> None:
    busy, errors = primary(), [rx.TryAgainError("busy")] * 3
    answer = busy._answer
    busy._answer = lambda c: errors.pop() if errors and c[0] == "GET" else answer(c)  # type: ignore[method-assign]
    found = compare_nodes(busy, replica())
    assert (found.count, found.error, errors) == (0, None, [])


def test_key_that_has_expired_on_either_node_is_skipped() -> None:
    late = replica("SET e 2 PXAT 1900000000000")
    late.now_ms = 1900000000001
    assert compare_nodes(primary(), late).count == 0


def test_without_pexpiretime_expiry_times_may_differ_by_a_second() -> None:
    for ms, count in ((1900000000900, 0), (1900000001100, 1)):
        old = replica(f"PEXPIREAT e {ms}", version=REDIS_6_2)
        assert compare_nodes(primary(version=REDIS_6_2), old).count == count


def test_redis_6_replica_may_expire_a_key_later_but_not_earlier() -> None:
    for ms, count, late in ((1900000009000, 0, 9000), (1899999991000, 1, 0)):
        for version_line in ("redis_version:6.2.5", ""):
            one, other = primary(version=REDIS_6_2), replica(f"PEXPIREAT e {ms}", version=REDIS_6_2)
            one.version_line = version_line
            found = compare_nodes(one, other)
            assert (found.count, found.late_ms) == ((count, late) if version_line else (1, 0))
    newer = primary()
    newer.version_line = "redis_version:7.0.15"
    assert compare_nodes(newer, replica("PEXPIREAT e 1900000009000")).count == 1


@pytest.mark.parametrize(
    "command",
    ["ROLE", "TYPE", "PEXPIRETIME", "GET", "LRANGE", "HGETALL", "XINFO", "HPEXPIRETIME", "TIME"],
)
def test_nodes_that_deny_access_are_not_compared(command: str) -> None:
    for refusing in (0, 1):
        nodes = primary(), replica()
        nodes[refusing].refuses[command] = "NOPERM this user has no permissions"
        found = compare_nodes(*nodes)
        assert found.error is not None
        assert f"n{1 + refusing}" in found.error
        assert command in found.error
        assert "NOPERM" in found.error


def test_server_without_hash_field_expiry_is_still_compared() -> None:
    old = replica()
    old.refuses["HPEXPIRETIME"] = "ERR unknown command 'HPEXPIRETIME'"
    assert compare_nodes(primary(), old).error is None


def test_nodes_in_the_wrong_state_are_not_compared() -> None:
    clock = iter(range(1000))
    behind = replica()
    behind.role = ["slave", "h", 1, "connected", 99]
    found = compare_nodes(primary(), behind, lambda: next(clock))
    assert found.error == (
        "n2 did not catch up with n1 (replication offset 100) within 30 s: it is at offset 99 "
        "(deadline: 30 s; --max-recovery extends it)"
    )
    former = replica()  # this replica has not yet noticed that its primary was restarted
    former.history = "a0"
    found = compare_nodes(primary(), former, lambda: next(clock))
    assert "n2 did not catch up with n1 (replication offset 100)" in str(found.error)
    assert "it is at offset 100 under a different replication ID" in str(found.error)
    disconnected = replica()
    disconnected.role = ["slave", "h", 1, "connect", 100]
    assert "is not connected" in str(
        compare_nodes(primary(), disconnected, lambda: next(clock)).error
    )
    assert "both claim to be the primary" in str(compare_nodes(primary(), primary()).error)
    assert "n1 is no longer the primary" in str(compare_nodes(replica(), replica()).error)
