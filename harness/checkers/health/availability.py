"""The check `availability`, which measures outages and applies --max-unavailable."""

import math
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from harness.account.attempts import WaitOf
from harness.account.intervals import Window, merged
from harness.account.kept_writes import KeptWriteGap
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS
from harness.account.primary_operations import PartsOf, PrimaryOperations
from harness.account.write_outages import WriteOutages
from harness.checkers.health.available_time import measure_available_time
from harness.checkers.health.hidden_outages import could_hide_outage
from harness.checkers.health.longest_outage import (
    blocked_failover_of,
    describe_outage,
    explain_longest,
    outage_evidence,
)
from harness.checkers.health.outage_figures import listed_outages, longest_bounds
from harness.checkers.health.outage_limit import check_limit
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import ACCESS, LOGIN, BlindSpot
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.wording.sentences import format_count

_CANNOT_TELL = (
    "no operation is known to have written, so --max-unavailable could not be checked: list the "
    "workload's writes in `always_writes`, or define its method `wrote`"
)


class Availability:
    """Measures the outages of the primary, as `harness.account.outages` defines them.

    Args:
        max_outage_s: The longest allowed write outage, overall and in each shard. If None, outages
            are only measured.
        reads: The read-only kinds of operation.
        keys_of: Returns the keys of an operation.
        steady: Whether clients send operations continuously. If not, as with an application that
            may be idle, the share of available time cannot be measured.
        primary_part: Returns the part of an operation that the primary served; see `Workload`.
        timed_requests: Returns the requests of a scenario, which replace its `primary_part`.
        outages: Returns the outages, if the operations do not show every attempt. The clients are
            then not steady, and the limit also applies to each caller and connection.
        program_outage: Returns the run's outage for such clients, given the lost writes.
        lost_writes: Returns the acknowledged writes that were lost, or None if they are not known.
        wrote: Returns whether a successful operation changed anything; None if that is not known.
        changed: Like `wrote`, but also False for a read-only transaction; see `change_test`.
        wait_of: Returns how long an operation may wait on purpose; see `wait_test`.
    """

    def __init__(
        self,
        max_outage_s: float | None = None,
        reads: frozenset[str] = frozenset(),
        keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
        *,
        steady: bool = True,
        primary_part: Callable[[Pair], Pair | None] | None = None,
        timed_requests: PartsOf | None = None,
        outages: Callable[[Recorded, int], WriteOutages] | None = None,
        program_outage: Callable[[Recorded, Sequence[Pair]], KeptWriteGap | None] | None = None,
        lost_writes: Callable[[Recorded], Sequence[Pair] | None] = lambda recorded: None,
        wrote: Callable[[Op], bool | None] = lambda op: True,
        wait_of: WaitOf | None = None,
        changed: Callable[[Op], bool] = lambda op: True,
    ) -> None:
        self._max_outage_s = max_outage_s
        self._reads = reads
        self._keys_of = keys_of
        self._steady = steady and outages is None
        self._outages = outages
        self._program_outage = program_outage
        self._parts_of = timed_requests
        if timed_requests is None and primary_part is not None:
            self._parts_of = lambda pair: [part] if (part := primary_part(pair)) else []
        self._lost_writes = lost_writes
        self._wrote = wrote
        self._changed = changed
        self._wait_of = wait_of
        self._limit_ns = math.inf if max_outage_s is None else max_outage_s * 1e9

    def could_hide(self, spot: BlindSpot, recorded: Recorded) -> bool:
        """Return whether an outage above the limit fits into a blind spot."""
        return self._max_outage_s is not None and could_hide_outage(
            spot, recorded, self.write_outages(recorded), self._limit_ns
        )

    def check(self, recorded: Recorded, /) -> Verdict:
        # A limit needs every outage: the database may have been down during a lockout too.
        spots = (e.what for e in recorded.events.of(BlindSpot) if self._max_outage_s is None)
        locked_out = merged([(s.since or 0, s.until or 0) for s in spots if s.where == LOGIN])
        operations = self._operations(recorded, locked_out) if self._steady else None
        writes = self._writes(recorded, operations, locked_out)
        if self._max_outage_s is None:
            verdict = Verdict(valid=True, judged=False, why="")
        else:
            verdict = check_limit(writes, self._max_outage_s, recorded, steady=self._steady)
            if operations is not None:
                verdict = _qualified(verdict, operations, round(self._limit_ns))
        valid, clauses = verdict.valid, [verdict.why]
        evidence = {
            **verdict.evidence,
            **longest_bounds(writes),
            "write_outages": listed_outages(writes),
        }
        evidence |= explain_longest(writes, recorded, self._reads, operations)
        if operations is not None:
            lost = self._lost_writes(recorded)
            measured = measure_available_time(recorded, operations, lost, self._changed)
            if locked_out:
                evidence["locked_out_s"] = round(sum(b - a for a, b in locked_out) / 1e9, 3)
            evidence = {**measured.evidence, **evidence}
            clauses.insert(1 if verdict.judged else 0, measured.why)
            valid = valid if verdict.judged else measured.valid
            if valid is False and measured.valid is True:
                # After a failed limit, this field excludes the write outages of every shard.
                min_ns = min(MIN_OUTAGE_NS, self._limit_ns)
                windows = [e.window for _, e in writes.of_database() if e.observed >= min_ns]
                share = math.floor(operations.share_outside(windows) * 1e4) / 1e4
                evidence["available"] = min(evidence["available"], share)
        elif self._program_outage is not None and writes.attempts:
            lost = self._lost_writes(recorded)
            gap = self._program_outage(recorded, lost or ())
            evidence |= outage_evidence(gap, lists_losses=lost is not None)
        if not verdict.judged:
            clauses[-1] = describe_outage(evidence) or "no outage was observed"
        gaps = {e.what.where for e in recorded.events.of(BlindSpot) if e.what.observation == ACCESS}
        if gaps == {LOGIN} and self._steady:
            clauses.append("the database was not observed while it refused the harness's login")
        elif gaps and not verdict.judged:
            clauses.append("this includes times when the harness's own access failed")
        verdict = replace(verdict, valid=valid, evidence=evidence)
        if valid is False and (blocked := blocked_failover_of({"availability": verdict})):
            clauses.insert(1, blocked.explanation)
        return replace(verdict, why="; ".join(clauses))

    def write_outages(self, recorded: Recorded) -> WriteOutages:
        """Return the outages for a limit, including those that refused logins may explain."""
        return recorded.derived(self._writes)

    def _operations(self, recorded: Recorded, locked_out: Sequence[Window]) -> PrimaryOperations:
        return PrimaryOperations(
            recorded,
            self._reads,
            self._keys_of,
            self._parts_of,
            self._wrote,
            self._wait_of,
            locked_out,
        )

    def _writes(
        self,
        recorded: Recorded,
        operations: PrimaryOperations | None = None,
        locked_out: Sequence[Window] = (),
    ) -> WriteOutages:
        slow_ns = RESOLUTION_NS if self._steady else MIN_OUTAGE_NS
        slow_ns = max(1, round(min(slow_ns, self._limit_ns)))
        if self._outages is not None:
            return self._outages(recorded, slow_ns)
        operations = operations or self._operations(recorded, locked_out)
        return operations.write_outages(slow_ns, steady=self._steady)


def _qualified(verdict: Verdict, operations: PrimaryOperations, limit_ns: int) -> Verdict:
    """Count the waits that a limit excused, and let it pass only if writes can be recognized."""
    if verdict.valid is True and not operations.shows_writes:
        reasons = (Reason.INSUFFICIENT_EVIDENCE,)
        return replace(verdict, valid=UNKNOWN, why=_CANNOT_TELL, reasons=reasons)
    if verdict.valid is True and (gap := operations.unobserved_gap(limit_ns)):
        why = (
            f"no write succeeded from {gap[0] / 1e9:.3f} s to {gap[1] / 1e9:.3f} s, but the "
            "clients timed out during their deliberate waits, so nothing shows whether an outage "
            "exceeded --max-unavailable: increase --timeout, or omit it"
        )
        return replace(verdict, valid=UNKNOWN, why=why, reasons=(Reason.INSUFFICIENT_EVIDENCE,))
    if count := operations.count_waits():
        why = f"{verdict.why}; the deliberate waits of {format_count(count, 'write')} are no outage"
        return replace(verdict, why=why, evidence={**verdict.evidence, "deliberate_waits": count})
    return verdict
