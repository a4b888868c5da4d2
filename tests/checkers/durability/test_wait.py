"""A write that WAIT confirmed on every replica appears in every later read."""

import pytest
from msgspec.structs import replace

from harness.checkers.durability.wait_durability import REPLICATED_WRITE_LOST, WaitDurability
from harness.checkers.verdict import Verdict
from harness.history.events import FaultBegan, FaultEnded, Primaries, operations
from harness.history.operations import History, Op
from harness.history.record import DiscoveredServers
from harness.history.recorded import Recorded
from harness.topology import Shard
from tests.support.history_builders import MS, Row, make_run_record, overlapping


def write(value: int, call: int, ret: int | None) -> Row:
    return Row("write", "ok", [0, value], [0, value], call, ret)


def read(value: int | None, call: int, ret: int) -> Row:
    return Row("read", "ok", [0, None], [0, value], call, ret, role="replica")


def check_wait_durability(*rows: Row, confirmed: set[int]) -> Verdict:
    """Check a history in which WAIT confirmed the values in `confirmed` on every replica."""
    history = overlapping(rows).history
    ops = [
        replace(op, everywhere=op.f == "write" and op.type == "ok" and op.value[1] in confirmed)
        for op in history
    ]
    return WaitDurability(["kill"]).check(Recorded(History(ops), None, fenced=False))


def test_a_later_read_of_an_older_value_or_of_nothing_is_a_violation() -> None:
    for seen in (1, None):
        verdict = check_wait_durability(
            write(1, 0, 1), write(2, 2, 3), read(seen, 4, 5), confirmed={2}
        )
        assert verdict.valid is False
        assert verdict.evidence["violations"] == {REPLICATED_WRITE_LOST: 1}
        assert "WAIT had confirmed it on every replica at 0.003 s" in verdict.why
        assert verdict.evidence["lost_writes"] == [2]


def test_read_of_the_confirmed_or_a_newer_or_concurrent_value_is_valid() -> None:
    rows = [write(1, 0, 3), write(2, 2, 5), write(3, 6, 9)]
    for seen in (1, 2, 3):  # 1 may have been written after 2
        verdict = check_wait_durability(*rows, read(seen, 7, 8), confirmed={2})
        assert verdict.valid is True
        assert verdict.evidence == {"writes": 1, "reads": 1}


def test_write_that_not_every_replica_confirmed_may_be_lost() -> None:
    verdict = check_wait_durability(write(1, 0, 1), write(2, 2, 3), read(1, 4, 5), confirmed=set())
    assert (verdict.valid, verdict.judged) == ("unknown", False)


def test_read_that_began_before_the_confirmation_may_return_the_older_value() -> None:
    rows = [write(1, 0, 1), write(2, 3, 5), read(1, 4, 6), read(2, 7, 8)]
    assert check_wait_durability(*rows, confirmed={2}).valid is True


@pytest.mark.parametrize("migrated", [False, True])
@pytest.mark.parametrize(
    ("writer", "node", "role", "may_lag"),
    [
        ("n1", "n1", "primary", False),
        ("n1", "n2", "replica", False),
        ("n1", "n3", "primary", False),
        ("n1", "n4", "replica", True),
        ("n1", "n4", "primary", True),  # a second primary
        ("n1", "n5", "primary", True),  # replaced by n6
        ("n5", "n6", "primary", False),
        ("n1", "added", "primary", True),
        ("n1", "added", "replica", True),
        ("added", "added too", "replica", True),
        ("added", "added", "replica", False),
    ],
)
def test_only_another_shards_replica_or_stale_primary_may_lag_after_a_migration(
    migrated, writer, node, role, may_lag
) -> None:
    """Bug: a partitioned replica of a slot's former owner served a read that counted as stale."""
    faults = [
        *operations(FaultBegan(fault="move-slots", did={"first": 0}), None, 0, MS),
        *operations(FaultEnded(fault="move-slots", effective=True), None, 0, 2 * MS),
    ]
    ops = [
        *(faults if migrated else ()),
        Op(0, 3 * MS, "invoke", 0, "write", [0, 1]),
        Op(0, 4 * MS, "ok", 0, "write", [0, 1], node=writer, everywhere=True),
        Op(0, 5 * MS, "invoke", 1, "read", [0, None]),
        Op(0, 6 * MS, "ok", 1, "read", [0, None], node=node, role=role),
        *operations(Primaries(changes=[(0, "s2", "n3"), (MS, "s3", "n6")]), None, 0, 7 * MS),
    ]
    shards = [
        Shard(name="s1", nodes=["n1", "n2"], primary="n1"),
        Shard(name="s2", nodes=["n3", "n4"], primary="n3"),
        Shard(name="s3", nodes=["n5", "n6"], primary="n5"),
    ]
    record = replace(make_run_record(), found=DiscoveredServers(shards=shards))
    history = History(replace(op, index=i) for i, op in enumerate(ops))
    verdict = WaitDurability([], ["move-slots"]).check(Recorded(history, record))
    if migrated and may_lag:
        assert (verdict.valid, verdict.evidence["skipped_reads"]) == ("unknown", 1)
        assert verdict.why.endswith("not guaranteed after slot migrations: 1 stale read")
    else:
        assert verdict.valid is False


@pytest.mark.parametrize(
    ("seen", "role", "holds", "clause"),
    [
        (1, "replica", True, "correct, although not guaranteed after process exits: 2 reads"),
        (None, "replica", False, "not guaranteed after process exits: 2 stale reads"),
    ],
)
def test_replica_reads_after_a_process_exit_count_only_on_request(
    seen, role, holds, clause
) -> None:
    ops = [
        Op(0, 0, "invoke", 0, "write", [0, 1]),
        Op(0, MS, "ok", 0, "write", [0, 1], everywhere=True),
        Op(0, 2 * MS, "invoke", 0, "read", [0, None]),
        Op(0, 3 * MS, "ok", 0, "read", [0, 1]),
        *operations(FaultBegan(fault="kill", did={"node": "n1"}), None, 0, 4 * MS),
        Op(0, 5 * MS, "invoke", 0, "read", [0, None]),
        Op(0, 6 * MS, "ok", 0, "read", [0, seen], role=role),
        Op(0, 7 * MS, "invoke", 0, "read", [0, None]),
        Op(0, 8 * MS, "ok", 0, "read", [0, seen], role=role),
    ]
    history = History(replace(op, index=i) for i, op in enumerate(ops))
    verdict = WaitDurability(["kill"]).check(Recorded(history, None))
    assert verdict.valid is True
    assert verdict.evidence == {"writes": 1, "reads": 1, "skipped_reads": 2}
    assert verdict.why.endswith(f"; {clause}")
    assert verdict.as_required().valid is holds


@pytest.mark.parametrize(("seen", "lost"), [([3], 2), ([1, 2, 3], 0)])
def test_each_append_that_a_process_exit_lost_is_counted(seen: list[int], lost: int) -> None:
    def append(value: int, at: int) -> list[Op]:
        return [
            Op(0, at * MS, "invoke", 0, "append", [0, value]),
            Op(0, (at + 1) * MS, "ok", 0, "append", [0, value], everywhere=True),
        ]

    ops = [
        *append(1, 0),
        *append(2, 2),
        *operations(FaultBegan(fault="kill", did={"node": "n1"}), None, 0, 4 * MS),
        *append(3, 5),
        Op(0, 7 * MS, "invoke", 0, "read", [0, None]),
        Op(0, 8 * MS, "ok", 0, "read", [0, seen]),
    ]
    history = History(replace(op, index=i) for i, op in enumerate(ops))
    verdict = WaitDurability(["kill"]).check(Recorded(history, None))
    assert verdict.valid is (not lost)
    assert len(verdict.evidence.get("lost_writes", ())) == lost


@pytest.mark.parametrize(("written_ms", "valid"), [(2, "unknown"), (6, False)])
def test_a_process_may_confirm_a_write_while_it_is_being_killed(written_ms, valid) -> None:
    began, injected = operations(FaultBegan(fault="kill", did={"node": "n1"}), None, 0, MS)
    ops = [
        began,
        replace(injected, time=5 * MS),
        Op(0, written_ms * MS, "invoke", 0, "write", [0, 1]),
        Op(0, (written_ms + 1) * MS, "ok", 0, "write", [0, 1], everywhere=True),
        Op(0, 8 * MS, "invoke", 0, "read", [0, None]),
        Op(0, 9 * MS, "ok", 0, "read", [0, None], role="replica"),
    ]
    ops.sort(key=lambda op: op.time)
    history = History(replace(op, index=i) for i, op in enumerate(ops))
    verdict = WaitDurability(["kill"]).check(Recorded(history, None))
    assert (verdict.valid, verdict.as_required().valid) == (valid, False)


def test_a_replica_may_lag_across_a_slot_migration() -> None:
    began = FaultBegan(fault="move-slots", did={"first": 0})
    ended = FaultEnded(fault="move-slots", effective=True)

    def check_write_and_read(write_at: int, read_at: int, role: str = "replica") -> Verdict:
        """Check a write and a later read that misses it. Slots migrate from 10 to 20 ms."""
        ops = []
        rows = [(write_at, "write", 1, True), (read_at, "read", None, False)]
        for at, f, value, everywhere in rows:
            ops += [
                Op(0, at * MS, "invoke", at, f, [0, value]),
                Op(0, (at + 1) * MS, "ok", at, f, [0, value], everywhere=everywhere),
            ]
        ops[-1].role = role
        ops += [*operations(began, None, 0, 10 * MS), *operations(ended, None, 0, 20 * MS)]
        ops.sort(key=lambda op: op.time)
        history = History(replace(op, index=i) for i, op in enumerate(ops))
        return WaitDurability([], ["move-slots"]).check(Recorded(history, None, fenced=False))

    assert check_write_and_read(1, 5).valid is False
    assert check_write_and_read(25, 30).valid is False
    for write_at, read_at in ((1, 15), (1, 30), (12, 15), (12, 30)):
        assert check_write_and_read(write_at, read_at).valid == "unknown"
        assert check_write_and_read(write_at, read_at, "primary").valid is False
