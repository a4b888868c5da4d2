"""Checks of a client library (driver).

Each call must take effect at most once, and must return the server's actual reply.
"""

import hashlib
from typing import Any

import pytest

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import events
from harness.history.events import FinalBegan
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.drivers.driver import (
    APPLIED_TWICE,
    EFFECT_DENIED,
    REPLY_INVENTED,
)
from harness.plugins.applications.checking.drivers.driver_effects import (
    ACQUIRE,
    POP_JOB_SCRIPT,
    RELEASE,
)
from harness.plugins.applications.history.application import (
    DriverCall,
    DriverCalled,
    Replayed,
    ReplayedReply,
    TrafficSeen,
)
from harness.plugins.applications.workload import DriverWorkload
from harness.workloads.base import WorkloadOptions
from tests.support.application.histories import application

MS = 1_000_000
BEGAN_MS = 1_800_000_000_000
NO_REPLY = "no answer"
ADD, PUSH = ["SADD", "k", "7"], ["RPUSH", "k", "7"]
INCREMENT = ["INCRBY", "k", "7"]
SCRIPTS = {
    hashlib.sha1(text.encode()).hexdigest(): text for text in (POP_JOB_SCRIPT, ACQUIRE, RELEASE)
}
POP_JOB, LOCK, UNLOCK = (
    ["EVALSHA", sha, "1", "k", *script_arguments]
    for sha, script_arguments in zip(SCRIPTS, (["7"], ["7", "500"], ["7"]), strict=True)
)
LOCK_BY_OTHER_OWNER = [*LOCK[:4], "8", "500"]
READS = {"SMEMBERS", "LRANGE", "GET"}


def driver_call(arguments: list[str], value: Any = None, error: str | None = None) -> DriverCall:
    command = (
        ["EVAL", SCRIPTS[arguments[1]], *arguments[2:]] if arguments[0] == "EVALSHA" else arguments
    )
    return DriverCall(3, 0, command, 50 * MS, value, error)


def build_run(
    sent: list[tuple[list[str], Any]], *calls: DriverCall, whole: bool = True
) -> Recorded:
    """Return a run with the commands that reached the server and the calls of the driver.

    Args:
        sent: (command, reply) pairs. Each command uses its own connection.
        whole: Whether all traffic was recorded.
    """
    history, open_ops = History(), []

    def add(time: int, kind: Any, process: int, f: str, value: Any) -> None:
        history.append(Op(len(history), time * MS, kind, process, f, value, node="n1"))
        history[-1].node = None if kind == "invoke" else "n1"

    for number, (arguments, reply) in enumerate(sent, 1):
        f = "read" if arguments[0] in READS else "write"
        f = "script" if arguments[0] == "EVALSHA" else f
        began = BEGAN_MS + number
        add(number, "invoke", number, f, ["k", [arguments, None, began, None]])
        if reply == NO_REPLY:
            open_ops.append((number, f, arguments))
        else:
            add(number, "ok", number, f, ["k", [arguments, reply, began, began + 1]])
    for number, f, arguments in open_ops:
        add(len(sent) + 1, "info", number, f, ["k", [arguments, None, BEGAN_MS + number, None]])
    seen = TrafficSeen(scripts=SCRIPTS, empty=True, whole=whole)
    for event in (FinalBegan(), seen, DriverCalled(calls=list(calls))):
        history += events.operations(event, None, len(history), 100 * MS)
    return Recorded(history)


def check_driver(history: Recorded, workload: str = "counter") -> Verdict:
    driver_workload = DriverWorkload(
        workload, WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15")
    )
    return driver_workload.claims()["driver"].check(history)


@pytest.mark.parametrize(
    ("sent", "made", "expected"),
    [
        # The command was sent once, or its retry had no further effect.
        ([(INCREMENT, 7), (["GET", "k"], "7")], driver_call(INCREMENT, 7), True),
        (
            [(INCREMENT, NO_REPLY), (["GET", "k"], "7")],
            driver_call(INCREMENT, error="it is gone"),
            True,
        ),
        ([(ADD, 1), (ADD, 0), (["SMEMBERS", "k"], ["7"])], driver_call(ADD, 1), True),
        # The command was sent twice. The later value of the key shows whether it was applied twice.
        (
            [(INCREMENT, 7), (INCREMENT, 14), (["GET", "k"], "14")],
            driver_call(INCREMENT, 14),
            APPLIED_TWICE,
        ),
        (
            [(INCREMENT, NO_REPLY), (INCREMENT, 14), (["GET", "k"], "14")],
            driver_call(INCREMENT, 14),
            APPLIED_TWICE,
        ),
        (
            [(INCREMENT, NO_REPLY), (INCREMENT, 7), (["GET", "k"], "14")],
            driver_call(INCREMENT, 7),
            APPLIED_TWICE,
        ),
        (
            [(INCREMENT, NO_REPLY), (INCREMENT, 7), (["GET", "k"], "7")],
            driver_call(INCREMENT, 7),
            True,
        ),
        # Ambiguous: the command was applied twice, or the two other unanswered commands were
        # applied.
        (
            [
                (["INCRBY", "k", "3"], NO_REPLY),
                (["INCRBY", "k", "4"], NO_REPLY),
                (INCREMENT, NO_REPLY),
                (INCREMENT, 14),
                (["GET", "k"], "14"),
            ],
            driver_call(INCREMENT, 14),
            UNKNOWN,
        ),
        (
            [(PUSH, NO_REPLY), (PUSH, 2), (["LRANGE", "k", "0", "-1"], ["7", "7"])],
            driver_call(PUSH, 2),
            APPLIED_TWICE,
        ),
        (
            [(PUSH, NO_REPLY), (PUSH, 1), (["LRANGE", "k", "0", "-1"], ["7"])],
            driver_call(PUSH, 1),
            True,
        ),
        # The first attempt took effect, so the reply to the retry reports no effect.
        (
            [(ADD, NO_REPLY), (ADD, 0), (["SMEMBERS", "k"], ["7"])],
            driver_call(ADD, 0),
            EFFECT_DENIED,
        ),
        ([(LOCK, 1), (LOCK, -7), (["GET", "k"], "7")], driver_call(LOCK, -7), EFFECT_DENIED),
        ([(LOCK, NO_REPLY), (LOCK, -7), (["GET", "k"], "7")], driver_call(LOCK, -7), EFFECT_DENIED),
        # Another client is refused the lock: a violation after the owner's release, but not before.
        (
            [(LOCK, NO_REPLY), (LOCK, 1), (UNLOCK, 1), (LOCK_BY_OTHER_OWNER, -7)],
            driver_call(LOCK, 1),
            APPLIED_TWICE,
        ),
        (
            [
                (LOCK, NO_REPLY),
                (LOCK, 1),
                (LOCK_BY_OTHER_OWNER, -7),
                (UNLOCK, 1),
                (LOCK_BY_OTHER_OWNER, 1),
            ],
            driver_call(LOCK, 1),
            True,
        ),
        # The replies are recorded in a different order than the increments were applied.
        (
            [(["INCRBY", "k", "2"], 9), (INCREMENT, 7), (["GET", "k"], "9")],
            driver_call(INCREMENT, 7),
            True,
        ),
        # The driver returns a reply that no server sent.
        ([(INCREMENT, 7), (["GET", "k"], "7")], driver_call(INCREMENT, 8), REPLY_INVENTED),
        ([], driver_call(ADD, 1), REPLY_INVENTED),
    ],
)
def test_a_call_takes_effect_once_and_returns_its_actual_reply(
    sent: list[tuple[list[str], Any]], made: DriverCall, expected: Any
) -> None:
    verdict = check_driver(build_run(sent, made))
    assert verdict.valid is (expected if expected in (True, UNKNOWN) else False), verdict.why
    if verdict.valid is False:
        assert verdict.evidence["violations"] == {expected: 1}


def test_a_job_popped_but_never_returned_shows_a_duplicated_call() -> None:
    pushes = [(["RPUSH", "k", n], i) for i, n in enumerate(("1", "2"), 1)]
    read_empty_queue = (["LRANGE", "k", "0", "-1"], [])
    push_calls = [driver_call(arguments, reply) for arguments, reply in pushes]
    for first, expected in (("1", False), (NO_REPLY, False)):
        sent = [*pushes, (POP_JOB, first), (POP_JOB, "2"), read_empty_queue]
        assert (
            check_driver(build_run(sent, *push_calls, driver_call(POP_JOB, "2"))).valid is expected
        )
    no_job_lost = [*pushes, (POP_JOB, NO_REPLY), (POP_JOB, "1"), (read_empty_queue[0], ["2"])]
    assert (
        check_driver(build_run(no_job_lost, *push_calls, driver_call(POP_JOB, "1"))).valid is True
    )


def test_duplicates_cannot_be_proven_after_lost_writes() -> None:
    other = ["INCRBY", "k", "5"]
    sent = [(other, 5), (INCREMENT, NO_REPLY), (INCREMENT, 7), (["GET", "k"], "7")]
    verdict = check_driver(build_run(sent, driver_call(other, 5), driver_call(INCREMENT, 7)))
    assert verdict.valid == UNKNOWN
    assert "INCRBY k 7 at 0.000 s" in verdict.why
    # A command that is applied twice after the data loss is still detected.
    after = [
        (other, 5),
        (["INCRBY", "k", "1"], 1),
        (INCREMENT, 8),
        (INCREMENT, 15),
        (["GET", "k"], "15"),
    ]
    calls = [
        driver_call(other, 5),
        driver_call(["INCRBY", "k", "1"], 1),
        driver_call(INCREMENT, 15),
    ]
    assert check_driver(build_run(after, *calls)).evidence["violations"] == {APPLIED_TWICE: 1}
    # The driver's first attempt may be a lost write, so applying the retry proves nothing.
    before = [(INCREMENT, 7), (INCREMENT, 7), (["GET", "k"], "7")]
    assert check_driver(build_run(before, driver_call(INCREMENT, 7))).valid == UNKNOWN


def test_unrecorded_traffic_is_not_a_violation_of_the_driver() -> None:
    assert check_driver(build_run([], driver_call(ADD, 1), whole=False)).valid == UNKNOWN
    assert check_driver(build_run([])).valid == UNKNOWN


def test_a_rejected_attempt_is_not_a_duplicate() -> None:
    sent = [(INCREMENT, NO_REPLY), (INCREMENT, 7), (["GET", "k"], "7")]
    history = build_run(sent, driver_call(INCREMENT, 7)).history
    rejected = next(op for op in history if op.type == "info")
    rejected.type, rejected.error = "fail", "READONLY"
    assert check_driver(Recorded(history)).valid is True


@pytest.mark.parametrize(
    ("outcome", "valid", "reasons"),
    [("confirmed", False, ()), ("model-defect", UNKNOWN, (Reason.HARNESS_PROBLEM,))],
)
def test_a_reply_that_a_fault_free_server_repeats_is_no_violation(outcome, valid, reasons) -> None:
    history = build_run([(INCREMENT, 7), (["GET", "k"], "8")]).history
    replayed = Replayed(operations=2, replies=[ReplayedReply(2, outcome)])
    history += events.operations(replayed, None, len(history), 100 * MS)
    verdict = application().claims()["linearizable"].check(Recorded(history))
    assert (verdict.valid, verdict.reasons) == (valid, reasons)
