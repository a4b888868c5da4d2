"""Key expiry checks: each type of violation, and similar valid histories."""

from typing import Any

import pytest
from msgspec.structs import replace

from harness.history import History
from harness.history.events import ClocksSeen, FaultBegan, FaultEnded, operations
from harness.history.recorded import Recorded
from harness.redis.checkers import ttl as claim
from harness.redis.checkers.ttl import MIN_EXPIRED_KEYS, ExpiryTimes, LinearizableExpiry
from tests.support.history_builders import MS, Row, make_run_record, overlapping
from tests.support.verdicts import violation_ids

TTL_MS = 100


def set_with_ttl(call: int = 0, ret: int | None = 10, type: str = "ok") -> tuple:
    return "set", type, TTL_MS, None, call, ret


def read(present: bool, call: int, ret: int | None = None, value: int | None = None) -> tuple:
    return "read", "ok", None, present if value is None else value, call, ret or call + 1


def remaining_ttl(ms: int | None, call: int) -> tuple:
    """Return an operation that queries the remaining TTL and receives `ms`."""
    return "left", "ok", None, ms, call, call + 1


def history(*rows: tuple, keys: int = MIN_EXPIRED_KEYS, clock_error_ms: int = 0) -> Recorded:
    """Return a run that performs the same operations, at the same times, on `keys` keys."""
    key_rows = []
    for key in range(1, keys + 1):
        for f, type, ttl, value, call, ret in rows:
            result = key if value is True else None if value is False else value
            key_rows.append(Row(f, type, [key, ttl], [key, result or None], call, ret))
    return overlapping(key_rows, clock_error_ms=clock_error_ms)


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ([set_with_ttl(), read(True, 20), read(False, 150), read(False, 200)], None),
        ([read(False, 0), set_with_ttl(5), read(True, 20), read(False, 150)], None),
        # The key may expire during the second read.
        ([set_with_ttl(), read(True, 20), read(False, 95, 101), read(False, 150)], None),
        ([set_with_ttl(), read(False, 20)], claim.EXPIRED_EARLY),
        ([set_with_ttl(), read(True, 20), read(False, 98)], claim.EXPIRED_EARLY),
        (
            [set_with_ttl(type="info", ret=None), read(True, 20), read(False, 30)],
            claim.EXPIRED_EARLY,
        ),
        ([set_with_ttl(), read(True, 111)], claim.EXPIRED_LATE),
        ([set_with_ttl(), read(False, 103, 104), read(True, 106)], claim.KEY_REAPPEARED),
        ([set_with_ttl(), read(True, 20, value=999), read(False, 120)], claim.KEY_NEVER_SET),
        ([set_with_ttl(), remaining_ttl(85, 20), remaining_ttl(None, 150), read(False, 200)], None),
        ([set_with_ttl(), remaining_ttl(None, 20)], claim.EXPIRED_EARLY),
        ([set_with_ttl(), remaining_ttl(None, 103), read(True, 106)], claim.KEY_REAPPEARED),
        ([set_with_ttl(type="fail"), read(True, 20), read(False, 120)], claim.KEY_NEVER_SET),
    ],
)
def test_each_type_of_ttl_violation_is_found(rows: Any, kind: str | None) -> None:
    recorded = history(*rows)
    verdict = ExpiryTimes().check(recorded)
    if kind is None:
        assert verdict.valid is True, verdict.why
        assert LinearizableExpiry().check(recorded).valid is True
    else:
        assert verdict.evidence["violations"] == {kind: MIN_EXPIRED_KEYS}
        assert "{" not in verdict.why
        assert LinearizableExpiry().check(recorded).valid is False


def test_a_set_of_unknown_outcome_may_take_effect_after_an_absent_read() -> None:
    rows = [set_with_ttl(type="info", ret=None), read(False, 20), read(True, 200), read(False, 250)]
    assert ExpiryTimes().check(history(*rows)).valid == "unknown", "there is no violation"
    assert LinearizableExpiry().check(history(*rows)).valid is True


def test_the_clock_error_that_the_target_declares_is_tolerated() -> None:
    rows = [set_with_ttl(), read(True, 20), read(False, 85), read(False, 200)]
    assert ExpiryTimes().check(history(*rows)).valid is False
    assert ExpiryTimes().check(history(*rows, clock_error_ms=20)).valid is True
    late = [set_with_ttl(), read(True, 20), read(True, 125), read(False, 160)]
    assert ExpiryTimes().check(history(*late)).valid is False
    assert ExpiryTimes().check(history(*late, clock_error_ms=20)).valid is True


def with_clock_jump(recorded: Recorded, at: int, healed: int | None) -> Recorded:
    """Add a 30 ms clock jump that lasts from `at` to `healed` (in ms; None if never healed)."""
    ops = recorded.history
    began = FaultBegan(fault="clock-jump", number=1, did={"node": "n1", "clock_ms": 30})
    ended = FaultEnded(
        fault="clock-jump", number=1, effective=True, effect={"node": "n1", "ahead_ms": 30.0}
    )
    ops += operations(began, None, 0, at * MS)
    if healed is not None:
        ops += operations(ended, None, 0, healed * MS)
    ops.sort(key=lambda op: op.time)
    for i, op in enumerate(ops):
        op.index = i
    return Recorded(ops, recorded.record)


@pytest.mark.parametrize(
    ("at", "healed", "early"),
    [
        (150, 155, True),
        (20, 25, False),  # the fault ends before the key is set
        (195, 230, True),  # the fault begins after the read, but before the expiry time
        (205, 230, False),  # the fault begins after the expiry time
        (20, None, True),
    ],
)
def test_the_measured_offset_of_a_clock_fault_is_tolerated(
    at: int, healed: int | None, early: bool
) -> None:
    """A key set at 100 ms with a TTL of 100 ms is already absent at 185 ms.

    The key is read again at 500 ms.
    """
    run = history(set_with_ttl(100, 110), read(True, 120), read(False, 185), read(False, 500))
    verdict = ExpiryTimes().check(with_clock_jump(run, at, healed))
    assert (verdict.valid is not False) is early
    if healed is None:
        assert verdict.valid == "unknown"
        assert "no read is known to have happened before its key's expiry time" in verdict.why


def test_a_clock_jump_excuses_a_late_expiry_but_not_a_key_that_reappears() -> None:
    reappearing = history(
        set_with_ttl(), read(True, 20), read(False, 150), read(True, 160), read(False, 300)
    )
    assert ExpiryTimes().check(with_clock_jump(reappearing, 155, 170)).valid is False, (
        "the key reappeared"
    )
    present = history(set_with_ttl(), read(True, 20), read(True, 125), read(False, 500))
    assert ExpiryTimes().check(present).valid is False
    assert ExpiryTimes().check(with_clock_jump(present, 115, 140)).valid is True


@pytest.mark.parametrize("healed", [400, None])
@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ([read(False, 125)], None),
        ([read(True, 125)], claim.EXPIRED_LATE),
        ([remaining_ttl(100, 30)], claim.TTL_CHANGED),
        ([remaining_ttl(71, 30), remaining_ttl(69, 40)], claim.TTL_CHANGED),
    ],
)
def test_a_clock_fault_does_not_affect_reads_that_ended_before_it(
    rows: list[tuple], kind: str | None, healed: int | None
) -> None:
    recorded = with_clock_jump(history(set_with_ttl(), read(True, 20), *rows), 300, healed)
    verdict = ExpiryTimes().check(recorded)
    if kind is None:
        assert verdict.valid is True, verdict.why
    else:
        assert verdict.evidence["violations"] == {kind: MIN_EXPIRED_KEYS}


def test_the_verdict_is_unknown_if_the_clock_error_is_as_large_as_the_ttl() -> None:
    rows = [set_with_ttl(), read(True, 20), read(False, 150), read(False, 600)]
    assert ExpiryTimes().check(history(*rows, clock_error_ms=20)).valid is True
    assert ExpiryTimes().check(history(*rows, clock_error_ms=TTL_MS)).valid == "unknown"


def test_a_run_that_saw_no_value_or_no_expiry_is_unknown() -> None:
    assert ExpiryTimes().check(history(set_with_ttl(), read(True, 20))).valid == "unknown"
    never_found = history(set_with_ttl(), read(False, 150))
    assert ExpiryTimes().check(never_found).valid == "unknown"
    assert (
        ExpiryTimes().check(never_found).why.startswith("no read found a key before it expired, so")
    )
    assert LinearizableExpiry().check(never_found).valid == "unknown"


@pytest.mark.parametrize(("ahead", "valid"), [((0, 30), False), ((0, 300), True), (None, True)])
def test_monitored_clocks_use_their_measured_error(ahead: Any, valid: bool) -> None:
    """Keys expire about 75 ms late. `ahead` is the measured range of the clock offset, in ms."""
    rows = [set_with_ttl(), read(True, 20), read(True, 180), read(False, 2500), read(False, 2600)]
    run = history(*rows, clock_error_ms=1000)
    ops = run.history
    for op in ops:
        if op.type != "invoke":
            op.node = "n1"
    seen = {} if ahead is None else {"n1": (ahead[0] * MS, ahead[1] * MS)}
    ops += operations(ClocksSeen(ahead=seen), None, len(ops), 3000 * MS)
    verdict = ExpiryTimes().check(Recorded(ops, run.record))
    assert (verdict.valid is not False) is valid


@pytest.mark.parametrize(
    ("version", "nodes", "known"),
    [("Redis 6.2.5", 2, True), ("Redis 7.0.15", 2, False), ("Redis 6.2.5", 1, False)],
)
def test_late_expiries_on_redis_6_get_a_note_on_relative_ttls(
    version: str, nodes: int, known: bool
) -> None:
    run = history(set_with_ttl(), read(True, 20), read(True, 150), read(False, 300))
    for i, op in enumerate(op for op in run.history if op.type != "invoke"):
        op.node = f"n{1 + i % nodes}"
    target = replace(run.record.target, version=version)
    verdict = ExpiryTimes().check(Recorded(run.history, replace(run.record, target=target)))
    assert verdict.valid is False
    assert violation_ids(verdict) == {"key-expired-late"}
    assert verdict.why.startswith("before Redis 7.0, replicas receive a relative TTL") is known


@pytest.mark.parametrize(("later", "valid"), [(75, True), (30, False)])
def test_all_remaining_ttls_imply_one_expiry_time(later: int, valid: bool) -> None:
    """A SET that takes 80 ms allows a range of expiry times, but all TTL replies must agree."""
    rows = [
        Row("set", "ok", [0, 100], [0, 100], 0, 80),
        Row("left", "ok", [0, None], [0, 95], 81, 82),
        Row("left", "ok", [0, None], [0, later], 100, 101),
    ]
    verdict = ExpiryTimes().check(overlapping(rows, clock_error_ms=2))
    assert (claim.TTL_CHANGED not in verdict.evidence.get("violations", {})) is valid


@pytest.mark.parametrize(
    ("rows", "spec", "valid"),
    [
        ([read(True, 150)], {}, "unknown"),
        ([remaining_ttl(90, 60)], {}, "unknown"),
        ([read(True, 20), read(False, 150)], {}, True),
        ([read(False, 60)], {}, False),  # a migration never shortens a TTL
        ([read(True, 150)], {"options": {"moves": "atomic"}}, False),
        ([read(True, 150)], {"target": "memorydb"}, False),
    ],
)
def test_an_expiry_that_migrate_may_have_postponed_is_unknown(rows, spec, valid) -> None:
    ops = [*history(set_with_ttl(), *rows).history]
    ops += operations(FaultBegan(fault="move-slots", did={"source": "s1"}), None, 0, 15 * MS)
    ordered = [replace(op, index=i) for i, op in enumerate(sorted(ops, key=lambda op: op.time))]
    recorded = Recorded(History(ordered), make_run_record(**{"target": "cluster", **spec}))
    verdict = ExpiryTimes().check(recorded)
    assert verdict.valid == valid, verdict.why
    assert ("MIGRATE" in verdict.why) == (valid == "unknown")
    assert (LinearizableExpiry().check(recorded).valid is False) == (valid is False)
