"""What `log-audit` tolerates, and when a missing part of the log leaves it unknown."""

from harness.history.events import Digests, LogRead
from tests.support.judged_runs import FINAL_MS, INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code, table


def audited_run(*, logged=1, type="ok", replied=200, **digests):
    """Return a run with one write, sent at 100 ms, which the log has `logged` times."""
    run = RedisRun("register", promises=["log"])
    run.operation(0, "write", [0, 1])
    run.operation(2, "read", [0, None], [0, 1])
    run.operation(100, "write", [0, 2], until=replied, type=type)
    values = ["1", *["2"] * logged]
    entries = [(n, [["SET", f"{run.record.prefix}r0", v]]) for n, v in enumerate(values, 1)]
    run.event(FINAL_MS + 10, LogRead(entries=entries))
    run.event(FINAL_MS + 10, Digests(**digests))
    return run


@table(
    ("options", "expected"),
    {
        "acknowledged and logged": ({}, VALID),
        "acknowledged and missing": ({"logged": 0}, INVALID),
        "indeterminate and missing": ({"logged": 0, "type": "info"}, VALID),
        "indeterminate and logged": ({"type": "info"}, VALID),
        "logged twice": ({"logged": 2}, INVALID),
        "failed and logged": ({"type": "fail"}, INVALID),
        "missing from a log that was not read": ({"logged": 0, "error": "timeout"}, UNKNOWN),
        "one log replica": ({"copies": {"az1": 2}}, VALID),
        "a log replica without entries": ({"copies": {"az1": 2, "az2": 0}, "compared": 1}, UNKNOWN),
        "no common entry": ({"copies": {"az1": 1, "az2": 1}}, UNKNOWN),
        "one common entry": ({"copies": {"az1": 1, "az2": 1}, "compared": 1}, VALID),
        "missing, with an unread log replica": ({"logged": 0, "copies": {"az1": 0}}, INVALID),
        "a migration that altered a write": ({"moved_wrong": ["k differs"]}, INVALID),
    },
)
def test_a_write_agrees_with_a_completely_read_log(options, expected):
    assert_exit_code(audited_run(**options).judge(), "log-audit", expected)


def test_the_log_of_every_shard_must_be_read():
    run = audited_run()
    run.event(FINAL_MS + 11, Digests(shard="s2", error="timeout"))
    assert_exit_code(run.judge(), "log-audit", UNKNOWN)


@table(
    ("digests", "expected"),
    {
        "the damaged snapshot": ({"snapshots": {"damaged": ("x", "y")}}, VALID),
        "another snapshot": ({"snapshots": {"intact": ("x", "y")}}, INVALID),
        "a node": ({"nodes": {"n1": "x"}, "replay": "y"}, INVALID),
    },
)
def test_only_a_damaged_snapshot_may_differ_from_the_log(digests, expected):
    run = audited_run(**digests)
    run.fault("damage", 1000, 2000, file="damaged", process="n1")
    assert_exit_code(run.judge(), "log-audit", expected)


@table(
    ("began", "healed", "replied", "expected"),
    {
        "a reply before the fsync": (99, 900, 149.999, INVALID),
        "a reply with the fsync": (99, 900, 150, VALID),
        "a write sent with the fault": (100, 900, 110, VALID),
        "a reply before the fault ended": (99, 120, 119.999, INVALID),
        "a reply as the fault ended": (99, 120, 120, VALID),
    },
)
def test_a_write_must_wait_for_a_slow_fsync(began, healed, replied, expected):
    run = audited_run(replied=replied)
    run.fault("slow-disk", began, healed, fsync_ms=50)
    assert_exit_code(run.judge(), "log-audit", expected)
