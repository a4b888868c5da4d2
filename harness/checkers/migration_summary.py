"""Summarizes a run's slot migrations, and what became of the writes to the moving slots."""

from collections.abc import Callable, Container, Iterator, Sequence

from harness.account.attempts import DescribesWrites, change_test
from harness.account.faults import Faults
from harness.account.lost_writes import known_lost_writes
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.results import MigrationSummary
from harness.history.table import aspect_of
from harness.history.values.routine_failures import is_routine_failure
from harness.topology import slot_of

KeysOf = Callable[[Op], Sequence[str]]


def summarize_migrations(
    recorded: Recorded, workload: DescribesWrites, keys_of: KeysOf
) -> MigrationSummary | None:
    """Return the summary; None unless a fault counted a completed migration."""
    faults = [each for each in Faults.of(recorded) if _has_moved_slots(each)]
    if not faults:
        return None
    writes = {
        pair.invoke.index: pair
        for fault in faults
        for pair in _writes_during(fault, recorded, workload.reads, keys_of)
    }
    changed = change_test(workload)
    acknowledged = [p for p in writes.values() if p.type == "ok" and changed(p.outcome)]
    lost = known_lost_writes(recorded, workload)
    slowest_ns = max((p.outcome.time - p.invoke.time for p in acknowledged), default=None)
    sizes = [each.details["last"] - each.details["first"] + 1 for each in faults]
    return MigrationSummary(
        moves=sum(each.effect["moves"] for each in faults),
        slots=max(sizes),
        min_slots=min(sizes),
        writes=len(acknowledged),
        lost=None if lost is None else sum(pair.invoke.index in writes for pair in lost),
        unsuccessful=sum(pair.type != "ok" for pair in writes.values()),
        slowest_write_ms=None if slowest_ns is None else round(slowest_ns / 1e6, 3),
    )


def _has_moved_slots(fault: FaultSpan) -> bool:
    return bool(fault.effect.get("moves")) and {"first", "last", "source"} <= fault.details.keys()


def _writes_during(
    fault: FaultSpan, recorded: Recorded, reads: Container[str], keys_of: KeysOf
) -> Iterator[Pair]:
    during = recorded.primary_table.where(
        lambda p: p.invoke.f not in reads and not is_routine_failure(p.done or p.invoke)
    )
    during = during.between("ended", fault.began)
    during = during.between("began", high=fault.healed or recorded.ended_at)
    # With these arguments, each migration takes the slot of another recent key.
    if fault.arguments.get("count") == 1 and fault.arguments.get("aimed"):
        return iter(during)
    slots = range(fault.details["first"], fault.details["last"] + 1)
    return iter(
        during.where(
            lambda p: any(slot_of(key) in slots for key in keys_of(p.invoke)), aspect_of(keys_of)
        )
    )
