"""Tests the rules of the workload `blocking` on written-out results."""

import random
from typing import Any

import pytest

from harness.plugins.fuzzers.blocking.excuses import Excuses
from harness.plugins.fuzzers.blocking.generator import Features, ScenarioGenerator
from harness.plugins.fuzzers.blocking.records import (
    NO_REPLY,
    TTL_MS,
    Linger,
    LingerResult,
    Migration,
    MigrationResult,
    Probe,
    Value,
    Waiter,
    WaiterResult,
    WaitResult,
    Wakeup,
    WakeupResult,
    must_leave,
)
from harness.plugins.fuzzers.blocking.redirection_checker import (
    linger_violations,
    migration_violations,
)
from harness.plugins.fuzzers.blocking.wakeup_checker import WakeupRules, wait_problem
from harness.redis.known_bugs import WAKEUP_RESTARTS_TIMEOUT
from tests.support.redis_plugin.waiters import ABORTED, EXECUTED, LIST, POP, WATCH

SERVED, BLOCKED = WaiterResult([["@a", "e"]]), WaiterResult([None], released=True)
WRONG = "wakeup-wrong-result"


def violation(
    *clients: tuple[Waiter, WaiterResult], change: str = "RPUSH @a e", **fields: Any
) -> str | None:
    expiry = {name: fields.pop(name, []) for name in ("stale", "expiring")}
    scenario = Wakeup([], [waiter for waiter, _ in clients], [change], **expiry)
    result = WakeupResult("n1", waiters=[seen for _, seen in clients], replies=[(1, 1)], **fields)
    return next((each.id for each in WakeupRules(scenario, result).violations()), None)


def test_an_element_goes_to_exactly_the_first_client() -> None:
    assert violation((POP, SERVED), (POP, BLOCKED), shadow=LIST) is None
    assert violation((POP, BLOCKED), (POP, SERVED), shadow=LIST) == WRONG
    assert violation((POP, SERVED), (POP, SERVED), shadow=LIST) == WRONG
    assert violation((POP, BLOCKED), shadow=LIST) == WRONG
    assert violation((POP, WaiterResult([NO_REPLY])), shadow=LIST) == WRONG
    assert violation((POP, BLOCKED), shadow=LIST, after=LIST) == "client-left-blocked"
    assert violation((POP, SERVED), shadow=LIST, replica=LIST) == "wakeup-not-replicated"


def test_a_blocked_move_serves_and_aborts_the_clients_of_its_destination() -> None:
    move = Waiter("BLMOVE @b @a LEFT LEFT 0"), WaiterResult(["e"])
    pushed = {"change": "RPUSH @b e", "shadow": {"0@b": LIST["0@a"]}}
    assert violation((POP, SERVED), move, (WATCH, ABORTED), **pushed) is None
    assert violation((POP, BLOCKED), move, after=LIST, **pushed) == "client-left-blocked"
    assert violation(move, (WATCH, EXECUTED), after=LIST, **pushed) == "change-not-noticed"


@pytest.mark.parametrize("after", [{}, LIST, {"0@a": Value("stream")}])
def test_a_consumer_is_unblocked_when_its_group_disappears(after: dict[str, Value]) -> None:
    read = Waiter("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS @a >")
    keys = {"before": {"0@a": Value("stream", (), "0-0")}, "shadow": after, "after": after}
    assert violation((read, WaiterResult(["-NOGROUP"])), **keys) is None
    assert violation((read, BLOCKED), **keys) == "client-left-blocked"


@pytest.mark.parametrize(
    ("ended", "is_wrong"),
    [((60, 75), False), ((5, 9000), False), ((5, 40), True), ((90, 120), True)],
)
def test_a_timeout_is_wrong_only_if_the_server_shows_it(
    ended: tuple[int, int], is_wrong: bool
) -> None:
    client = Waiter("BLPOP @a 0.07", timeout_ms=70), WaiterResult([None], (0, 2), ended)
    assert violation(client) == ("wrong-blocking-timeout" if is_wrong else None)


@pytest.mark.parametrize(("offset", "allowed"), [(-1, [[]]), (0, [[], None]), (1, [None])])
def test_exec_around_the_expiry_time(offset: int, allowed: list[Any]) -> None:
    for reply in ([], None):
        seen = WaiterResult([reply], ended=(TTL_MS + offset,) * 2)
        found = violation((WATCH, seen), change="DEL @b", before=LIST, expiring=["0@a"])
        assert (found is None) == (reply in allowed)


def test_a_flush_affects_only_the_clients_of_live_keys() -> None:
    flush = {"change": "FLUSHALL", "before": LIST}
    assert violation((WATCH, ABORTED), (Waiter("EXISTS @a"), WaiterResult(["@a"])), **flush) is None
    assert violation((WATCH, EXECUTED), **flush) == "change-not-noticed"
    assert violation((Waiter("EXISTS @a"), WaiterResult()), **flush) == "change-not-noticed"
    assert violation((WATCH, ABORTED), stale=["0@a"], **flush) == WRONG


def test_a_paused_primary_hides_expired_keys_but_changes_nothing() -> None:
    assert violation(before=LIST, stale=["0@a"], paused={}) is None
    assert violation(before=LIST, stale=["0@a"], paused=LIST) == "write-during-pause"
    not_yet_expired = {"0@a": Value("list", ("e",), volatile=True)}
    assert violation(before=LIST, expiring=["0@a"], paused=not_yet_expired) is None
    assert violation(paused={}, expired_in_pause=1) == "write-during-pause"


GROUP_READ = Waiter("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS @a >")
READ, REWOUND = ({"0@a": Value("stream", ("1-0",), id)} for id in ("1-0", "0-0"))
STALLED = Waiter("BLPOP @b 0", then="ECHO padding"), WaiterResult([None, NO_REPLY], released=True)


@pytest.mark.parametrize(
    ("client", "change", "after", "bug"),
    [
        ((GROUP_READ, BLOCKED), "DEL @a", {}, "deleted-stream-wakes-nobody"),
        ((GROUP_READ, BLOCKED), "XGROUP DESTROY @a g", {"0@a": Value("stream")}, None),
        ((GROUP_READ, BLOCKED), "XGROUP SETID @a g 0", REWOUND, "rewind-wakes-nobody"),
        ((GROUP_READ, BLOCKED), "RENAME @b @a", REWOUND, None),
        ((WATCH, EXECUTED), "XGROUP SETID @a g 0", REWOUND, "xgroup-misses-watchers"),
        ((WATCH, EXECUTED), "RENAME @b @a", REWOUND, None),
        ((Waiter("EXISTS @a"), WaiterResult()), "SWAPDB 0 1", {}, "swap-misses-tracking"),
        (STALLED, "DEL @a", {}, "stalled-pipeline"),
    ],
)
def test_a_known_bug_explains_only_its_own_trigger(client, change, after, bug) -> None:
    result = WakeupResult(
        "n1", waiters=[client[1]], replies=[(1, 1)], before=READ, shadow=after, after=after
    )
    (found,) = WakeupRules(Wakeup([], [client[0]], [change]), result).violations()
    assert (found.known_as and found.known_as.id) == bug


@pytest.mark.parametrize("short_reads", [False, True])
@pytest.mark.parametrize(
    ("pause", "change_reply", "replies", "is_behind_blocked_command"),
    [
        ("", 1, [None, NO_REPLY], True),
        ("", 1, [NO_REPLY], False),
        ("primary", NO_REPLY, [None, "PONG"], True),
        ("", NO_REPLY, [None, "PONG"], False),
    ],
)
def test_a_short_command_stalls_by_the_known_bug_only_if_reads_were_short(
    pause, change_reply, replies, is_behind_blocked_command, short_reads
) -> None:
    scenario = Wakeup([], [Waiter("BLPOP @b 0", then="PING")], ["DEL @a"], pause=pause)
    result = WakeupResult(
        "n1", waiters=[WaiterResult(replies, released=True)], replies=[(change_reply, 1)]
    )
    found = next(WakeupRules(scenario, result, short_reads=short_reads).violations())
    assert bool(found.known_as) == (short_reads and is_behind_blocked_command)


def test_only_the_scenarios_with_a_missing_command_are_left_out() -> None:
    missing = frozenset({"EVAL_RO", "BLMPOP", "BZMPOP", "LMPOP", "ZMPOP"})
    features = Features(missing=missing)
    scenarios = [ScenarioGenerator(random.Random(seed), features).wakeup() for seed in range(300)]
    assert {each.pause for each in scenarios} == {"", "replicas"}
    assert "MPOP" not in str(scenarios)
    assert "XREADGROUP" in str(scenarios)


def test_acknowledgement_counts() -> None:
    assert wait_problem("WAIT 2 30", WaitResult(1, 2, 30, 2)) is None
    assert wait_problem("WAITAOF 1 0 30", WaitResult("-ERR", [0, 0], 0, 2)) is None
    assert "at most 1" in wait_problem("WAIT 2 30", WaitResult(2, 2, 1, 1))
    assert "after only" in wait_problem("WAIT 2 30", WaitResult(1, 1, 1, 2))
    assert "afterwards" in wait_problem("WAITAOF 0 1 30", WaitResult([1, 1], [1, 0], 1, 2))
    assert "2 integers" in wait_problem("WAITAOF 0 1 30", WaitResult(1, [1, 1], 1, 2))


def test_known_bugs_are_excused_only_in_their_versions() -> None:
    versions = "Redis 7.0.15", "Redis 7.2.4", "Valkey 8.0.1"
    assert [Excuses(v).apply(WAKEUP_RESTARTS_TIMEOUT) for v in versions] == [False, True, False]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"stuck": {"BLPOP @a 0": "moved"}}, ["client-not-redirected"]),
        ({"executed": ["replica", "replica"]}, ["client-not-redirected"]),
        ({"executed": ["replica", "replica"], "is_writable": True}, []),
        ({"executed": ["primary", "moved"]}, []),
        ({"watched": ["old", None]}, ["change-not-noticed"]),
        ({"unserved": ["XREAD"]}, ["client-left-blocked"]),
        ({"replies": {"XREAD": "-MOVED"}, "states": ["replica"]}, ["wrong-redirection"]),
        ({"replies": {"XREAD": "-MOVED"}, "states": ["replica", "moved"]}, []),
    ],
)
def test_lingering_clients(fields: dict[str, Any], expected: list[str]) -> None:
    found = linger_violations(Linger([], "DEL @c"), LingerResult("n1", **fields), is_calm=True)
    assert [each.id for each in found] == expected


def test_only_writers_must_leave_a_replica() -> None:
    commands = "XREADGROUP GROUP", "XREAD COUNT", "SSUBSCRIBE @a"
    assert [must_leave(each, "replica") for each in commands] == [True, False, False]
    assert all(must_leave(each, "moved") for each in commands)


@pytest.mark.parametrize(
    ("probe", "correct"),
    [
        (Probe("source", "MGET @a @b"), "-TRYAGAIN"),
        (Probe("source", "MGET @a @c"), "-ASK target"),
        (Probe("source", "SPUBLISH @a m"), "served"),
        (Probe("target", "MGET @c @c", "yes"), "served"),
        (Probe("target", "MGET @a @b", "yes"), "-TRYAGAIN"),
        (Probe("target", "MGET @a", "spent"), "-MOVED source"),
    ],
)
def test_a_probe_has_one_correct_outcome(probe: Probe, correct: str) -> None:
    scenario = Migration(["@a", "@b", "@c"], ["@a"], ["@b"], "@a", [probe], stale=["@c"])
    for outcome in ("served", "-TRYAGAIN", "-ASK target", "-MOVED source"):
        result = MigrationResult("n1", "n2", [outcome, "served"], aborted=True)
        assert any(migration_violations(scenario, result)) == (outcome != correct)


def test_cluster_scenarios_use_one_database_and_can_keep_flushes_apart() -> None:
    features, flushes = Features(is_cluster=True, flushes_alone=True), 0
    for seed in range(500):
        scenario = ScenarioGenerator(random.Random(seed), features).wakeup()
        assert not any(text in str(scenario) for text in ("SELECT 1", "SWAPDB", "db=1"))
        if "FLUSH" in str(scenario.change):
            flushes += 1
            assert scenario.form == "plain"
    assert flushes
