"""Driver checks: each call takes effect at most once, and returns the server's actual reply."""

from __future__ import annotations

import hashlib
from typing import Any

import pytest

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import events
from harness.history.application_events import DriverCall, DriverCalled, TrafficSeen
from harness.history.events import FinalBegan
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.application.workload import DriverWorkload
from harness.redis.checkers.driver import (
    APPLIED_TWICE,
    EFFECT_DENIED,
    REPLY_INVENTED,
    CallerOutages,
    Outage,
    outages,
)
from harness.redis.checkers.driver_effects import ACQUIRE, POP_JOB_SCRIPT, RELEASE
from harness.workloads.base import WorkloadOptions

MS = 1_000_000
BEGAN_MS = 1_800_000_000_000
NONE = "no answer"
ADD, PUSH = ["SADD", "k", "7"], ["RPUSH", "k", "7"]
COUNT = ["INCRBY", "k", "7"]
SCRIPTS = {
    hashlib.sha1(text.encode()).hexdigest(): text for text in (POP_JOB_SCRIPT, ACQUIRE, RELEASE)
}
TAKES, LOCK, FREE = (
    ["EVALSHA", sha, "1", "k", *words]
    for sha, words in zip(SCRIPTS, (["7"], ["7", "500"], ["7"]), strict=True)
)
OTHER = [*LOCK[:4], "8", "500"]
READS = {"SMEMBERS", "LRANGE", "GET"}


def call(words: list[str], value: Any = None, error: str | None = None) -> DriverCall:
    asked = ["EVAL", SCRIPTS[words[1]], *words[2:]] if words[0] == "EVALSHA" else words
    return DriverCall(3, 0, asked, 50 * MS, value, error)


def recorded(sent: list[tuple[list[str], Any]], *calls: DriverCall, whole: bool = True) -> Recorded:
    """Return a run with the commands that reached the server and the calls of the driver.

    Args:
        sent: (command, reply) pairs. Each command uses its own connection.
        whole: Whether all traffic was recorded.
    """
    history, open_ops = History(), []

    def add(time: int, kind: Any, process: int, f: str, value: Any) -> None:
        history.append(Op(len(history), time * MS, kind, process, f, value, node="n1"))
        history[-1].node = None if kind == "invoke" else "n1"

    for number, (words, reply) in enumerate(sent, 1):
        f = "read" if words[0] in READS else "write"
        f = "script" if words[0] == "EVALSHA" else f
        began = BEGAN_MS + number
        add(number, "invoke", number, f, ["k", [words, None, began, None]])
        if reply == NONE:
            open_ops.append((number, f, words))
        else:
            add(number, "ok", number, f, ["k", [words, reply, began, began + 1]])
    for number, f, words in open_ops:
        add(len(sent) + 1, "info", number, f, ["k", [words, None, BEGAN_MS + number, None]])
    seen = TrafficSeen(scripts=SCRIPTS, empty=True, whole=whole)
    for what in (FinalBegan(), seen, DriverCalled(calls=list(calls))):
        history += events.operations(what, None, len(history), 100 * MS)
    return Recorded(history)


def judged(history: Recorded, workload: str = "counter") -> Verdict:
    made = DriverWorkload(
        workload, WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15")
    )
    return made.claims()["driver"].check(history)


@pytest.mark.parametrize(
    ("sent", "made", "expected"),
    [
        # The command was sent once, or its retry had no further effect.
        ([(COUNT, 7), (["GET", "k"], "7")], call(COUNT, 7), True),
        ([(COUNT, NONE), (["GET", "k"], "7")], call(COUNT, error="it is gone"), True),
        ([(ADD, 1), (ADD, 0), (["SMEMBERS", "k"], ["7"])], call(ADD, 1), True),
        # The command was sent twice. The later value of the key shows whether it was applied twice.
        ([(COUNT, 7), (COUNT, 14), (["GET", "k"], "14")], call(COUNT, 14), APPLIED_TWICE),
        ([(COUNT, NONE), (COUNT, 14), (["GET", "k"], "14")], call(COUNT, 14), APPLIED_TWICE),
        ([(COUNT, NONE), (COUNT, 7), (["GET", "k"], "14")], call(COUNT, 7), APPLIED_TWICE),
        ([(COUNT, NONE), (COUNT, 7), (["GET", "k"], "7")], call(COUNT, 7), True),
        # Ambiguous: the command was applied twice, or the two other unanswered commands were
        # applied.
        (
            [
                (["INCRBY", "k", "3"], NONE),
                (["INCRBY", "k", "4"], NONE),
                (COUNT, NONE),
                (COUNT, 14),
                (["GET", "k"], "14"),
            ],
            call(COUNT, 14),
            UNKNOWN,
        ),
        (
            [(PUSH, NONE), (PUSH, 2), (["LRANGE", "k", "0", "-1"], ["7", "7"])],
            call(PUSH, 2),
            APPLIED_TWICE,
        ),
        ([(PUSH, NONE), (PUSH, 1), (["LRANGE", "k", "0", "-1"], ["7"])], call(PUSH, 1), True),
        # The first attempt took effect, so the reply to the retry reports no effect.
        ([(ADD, NONE), (ADD, 0), (["SMEMBERS", "k"], ["7"])], call(ADD, 0), EFFECT_DENIED),
        ([(LOCK, 1), (LOCK, -7), (["GET", "k"], "7")], call(LOCK, -7), EFFECT_DENIED),
        ([(LOCK, NONE), (LOCK, -7), (["GET", "k"], "7")], call(LOCK, -7), EFFECT_DENIED),
        # Another client is refused the lock: a violation after the owner's release, but not before.
        ([(LOCK, NONE), (LOCK, 1), (FREE, 1), (OTHER, -7)], call(LOCK, 1), APPLIED_TWICE),
        ([(LOCK, NONE), (LOCK, 1), (OTHER, -7), (FREE, 1), (OTHER, 1)], call(LOCK, 1), True),
        # The replies are recorded in a different order than the increments were applied.
        ([(["INCRBY", "k", "2"], 9), (COUNT, 7), (["GET", "k"], "9")], call(COUNT, 7), True),
        # The driver returns a reply that no server sent.
        ([(COUNT, 7), (["GET", "k"], "7")], call(COUNT, 8), REPLY_INVENTED),
        ([], call(ADD, 1), REPLY_INVENTED),
    ],
)
def test_a_call_takes_effect_once_and_returns_its_actual_reply(
    sent: list[tuple[list[str], Any]], made: DriverCall, expected: Any
) -> None:
    verdict = judged(recorded(sent, made))
    assert verdict.valid is (expected if expected in (True, UNKNOWN) else False), verdict.why
    if verdict.valid is False:
        assert verdict.evidence["violations"] == {expected: 1}


def test_a_job_popped_but_never_returned_shows_a_duplicated_call() -> None:
    pushes = [(["RPUSH", "k", n], i) for i, n in enumerate(("1", "2"), 1)]
    left = (["LRANGE", "k", "0", "-1"], [])
    made = [call(words, reply) for words, reply in pushes]
    for first, expected in (("1", False), (NONE, False)):
        sent = [*pushes, (TAKES, first), (TAKES, "2"), left]
        assert judged(recorded(sent, *made, call(TAKES, "2"))).valid is expected
    kept = [*pushes, (TAKES, NONE), (TAKES, "1"), (left[0], ["2"])]
    assert judged(recorded(kept, *made, call(TAKES, "1"))).valid is True


def test_duplicates_cannot_be_proven_after_lost_writes() -> None:
    other = ["INCRBY", "k", "5"]
    sent = [(other, 5), (COUNT, NONE), (COUNT, 7), (["GET", "k"], "7")]
    verdict = judged(recorded(sent, call(other, 5), call(COUNT, 7)))
    assert verdict.valid == UNKNOWN
    assert "INCRBY k 7 at 0.000 s" in verdict.why
    # A duplicate after the data loss can be proven again.
    after = [(other, 5), (["INCRBY", "k", "1"], 1), (COUNT, 8), (COUNT, 15), (["GET", "k"], "15")]
    made = [call(other, 5), call(["INCRBY", "k", "1"], 1), call(COUNT, 15)]
    assert judged(recorded(after, *made)).evidence["violations"] == {APPLIED_TWICE: 1}
    # The first attempt may be one of the lost writes.
    before = [(COUNT, 7), (COUNT, 7), (["GET", "k"], "7")]
    assert judged(recorded(before, call(COUNT, 7))).valid == UNKNOWN


def test_unrecorded_traffic_is_not_a_violation_of_the_driver() -> None:
    assert judged(recorded([], call(ADD, 1), whole=False)).valid == UNKNOWN
    assert judged(recorded([])).valid == UNKNOWN


def test_outages_last_from_the_first_failure_to_the_next_answer() -> None:
    def made(
        caller: int, called: int, returned: int | None, error: str | None = None
    ) -> DriverCall:
        ended = None if returned is None else returned * MS
        return DriverCall(caller, called * MS, ADD, ended, 1, error)

    calls = [
        made(0, 0, 900), made(1, 0, 901),  # while the driver was being started
        made(0, 1000, 1001), made(0, 1002, 1100, "gone"), made(0, 1101, 1700), made(0, 1701, 1702),
        made(1, 1000, 1499), made(1, 1500, 2000), made(1, 2001, None),
    ]  # fmt: skip
    assert sorted(outages(calls)) == [
        Outage(0, 1002 * MS, 1700 * MS), Outage(1, 1500 * MS, 2000 * MS), Outage(1, 2001 * MS, None)
    ]  # fmt: skip
    verdict = CallerOutages().check(recorded([], *calls))
    assert verdict.evidence["never"] == [1]
    assert verdict.evidence["longest_s"] == pytest.approx(0.698)
    assert not verdict.judged
