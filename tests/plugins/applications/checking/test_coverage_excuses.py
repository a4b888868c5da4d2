"""When an application's run checked too little for a valid verdict."""

from tests.support.application.judged_runs import ApplicationRun
from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, table


@table(
    ("unchecked", "options", "expected"),
    {
        "half of the writes": (2, {}, VALID),
        "more than half": (3, {}, UNKNOWN),
        "more than half, with positions": (3, {"measured": True}, VALID),
        "more than half, which may be lost": (3, {"may_lose": ("doc:*",)}, VALID),
        "more than half, under --max-loss": (3, {"max_loss_s": 60}, UNKNOWN),
    },
)
def test_without_positions_half_of_the_writes_must_be_checked(unchecked, options, expected):
    run = ApplicationRun(**{"measured": False, **options})
    run.send(50, "SET k 1")
    run.send(60, "GET k", "1")
    for number in range(unchecked):
        run.send(100 + 10 * number, f"JSON.SET doc:{number} $ 1")
    assert_exit_code(run.judge(), "judged-keys", expected)


@table(
    ("write", "read", "options", "expected"),
    {
        "a value that was read": ("SET k 1", ("GET k", "1"), {}, VALID),
        "a module's value": ("JSON.SET k $ 1", None, {}, UNKNOWN),
        "a module's value, with positions": ("JSON.SET k $ 1", None, {"measured": True}, VALID),
        "a module's value that may be lost": ("JSON.SET k $ 1", None, {"may_lose": ("k",)}, VALID),
        "a TTL that was read": ("EXPIRE anchor 900", ("PTTL anchor", 889_999), {}, VALID),
        "a TTL that was not read": ("EXPIRE anchor 900", None, {}, UNKNOWN),
    },
)
def test_the_loss_of_a_write_before_a_failover_must_be_noticeable(write, read, options, expected):
    run = ApplicationRun(**{"measured": False, **options})
    run.send(9999, write, 1 if write.startswith("EXPIRE") else "OK")
    run.fail_over(10_500)
    run.send(19_000, "GET anchor", "1")
    if read:
        run.send(20_000, *read)
    results = run.judge()
    assert_exit_code(results, "judged-keys", expected)
    assert_exit_code(results, "kept-writes", expected)


@table(
    ("measured", "is_read", "writes", "replies"),
    {
        "a read": (False, True, VALID, VALID),
        "only positions": (True, False, VALID, UNKNOWN),
        "neither": (False, False, UNKNOWN, UNKNOWN),
    },
)
def test_a_run_needs_a_read_or_positions(measured, is_read, writes, replies):
    run = ApplicationRun(measured=measured, anchor=False)
    run.send(10, "SET k 1")
    run.send(20, *(("GET k", "1") if is_read else ("GET j", None)))
    results = run.judge()
    assert_exit_code(results, "linearizable", replies)
    assert results.exit_codes()["kept-writes"] == writes
