"""Checks that the database serves again after all faults are healed."""

import math
from collections.abc import Callable
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from harness.account.attempts import may_have_written
from harness.account.faults import Faults
from harness.checkers.coverage import most_common_failure
from harness.checkers.deadlines import Deadline, with_late_recovery
from harness.checkers.general_causes import general_cause
from harness.checkers.health.recovery_times import OutagesOf, with_service_time
from harness.checkers.health.stalls import MAX_STALLED_SHARE, Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import ServiceExamined
from harness.history.event_types.redundancy import RedundancySeen
from harness.history.events import Event, ProcessEnded, Settled, SlotsSeen
from harness.history.operations import Op, is_client_error
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.table import OperationTable

MIN_LATE_FAILURES: Final = 3  # a single write may fail in a conflict


class Recovers:
    """Checks that the database recovers in time after all faults are healed.

    Exactly one node acts as each shard's primary, and all replicas and monitors lead to that node.
    Every node that serves clients answers reads, and writes succeed. After a requested failover,
    the check `redundancy` covers the replicas instead.

    Args:
        limit_s: The value of --max-recovery.
        wrote: Returns whether a successful operation certainly wrote.
        reads: The read-only kinds of operation.
        outages_of: Returns the write outages, if the clients never stop trying.
    """

    def __init__(
        self,
        limit_s: float | None,
        wrote: Callable[[Op], bool | None] | None = None,
        reads: frozenset[str] = frozenset(),
        outages_of: OutagesOf | None = None,
    ) -> None:
        self._outages_of = outages_of
        self._reads = reads
        self._is_no_op: Callable[[Op], bool] = lambda op: not may_have_written(op, wrote)
        self._limit_s = limit_s
        self._wrote = wrote or (lambda op: op.f in ("write", "txn", "add"))

    def check(self, recorded: Recorded, /) -> Verdict:
        deadline = Deadline.for_recovery(self._limit_s, 0)
        return with_service_time(self._check_end(recorded), recorded, deadline, self._outages_of)

    def _check_end(self, recorded: Recorded) -> Verdict:
        settled, examined = recorded.events.of(Settled), recorded.events.of(ServiceExamined)
        if settled:
            verdict = self._check_settling(recorded, settled[-1])
            waited = recorded.healed_at or 0, settled[-1].time
            verdict = Stalls(recorded).excuse_lost_access(verdict, *waited)
        elif examined:
            verdict = Verdict(valid=True, why="the database still served at the end of the run")
        else:
            return Verdict(
                valid=UNKNOWN,
                why="the run ended before recovery could be checked",
                reasons=(Reason.INCOMPLETE_RUN,),
            )
        deadline = Deadline.for_recovery(self._limit_s, settled[-1].what.usual_ms if settled else 0)
        failed = next((event for event in examined if event.what.problems), None)
        if failed is None and verdict.valid is not False and settled and examined:
            late = self._check_clients_writes(recorded, deadline)
            if late is None or (late.valid is True and verdict.valid is not True):
                return verdict
            return replace(late, evidence=verdict.evidence | late.evidence)
        if failed is None or verdict.valid is False:
            return verdict
        after_s = (failed.time - (recorded.healed_at or 0)) / 1e9
        why = f"{after_s:.0f} s after {recorded.healing_clause}, {'; '.join(failed.what.problems)}"
        if not deadline.is_explicit:  # the reads of some workloads are retried only briefly
            deadline = Deadline(min(deadline.seconds, round(after_s)))
        outcome = deadline.outcome(failed.time - (recorded.healed_at or 0))
        evidence = verdict.evidence | {"cause": general_cause(failed.what.problems, recorded)}
        verdict = deadline.apply(replace(verdict, why=why, evidence=evidence), outcome)
        return Stalls(recorded).excuse(verdict, failed.what.since, failed.time)

    def _check_settling(self, recorded: Recorded, event: Event[Settled]) -> Verdict:
        seen = event.what
        deadline = Deadline.for_recovery(self._limit_s, seen.usual_ms)
        limit_s = deadline.seconds
        evidence = {"ms": seen.ms, "waited_ms": seen.waited_ms, "stalled_ms": seen.stalled_ms}
        allowed_ms = limit_s * 1000 if deadline.is_explicit else math.inf
        if event.error is None and seen.ms is not None and seen.ms <= allowed_ms:
            asked = recorded.record and recorded.record.asked
            state = "every shard accepted writes"
            if not recorded.events.of(RedundancySeen):
                state += " and every replica followed its primary"
            if asked and "await_writes" in asked.unchecked:
                state = "every node was ready"
                if self._limit_s and not self._has_timely_write(recorded, limit_s):
                    why = (
                        f"the history shows no write within {limit_s:g} s after the last fault, "
                        "so --max-recovery could not be checked; if the clients had already "
                        "stopped, use a --plan whose faults end before the time limit"
                    )
                    return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
            why = f"{state} {seen.ms / 1000:.3f} s after {recorded.healing_clause}"
            if examined_writes(recorded):
                why += ", and the workload's writes succeeded afterwards"
            passed = Verdict(valid=True, why=why, evidence=evidence)
            return with_late_recovery(passed, seen.ms * 1e6) if seen.ms > limit_s * 1000 else passed
        if _stalls_explain_delay(event, limit_s * 1000):
            why = (
                "the machine was too busy to measure recovery: the harness stalled for "
                f"{seen.stalled_ms / 1000:.1f} s"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.OVERLOAD,))
        if seen.unfinished:
            why = (
                "the harness could not finish a change that it had begun, so recovery was not "
                f"checked: {event.error}"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.HARNESS_PROBLEM,)
            )
        what = event.error or f"recovery took {(seen.ms or 0) / 1000:.1f} s"
        if event.error is not None and seen.waited_ms < limit_s * 1000:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "it is unknown whether the database would have recovered in time, because the "
                    f"harness stopped waiting for recovery before the time limit: {what}"
                ),
                evidence=evidence,
                reasons=(Reason.NOT_RECOVERED,),
            )
        why = (
            f"the database did not recover within {limit_s:g} s after {recorded.healing_clause}: "
            f"{what}"
        )
        cause = {"cause": general_cause([event.error], recorded)} if event.error else {}
        return deadline.apply(Verdict(valid=False, why=why, evidence=evidence | cause))

    def _has_timely_write(self, recorded: Recorded, limit_s: float) -> bool:
        """Return whether a write began after the last fault and succeeded within the limit."""
        healed, examined = last_fault_end(recorded), examined_writes(recorded)
        if healed is None:
            return bool(examined)
        deadline = healed + limit_s * 1e9
        if any(event.time <= deadline for event in examined):
            return True
        # A client's write proves nothing about other shards.
        return not recorded.events.of(SlotsSeen) and any(
            p.done.time <= deadline and self._wrote(p.done)
            for p in recorded.primary_table.between("began", healed + 1)
            if p.type == "ok" and p.done is not None
        )

    def _check_clients_writes(self, recorded: Recorded, deadline: Deadline) -> Verdict | None:
        """Find a recovery that was already late when the clients stopped, and the probes began."""
        if (healed := last_fault_end(recorded)) is None:
            return None
        after = recorded.primary_table.between("began", healed + 1)
        writes = after.where(lambda p: p.invoke.f not in self._reads)
        early = takewhile(lambda p: p.type != "ok" or self._is_no_op(p.outcome), writes)
        failed = [p for p in early if p.done and p.done.error and not is_client_error(p.done.error)]
        late = [p for p in failed if p.invoke.time > healed + deadline.ns]
        # Each worker may fail once on a connection that the fault has broken.
        workers = recorded.record.spec.concurrency if recorded.record else 1
        if len(late) - len({int(p.invoke.process) % workers for p in late}) < MIN_LATE_FAILURES:
            return None
        until = late[-1].invoke.time
        why = (
            f"no write succeeded for {(until - healed) / 1e9:.1f} s after the last fault: "
            f"{most_common_failure(failed)}"
        )
        if not deadline.is_explicit and (resumed := self._resumed_at(writes, recorded)):
            why = (
                f"writes succeeded again only {(resumed - healed) / 1e9:.1f} s after the last "
                f"fault: {most_common_failure(failed)}"
            )
            return with_late_recovery(Verdict(valid=True, why=why), resumed - healed)
        verdict = deadline.apply(Verdict(valid=False, why=why))
        return Stalls(recorded).excuse(verdict, healed, until, until - healed - deadline.ns)

    def _resumed_at(self, writes: OperationTable, recorded: Recorded) -> int | None:
        """Return when the same clients wrote again, unless the harness may have helped them."""
        if recorded.final_index is not None:  # the final operations use new clients
            writes = writes.between("call", high=recorded.final_index)
        if recorded.events.of(ProcessEnded):  # healing restarts a server that has exited
            writes = writes.between("ended", high=recorded.healed_at or 0)
        outcomes = (p.outcome for p in writes.succeeded())
        return next((done.time for done in outcomes if not self._is_no_op(done)), None)


def _stalls_explain_delay(event: Event[Settled], limit_ms: float) -> bool:
    """Return whether the harness's stalls cover the excess, or much of an abandoned wait."""
    seen = event.what
    if event.error is None and seen.ms is not None:
        return seen.stalled_ms >= seen.ms - limit_ms
    return seen.stalled_ms > limit_ms * MAX_STALLED_SHARE


def last_fault_end(recorded: Recorded) -> int | None:
    """Return when the last fault had been healed, or None if there was no fault."""
    return max((each.healed or each.injected for each in Faults.of(recorded)), default=None)


def examined_writes(recorded: Recorded) -> list[Event[ServiceExamined]]:
    """Return the result of the final test writes, if the run sent any."""
    return [e for e in recorded.events.of(ServiceExamined) if e.what.service == "writes"]
