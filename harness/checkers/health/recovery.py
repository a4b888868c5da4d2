"""Checks that the database serves again after all faults are healed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from harness.checkers.health.stalls import MAX_STALLED_SHARE, Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Event, Settled, SlotsSeen
from harness.history.observations import MONITORS, RECOVERY, REPLICAS, ServiceExamined
from harness.history.operations import Op
from harness.history.recorded import Recorded

DEFAULT_RECOVERY_LIMIT_S: Final = 60.0


def recovery_limit_s(max_recovery_s: float | None, relinks_ms: int) -> float:
    """Return the time allowed for recovery. The run waits this long, and the check requires it.

    Args:
        relinks_ms: How long the servers' settings allow them to keep a dead replication link.
    """
    return max_recovery_s or max(DEFAULT_RECOVERY_LIMIT_S, relinks_ms / 1000)


class Recovers:
    """Checks that the database recovers in time after all faults are healed.

    Exactly one node acts as each shard's primary, and all replicas and monitors lead to that node.
    Every node that serves clients answers reads, and writes succeed.

    Args:
        limit_s: The value of --max-recovery.
        wrote: Returns whether a successful operation certainly wrote.
    """

    relies_on = (RECOVERY, REPLICAS, MONITORS)

    def __init__(self, limit_s: float | None, wrote: Callable[[Op], bool] | None = None) -> None:
        self._limit_s = limit_s
        self._wrote = wrote or (lambda op: op.f in ("write", "txn"))

    def check(self, recorded: Recorded, /) -> Verdict:
        settled, examined = recorded.events.of(Settled), recorded.events.of(ServiceExamined)
        if settled:
            verdict = self._check_settling(recorded, settled[-1])
        elif examined:
            verdict = Verdict(valid=True, why="the database still served at the end of the run")
        else:
            return Verdict(valid=UNKNOWN, why="the run ended before recovery could be checked")
        failed = next((event for event in examined if event.what.problems), None)
        if failed is None or verdict.valid is False:
            return verdict
        after_s = (failed.time - (recorded.healed_at or 0)) / 1e9
        moment = "the faults were healed" if recorded.events.faults() else "the workload ended"
        why = f"{after_s:.0f} s after {moment}, {'; '.join(failed.what.problems)}"
        verdict = replace(verdict, valid=False, why=why)
        return Stalls(recorded).excuse(verdict, failed.what.since, failed.time)

    def _check_settling(self, recorded: Recorded, event: Event[Settled]) -> Verdict:
        seen = event.what
        limit_s = recovery_limit_s(self._limit_s, seen.usual_ms)
        evidence = {"ms": seen.ms, "waited_ms": seen.waited_ms, "stalled_ms": seen.stalled_ms}
        if event.error is None and seen.ms is not None and seen.ms <= limit_s * 1000:
            asked = recorded.record and recorded.record.asked
            state = "every shard accepted writes and every replica followed its primary"
            if asked and "await_writes" in asked.unchecked:
                state = "every node was ready"
                if self._limit_s and not self._has_timely_write(recorded, limit_s):
                    why = (
                        f"the history shows no write within {limit_s:g} s after the last fault, "
                        "so --max-recovery could not be checked; if the clients had already "
                        "stopped, use a --plan whose faults end before the time limit"
                    )
                    return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
            why = f"{state} {seen.ms / 1000:.3f} s after the faults were healed"
            if examined_writes(recorded):
                why += ", and the workload's writes succeeded afterwards"
            return Verdict(valid=True, why=why, evidence=evidence)
        if seen.stalled_ms > limit_s * 1000 * MAX_STALLED_SHARE:
            why = (
                "the machine was too busy to measure recovery: the harness stalled for "
                f"{seen.stalled_ms / 1000:.1f} s"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if seen.unfinished:
            why = (
                "the harness could not finish a change that it had begun, so recovery was not "
                f"checked: {event.error}"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        what = event.error or f"recovery took {(seen.ms or 0) / 1000:.1f} s"
        if event.error is not None and seen.waited_ms < limit_s * 1000:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "it is unknown whether the database would have recovered in time, because the "
                    f"harness stopped waiting for recovery before the time limit: {what}"
                ),
                evidence=evidence,
            )
        why = (
            f"the database did not recover within {limit_s:g} s after the faults were healed: "
            f"{what}"
        )
        return Verdict(valid=False, why=why, evidence=evidence)

    def _has_timely_write(self, recorded: Recorded, limit_s: float) -> bool:
        """Return whether a write began after the last fault and succeeded within the limit."""
        deadline = (recorded.healed_at or 0) + limit_s * 1e9
        if any(event.time <= deadline for event in examined_writes(recorded)):
            return True
        last = [end or began for began, end in recorded.events.faults() if not began.what.skipped]
        if not last or recorded.events.of(SlotsSeen):  # a write proves nothing about other shards
            return False
        healed = max(event.ended or event.time for event in last)
        return any(
            healed < p.invoke.time and p.done.time <= healed + limit_s * 1e9 and self._wrote(p.done)
            for p in recorded.primary_pairs
            if p.type == "ok" and p.done is not None
        )


def examined_writes(recorded: Recorded) -> list[Event[ServiceExamined]]:
    """Return the result of the final test writes, if the run sent any."""
    return [e for e in recorded.events.of(ServiceExamined) if e.what.service == "writes"]
