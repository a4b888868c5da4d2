"""Tests that a run is valid only if the loss of any write at risk would have been detected.

A write is at risk if a fault, such as a failover soon after the write, could have lost it. These
histories have no positions, so only later replies can show that such a write survived.
"""

import random
from typing import Any

import pytest

from harness.checkers.verdict import UNKNOWN, Verdict, worst
from harness.history.events import FaultBegan, FaultEnded
from harness.plugins.applications.history.application import TrafficSeen, Verified
from tests.support.application.timed_commands import (
    FAILOVER,
    NO_FAILOVER,
    TimedCommand,
    check_commands,
)
from tests.support.exploration import seeds

# Checkable writes that the tests add, so that enough writes are checked for a verdict.
FILLER: list[TimedCommand] = [*((i, "INCR n", i) for i in range(1, 10)), (30_000, "GET n", "9")]


def unchecked_groups(verdict: Verdict) -> list[tuple[str, str, bool, int]]:
    groups = verdict.evidence["unchecked"]
    return sorted((g["command"], g["reason"], g["at_risk"], g["writes"]) for g in groups)


def test_one_unchecked_write_at_risk_makes_the_run_unknown() -> None:
    sent = [*FILLER, (9500, "JSON.SET doc $ 1", "OK"), (20_000, "TYPE doc", "none")]
    verdict = check_commands(sent, FAILOVER)["judged-keys"]
    assert verdict.valid == UNKNOWN
    assert verdict.why.startswith(
        "a fault may have lost 1 acknowledged write that could not be checked: JSON.SET (1) on the "
        "key doc, which the checker cannot model"
    )
    assert verdict.evidence["unchecked"] == [
        {"command": "JSON.SET", "reason": "JSON.SET", "at_risk": True, "writes": 1, "keys": ["doc"]}
    ]


@pytest.mark.parametrize("ms", [100, 15_000])
def test_an_unchecked_write_that_was_not_at_risk_is_only_listed(ms: int) -> None:
    verdict = check_commands([*FILLER, (ms, "JSON.SET doc $ 1", "OK")], FAILOVER)["judged-keys"]
    assert verdict.valid is True
    assert "9 of 10 acknowledged writes were checked" in verdict.why
    assert "no fault could have lost the other 1: JSON.SET (1) on the key doc" in verdict.why


def test_coverage_counts_writes_rather_than_keys() -> None:
    settings: list[TimedCommand] = [(i, f"SET s{i} 1", "OK") for i in range(9)]
    reads: list[TimedCommand] = [(900 + i, f"GET s{i}", "1") for i in range(9)]
    orders: list[TimedCommand] = [(100 + i, "TS.ADD orders * 1", i) for i in range(10)]
    verdict = check_commands([*settings, *orders, *reads], NO_FAILOVER)["judged-keys"]
    assert verdict.valid == UNKNOWN
    assert verdict.why.startswith("10 of 19 acknowledged writes could not be checked: TS.ADD (10)")


PUSH, UNSUPPORTED_COMMAND = (9500, "RPUSH q a", 1), (15_000, "M.TRIM q", "OK")
BOTH_UNCHECKED = [("M.TRIM", "M.TRIM", False, 1), ("RPUSH", "M.TRIM", True, 1)]
PUSH_UNDETERMINED = BOTH_UNCHECKED[1:]


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        ([PUSH, UNSUPPORTED_COMMAND], BOTH_UNCHECKED),
        # LLEN does not read the whole value, but it shows that the failover retained the push.
        (
            [PUSH, (12_000, "LLEN q", 1), UNSUPPORTED_COMMAND],
            [BOTH_UNCHECKED[0], ("RPUSH", "M.TRIM", False, 1)],
        ),
        # The read precedes the failover.
        ([PUSH, (9600, "LRANGE q 0 -1", ["a"]), UNSUPPORTED_COMMAND], BOTH_UNCHECKED),
        ([PUSH, (12_000, "LRANGE q 0 -1", ["a"]), UNSUPPORTED_COMMAND], BOTH_UNCHECKED[:1]),
        (
            [PUSH, (12_000, "DEL q", 1), UNSUPPORTED_COMMAND],
            [("DEL", "M.TRIM", False, 1), BOTH_UNCHECKED[0]],
        ),
        # M.TRIM may have met the loss before the key was overwritten.
        ([PUSH, UNSUPPORTED_COMMAND, (16_000, "DEL q", 1)], PUSH_UNDETERMINED),
        (
            [PUSH, UNSUPPORTED_COMMAND, (16_000, "SET q 1", "OK"), (17_000, "DEL q", 1)],
            PUSH_UNDETERMINED,
        ),
        (
            [PUSH, UNSUPPORTED_COMMAND, (16_000, "SETNX q 1", 1), (17_000, "GETDEL q", "1")],
            PUSH_UNDETERMINED,
        ),
        # LLEN reveals the key's value, but does not overwrite it, so both writes stay unchecked
        ([PUSH, UNSUPPORTED_COMMAND, (16_000, "LLEN q", 0)], BOTH_UNCHECKED),
        # M.TRIM gets no reply, but could explain why the pushed element is missing.
        ([PUSH, (9900, "M.TRIM q", ...)], BOTH_UNCHECKED[1:]),
    ],
)
def test_a_later_unknown_command_hides_earlier_writes(
    sent: list[TimedCommand], expected: Any
) -> None:
    found = check_commands([*FILLER, *sent, (20_000, "TYPE q", "none")], FAILOVER)
    assert found["kept-writes"].valid == found["judged-keys"].valid
    assert unchecked_groups(found["judged-keys"]) == expected


def test_a_flush_overwrites_unchecked_writes_but_excuses_no_write_at_risk() -> None:
    sent = [
        PUSH,
        UNSUPPORTED_COMMAND,
        (16_000, "FLUSHDB", "OK"),
        (17_000, "RPUSH q b", 1),
        (18_000, "LLEN q", 1),
    ]
    assert unchecked_groups(check_commands(sent, FAILOVER)["judged-keys"]) == PUSH_UNDETERMINED


def test_a_read_of_the_value_does_not_check_a_ttl() -> None:
    sent = [
        (20, "SET q 1", "OK"),
        (9500, "EXPIRE q 900", 1),
        (12_000, "GET q", "1"),
        UNSUPPORTED_COMMAND,
    ]
    assert ("EXPIRE", "M.TRIM", True, 1) in unchecked_groups(
        check_commands(sent, FAILOVER)["judged-keys"]
    )


@pytest.mark.parametrize(
    ("reads", "valid"),
    [
        ([], UNKNOWN),
        ([(9600, "LLEN q", 1)], UNKNOWN),
        ([(12_000, "LLEN q", 1)], True),
        ([(12_000, "KEYS *", ["n", "q"])], True),
    ],
)
def test_a_write_at_risk_needs_a_read_after_the_failover(
    reads: list[TimedCommand], valid: Any
) -> None:
    assert check_commands([*FILLER, PUSH, *reads], FAILOVER)["judged-keys"].valid == valid


@pytest.mark.parametrize(
    ("fault", "did", "primaries", "valid"),
    [
        ("kill", {"node": "n1"}, NO_FAILOVER, UNKNOWN),
        ("kill", {}, NO_FAILOVER, UNKNOWN),
        ("kill", {"node": "n2"}, NO_FAILOVER, True),
        ("kill", {"node": "n1"}, FAILOVER, True),  # replaced by a replica that had the write
        ("move-slots", {}, NO_FAILOVER, UNKNOWN),
        ("slow", {"node": "n1"}, NO_FAILOVER, True),
    ],
)
def test_a_restart_or_a_slot_migration_puts_all_earlier_writes_at_risk(
    fault: str, did: Any, primaries: Any, valid: Any
) -> None:
    began, ended = (9000, FaultBegan(fault=fault, did=did)), (11_000, FaultEnded(fault=fault))
    sent = [*FILLER, (100, "JSON.SET doc $ 1", "OK")]
    assert check_commands(sent, began, ended, primaries)["judged-keys"].valid == valid


@pytest.mark.parametrize(
    ("later", "check", "valid"),
    [
        ((12_000, "FLUSHDB", "OK"), "judged-keys", UNKNOWN),
        ((12_000, "GET order", None), "kept-writes", False),
        ((12_000, "GET order", "paid"), "kept-writes", True),
    ],
)
def test_a_restart_is_a_fork_even_if_no_node_reports_its_role(later, check, valid):
    began = FaultBegan(fault="kill", did={"node": "n1"})
    faults = (9000, began), (11_000, FaultEnded(fault="kill"))
    sent = [*FILLER, (100, "SET order paid", "OK"), later]
    assert check_commands(sent, *faults, NO_FAILOVER)[check].valid == valid


def test_unchecked_features_are_listed() -> None:
    sent = [*FILLER, (20, "JSON.SET doc $ 1", "OK"), (30, "TYPE doc", "ReJSON-RL")]
    sent += [(40, "SADD s a b", 2), (50, "SRANDMEMBER s", "a")]
    seen = TrafficSeen(empty=True, asked={"PUBLISH": 2, "PING": 1})
    verdict = check_commands(sent, (0, seen))["judged-keys"]
    assert verdict.valid is True
    assert verdict.why.endswith(
        "not checked: the delivery of pub/sub messages; some replies to SRANDMEMBER and TYPE"
    )


def test_writes_that_were_verified_while_streaming_count_as_checked() -> None:
    seen = TrafficSeen(empty=True, verified=Verified(commands=900, writes=500, keys=3))
    verdict = check_commands([(20, "JSON.SET doc $ 1", "OK")], (0, seen))["judged-keys"]
    assert verdict.valid is True
    assert verdict.why.startswith("500 of 501 acknowledged writes were checked")


@pytest.mark.parametrize("seed", seeds(10))
def test_every_key_that_a_failover_changed_is_reported_as_lost_or_unchecked(seed: int) -> None:
    """The simulated server treats M.PUSH as RPUSH, but the model does not support M.PUSH."""
    rng, sent = random.Random(seed), list(FILLER)
    served: dict[str, list[str]] = {key: [] for key in "abcdef"}
    lossless: dict[str, list[str]] = {key: [] for key in served}
    for ms in [*range(100, 105), *range(9500, 9505), *range(12_000, 12_005)]:
        if ms == 9500:
            replica = {key: [*value] for key, value in served.items()}
        elif ms == 12_000:
            served = replica
        key, name = rng.choice("abcdef"), rng.choice(["RPUSH", "RPUSH", "M.PUSH", "DEL"])
        reply = int(bool(served[key])) if name == "DEL" else len(served[key]) + 1
        sent.append((ms, f"DEL {key}" if name == "DEL" else f"{name} {key} {ms}", reply))
        for state in (served, lossless):
            state[key] = [] if name == "DEL" else [*state[key], str(ms)]
    sent += [(20_000 + ord(key), f"LRANGE {key} 0 -1", value) for key, value in served.items()]
    found = check_commands(sent, FAILOVER)
    at_risk = [each for each in found["judged-keys"].evidence["unchecked"] if each["at_risk"]]
    lost = found["kept-writes"].evidence.get("lost_commands", [])
    reported = {key for each in [*lost, *at_risk] for key in each["keys"]}
    assert {key for key in served if served[key] != lossless[key]} <= reported
    assert served == lossless or worst(each.valid for each in found.values()) is not True
