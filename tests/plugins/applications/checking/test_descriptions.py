"""Tests that violations are described by their effect on the application, not as raw bytes."""

import random
from typing import Any

import pytest

from harness.history import events
from harness.plugins.applications.checking.formatting import command_text, reply_text
from harness.plugins.applications.checking.loss_effects import EffectTracker
from harness.plugins.applications.checking.operations import as_unanswered, by_database
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.script_events import ScriptCall, encoded_call
from harness.plugins.applications.models.recorded import RecordedCommands
from tests.support.application.histories import MS, application, command_history
from tests.support.application.timed_commands import (
    FAILOVER,
    NO_FAILOVER,
    TimedCommand,
    check_commands,
)
from tests.support.exploration import seeds
from tests.support.verdicts import violation_ids

SHA = "628bd136a573a06b346879695681af12ccef300f"
PICKLE = "!\x80\x05\x95… (254 bytes, sha256 2a365061c5a2a365)"


@pytest.mark.parametrize("seed", seeds(3))
def test_every_result_cites_the_lost_write_that_was_observed_soonest(seed: int) -> None:
    read_times = random.Random(seed).sample(range(20_000, 30_000, 100), 40)
    commands: list[TimedCommand] = []
    for i, read_at in enumerate(read_times):
        commands += [(9500 + i, f"SET order:{i} new", "OK"), (read_at, f"GET order:{i}", None)]
    key = f"order:{read_times.index(min(read_times))}"
    verdicts = check_commands(sorted(commands), FAILOVER)
    first = verdicts["kept-writes"].evidence["findings"][0]
    assert first["keys"] == [key]
    assert first["sentence"] in verdicts["kept-writes"].why
    assert f"SET {key} new was acknowledged" in verdicts["linearizable"].as_required().why


def test_a_loss_is_described_by_its_effect_with_long_lived_keys_first() -> None:
    cases = [  # key prefix, key count, replicated write, lost write, final read, its reply
        ("page:", 5, "", "SET {} new EX 60", "GET {}", None),
        ("session:", 4, "SET {} old EX 86400", "SET {} new EX 86400", "GET {}", "old"),
        ("cart:", 2, "SET {} old", "DEL {}", "GET {}", "old"),
        ("lease:", 1, "SET {} old EX 1000", "EXPIRE {} 5000", "TTL {}", 980),
    ]
    commands: list[TimedCommand] = []
    for prefix, count, replicated, lost, read, reply in cases:
        for key in (f"{prefix}{i}" for i in range(count)):
            ms = len(commands)
            commands += [(ms, replicated.format(key), "OK")] if replicated else []
            commands += [(9500 + ms, lost.format(key), "OK" if lost.startswith("SET") else 1)]
            commands += [(20_000 + ms, read.format(key), reply)]
    verdict = check_commands(commands, FAILOVER)["kept-writes"]
    assert verdict.valid is False
    assert violation_ids(verdict) == {"application-write-lost"}
    assert verdict.why.startswith(
        "12 acknowledged writes are lost: 2 deleted cart:* keys came back, 4 session:* keys "
        "reverted, and 6 other keys lost writes; for example, DEL cart:0 was acknowledged by n1"
    )
    (term,) = verdict.evidence["terms"]
    assert [(each["name"], each["effect"], each["ttl_s"]) for each in term["alike"]] == [
        ("cart:*", "came-back", None),
        ("session:*", "reverted", 86400),
        ("lease:*", "ttl-reverted", 5000),
        ("page:*", "missing", 60),
    ]


STREAM = ["XADD k 1-1 f a", "XADD k 2-1 f b", "XGROUP CREATE k g 0"]
DELIVER = "XREADGROUP GROUP g c COUNT 1 STREAMS k >"


@pytest.mark.parametrize(
    ("retained", "lost", "effect"),
    [
        ([*STREAM, DELIVER], ["XACK k g 1-1"], "pending-again"),
        (STREAM, [DELIVER], "group-reverted"),
        (STREAM, [DELIVER, "XACK k g 1-1"], "group-reverted"),
        ([*STREAM, DELIVER], ["XCLAIM k g d 0 1-1"], "group-reverted"),
        (STREAM, ["XGROUP DESTROY k g"], "group-reverted"),
        ([*STREAM, DELIVER], ["XACK k g 1-1", "XADD k 3-1 f c"], "reverted"),
        (["HSET k pending 1 group 1"], ["HDEL k pending"], "reverted"),
        (["HSET k f 1"], ["HEXPIRE k 100 FIELDS 1 f"], "ttl-reverted"),
    ],
)
def test_the_effect_of_a_loss_names_the_part_of_the_value_that_differs(
    retained: list[str], lost: list[str], effect: str
) -> None:
    model = RecordedCommands.of("Redis 8.2.0")
    pairs = command_history(*((command.split(), None) for command in [*retained, *lost])).pairs
    (operations,) = by_database(pairs, model).values()
    operations = [*map(as_unanswered, operations)]  # so that any reply fits
    tracker = EffectTracker(
        model, (), dict.fromkeys(operations[len(retained) :], "abandoned"), (), ()
    )
    tracker.run(operations, model.keyspace(), lambda op: True)
    assert {each.losses[b"k"].effect_at(0) for each in tracker.remaining.values()} == {effect}


@pytest.mark.parametrize("failover", [FAILOVER, NO_FAILOVER])
def test_a_lost_flush_lists_every_key_that_survived_it(failover: Any) -> None:
    commands: list[TimedCommand] = [
        (1, "SET a 1", "OK"),
        (2, "SET b 1", "OK"),
        (9500, "FLUSHDB", "OK"),
    ]
    commands += [(20_000, "GET a", "1"), (20_001, "GET b", "1")]
    evidence = check_commands(commands, failover)["kept-writes"].evidence
    assert evidence["lost_commands"] == [{"command": "FLUSHDB", "writes": 1, "keys": ["a", "b"]}]
    assert [finding["keys"] for finding in evidence["findings"]] == [["a", "b"]]


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["SET", "page", PICKLE, "EX", "3"], "SET page <254 bytes> EX 3"),
        (["FLUSHALL", "#3"], "FLUSHALL"),
        (["SWAPDB", "#3", "0", "1"], "SWAPDB 0 1"),
        (["SET", "page", ["\x80\x05"]], "SET page <2 bytes>"),
        (["SET", "page", "<html>… (254 bytes, sha256 2a365061c5a2a365)"], "SET page <html>…"),
        (["EVALSHA", f"{SHA}#7", "1", "limit", "60"], "a script on limit"),
        (["EVALSHA", SHA, "0", "60"], "a script"),
        (["FCALL", "order#7", "1", "orders"], "FCALL order on orders"),
        (["EXEC", [], [["INCR", "a"], ["EVALSHA", SHA, "0"]]], "MULTI INCR a; a script EXEC"),
    ],
)
def test_a_command_shows_no_binary_value_or_digest(arguments: Any, text: str) -> None:
    assert command_text(arguments) == text


def test_a_reply_shows_no_binary_value_or_digest() -> None:
    assert reply_text(["a", PICKLE, None, [1]]) == "[a, <254 bytes>, nil, [1]]"
    assert reply_text([["error", "WRONGTYPE"]]) == "the error WRONGTYPE"


def test_a_script_is_named_by_the_writes_in_its_trace() -> None:
    trace = [["GET", "limit"], ["incr", "limit"], ["EXPIRE", "limit", "60"]]
    recorded = command_history((["EVALSHA", f"{SHA}#1", "1", "limit"], 1), (["GET", "limit"], None))
    for op in recorded.history[:2]:
        op.f = "script"
    seen = TrafficSeen(empty=True, scripts={"#1": encoded_call(ScriptCall(trace=trace))})
    recorded.history.extend(events.operations(seen, None, len(recorded.history), 9 * MS))
    why = application().claims()["kept-writes"].check(recorded).why
    assert "; a script (INCR limit; EXPIRE limit) was acknowledged" in why


INCREMENTS = ["EXEC", ["1"], [["INCR", "a"], ["INCR", "b"]]]


@pytest.mark.parametrize(
    ("commands", "text"),
    [
        (
            [(["SET", "a", "1"], "OK"), (["GET", "a"], "2")],
            "expected 1, because the last write was SET a 1 at 0.001 s",
        ),
        ([(["GET", "a"], "2")], "expected nil, because no recorded command had written the key"),
        ([(["WATCH", "1", "a"], "OK"), (INCREMENTS, [1, 7])], "expected 1 from INCR b, because"),
        (
            [(["WATCH", "1", "a"], "OK"), (["SET", "a", "1"], "OK"), (INCREMENTS, [2, 1])],
            "expected nil (a watched key had changed), because the last write was SET a 1",
        ),
        ([(["KEYS", "*"], ["a"])], "expected a reply without a, because no recorded command"),
    ],
)
def test_a_contradiction_shows_the_expected_reply_and_why(commands: Any, text: str) -> None:
    recorded = command_history(*commands)
    for op in recorded.history:
        op.f = "read" if op.value[1][0][0] in ("GET", "KEYS") else op.f
    verdict = application().claims()["linearizable"].check(recorded)
    assert (verdict.valid, violation_ids(verdict)) == (False, {"application-wrong-reply"})
    assert text in verdict.why
