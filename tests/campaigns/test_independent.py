"""Separate bugs in one run are told apart from the consequences of a single bug."""

import pytest

from harness.campaigns.independent import fingerprint, independent_violations
from harness.checkers.findings import Finding, Findings
from harness.checkers.verdict import Verdict
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.judging.violations import DescribedOp, Violation
from harness.plugins.fuzzers.commands.reply_causes import with_causes
from harness.violations import type_of


def violation(claim: str, cause: str = "", keys: str = "", rank="wrong", **more) -> Violation:
    return Violation(
        claim=claim, id=claim, kind=claim, rank=rank, sentence="", cause=cause, keys=keys, **more
    )


CRASH, PANIC = (violation("crashes", cause, rank="crash") for cause in ("assertion", "panic"))
LOST = violation("set", keys="x", rank="lost")
OUTAGE = violation("recovers", rank="time")
COPIES = [violation("copies", key.upper(), key) for key in "abcde"]
SLOTS = violation("slots", "nodes disagree")
READ_OF_A = violation("linearizable", operations=[DescribedOp(index=1, what="")])
FINDING = Finding(kind="", sentence="", rows=[], reproduction=["DEL a"])
MINIMIZED = [violation("replication", cause, "a", finding=FINDING) for cause in "ABCDE"]


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ([OUTAGE], [OUTAGE]),
        ([CRASH, CRASH, PANIC, SLOTS, OUTAGE], [CRASH, PANIC]),
        ([COPIES[0], SLOTS, OUTAGE], [COPIES[0], SLOTS]),
        ([CRASH, LOST, *COPIES[:2], OUTAGE], [CRASH, LOST]),
        ([*COPIES[:2], READ_OF_A], COPIES[:2]),
        ([COPIES[1], READ_OF_A], [COPIES[1], READ_OF_A]),
        (COPIES, [violation("copies", keys="a")]),
        ([LOST, *MINIMIZED], [LOST, *MINIMIZED]),
    ],
)
def test_consequences_are_left_out(found, expected) -> None:
    assert independent_violations(found, lambda index: ["a"]) == expected


def test_counterexamples_are_equal_up_to_names_numbers_and_comments() -> None:
    one = fingerprint(["# on the primary", "SET a 7", "GET a"], "a")
    assert one == fingerprint(["SET b 9", "GET b"], "b")
    assert one != fingerprint(["SET a 7", "GET b"], "ab")
    assert one != fingerprint(["SET a 7", "DEL a"], "a")
    assert not fingerprint(["# nothing"])


def test_a_frequent_cause_does_not_hide_a_rare_cause() -> None:
    findings = Findings(Recorded(History([])))
    for cause in [*["frequent"] * 100, "rare"]:
        findings.report(type_of("difference"), cause=cause)
    assert findings.detailed[-1].cause == "rare"


@pytest.mark.parametrize(("reader", "cause"), [("n1", "APPEND"), ("n2", None)])
def test_a_wrong_reply_on_one_node_is_attributed_to_the_last_write(reader, cause) -> None:
    history: list[Op] = []
    for f, name, node in (
        ("write", "SET", "n1"),
        ("write", "APPEND", "n1"),
        ("read", "GET", reader),
    ):
        for type in ("invoke", "ok"):
            history.append(Op(len(history), 0, type, 0, f, [0, [[name, "k"], None]], node=node))
    witness = {"operations": [{"index": index} for index in (0, 2, 4)], "violation": {}}
    with_causes(
        Verdict(valid=False, why="", evidence={"witnesses": [witness]}), Recorded(History(history))
    )
    assert witness["violation"].get("cause") == cause
