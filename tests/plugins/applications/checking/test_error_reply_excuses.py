"""Which refused writes leave `error-replies` unknown. The fault lasts from 10 to 11 s."""

from harness.plugins.applications.history.application import Verified
from tests.support.application.judged_runs import NO_REPLY, ClientRun
from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, table


def refuse(run, at, code, command="SET k 1"):
    run.send(at, command, NO_REPLY, type="fail", error=f"{code} refused")


ROUTINE = "ASK", "EXECABORT", "MOVED", "REDIRECT", "TRYAGAIN"


@table(
    ("code", "at", "later", "expected"),
    {
        "before the fault": ("OOM", 9998, "j", UNKNOWN),
        "as the fault begins": ("OOM", 9999, "j", VALID),
        "3 s after the fault": ("OOM", 13_999, "j", VALID),
        "later": ("OOM", 14_000, "j", UNKNOWN),
        "in the fault, and no write succeeds again": ("OOM", 10_500, None, UNKNOWN),
        **{
            f"{code} in the fault": (code, 10_500, "j", UNKNOWN)
            for code in ("CROSSSLOT", "NOPERM", "WRONGTYPE")
        },
        **{f"{code} with a retry": (code, 5000, "k", VALID) for code in ROUTINE},
        "MOVED without a retry": ("MOVED", 5000, "j", UNKNOWN),
        "OOM with a retry": ("OOM", 5000, "k", UNKNOWN),
    },
)
def test_only_a_fault_or_a_routine_retry_excuses_a_refusal(code, at, later, expected):
    """Three writes to `k` are refused. A write to the key `later` succeeds at 39 s."""
    run = ClientRun()
    for _ in range(3):
        refuse(run, at, code)
    if later:
        run.send(39_000, f"SET {later} 1")
    assert_exit_code(run.judge(), "error-replies", expected)


@table(
    ("command", "refused", "accepted", "expected"),
    {
        "half of the writes": ("SET k 1", 2, 2, VALID),
        "more than half": ("SET k 1", 3, 2, UNKNOWN),
        "reads": ("GET k", 3, 2, VALID),
        "every use of a command, ten times": ("INCR k", 10, 20, UNKNOWN),
        "nine times": ("INCR k", 9, 20, VALID),
        "ten uses of a command that also succeeds": ("SET k 1", 10, 20, VALID),
        "a tenth of all writes": ("INCR k", 10, 90, UNKNOWN),
        "less than a tenth": ("INCR k", 10, 91, VALID),
    },
)
def test_the_servers_must_accept_enough_writes(command, refused, accepted, expected):
    run = ClientRun(outage=None)
    for number in range(refused):
        refuse(run, 100 + 2 * number, "OOM", command)
    for number in range(1, accepted):  # the anchor is the first write
        run.send(1000 + 2 * number, f"SET j {number}")
    assert_exit_code(run.judge(), "error-replies", expected)


@table(
    ("key", "polls", "expected"),
    {
        "a sample with the retry": ("k", 0, VALID),
        "a sample without the retry": ("j", 0, UNKNOWN),
        "a sample that did not keep retries": ("j", None, UNKNOWN),
    },
)
def test_a_sample_must_have_the_retry_of_a_redirected_write(key, polls, expected):
    run = ClientRun(outage=None)
    run.traffic["verified"] = Verified(omitted={"write": 1}, omitted_polls=polls)
    for _ in range(4):
        refuse(run, 5000, "MOVED")
    run.send(39_000, f"SET {key} 1", node="n2")
    assert_exit_code(run.judge(), "error-replies", expected)
