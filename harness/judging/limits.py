"""Determines what a run did not test, so that a valid verdict is not mistaken for more than it is.

A limit must hold for certain. Where the history lacks the information, none is stated.
"""

from enum import Enum
from typing import Final

from harness.history.fault_table import facts_of
from harness.history.record import RunRecord
from harness.history.results import Results, Scope, database_checks

# The keys under which the evidence of a passed check counts lost writes.
_LOSS_COUNTS: Final = ("lost", "tolerated", "lost_unconfirmed")


class Limit(Enum):
    """A gap in a run's coverage. The value is a clause that can end a headline."""

    NO_FAULT = "no fault was injected"
    NO_FAULT_OR_FAILOVER = "no fault was injected, so failover was not tested"
    NO_EFFECT = "no fault had an effect"
    NO_EFFECT_OR_FAILOVER = "no fault had an effect, so failover was not tested"
    IDLE_SHARDS = "faults hit only primaries to which no client was writing"
    NO_FAILOVER = "no failover occurred"
    NO_OBSERVED_FAILOVER = "no failover was observed"
    UNVERIFIED_FAILOVER = "only the probe command confirmed a failover"
    NO_WRITE_AT_RISK = "no failover is known to have put a write at risk"
    NO_CRASH = "crash recovery was not tested"


def limits(results: Results, record: RunRecord | None) -> list[Limit]:
    """Return what a run did not test, the most important first."""
    tested = results.tested
    if tested is None:
        return []
    failover = _failover_limit(results, tested, record)
    effective = [kind for kind, each in tested.faults.items() if each.effective]
    if not effective:  # this implies all other limits
        lacks_failover = failover in (Limit.NO_FAILOVER, Limit.NO_OBSERVED_FAILOVER)
        if any(each.injected for each in tested.faults.values()):
            return [Limit.NO_EFFECT_OR_FAILOVER if lacks_failover else Limit.NO_EFFECT]
        return [Limit.NO_FAULT_OR_FAILOVER if lacks_failover else Limit.NO_FAULT]
    found = [Limit.IDLE_SHARDS] if tested.missed_shards else []
    found += [] if failover is None else [failover]
    # A user's command may do anything, even under the name of a built-in fault.
    may_have_crashed = record is None or any(
        kind in record.spec.fault_commands or not facts_of(kind, record).keeps_memory
        for kind in effective
    )
    if not may_have_crashed:
        found.append(Limit.NO_CRASH)
    return found


def _failover_limit(results: Results, tested: Scope, record: RunRecord | None) -> Limit | None:
    if tested.unverified_failovers > len(tested.failovers or ()):
        return Limit.UNVERIFIED_FAILOVER
    if tested.failovers:
        is_at_risk = any(each.at_risk for each in tested.failovers)
        return None if is_at_risk or _may_have_lost_writes(results) else Limit.NO_WRITE_AT_RISK
    if tested.failovers is None or tested.leaderless or record is None or not _has_replicas(record):
        return None
    return lack_of_failovers(record)


def lack_of_failovers(record: RunRecord) -> Limit:
    """Return what is known about a run whose history shows no failover."""
    # Servers that the harness did not start may change roles behind their addresses.
    is_attached = record.spec.addresses is not None or record.deployment is not None
    return Limit.NO_OBSERVED_FAILOVER if is_attached else Limit.NO_FAILOVER


def _has_replicas(record: RunRecord) -> bool:
    if record.found is None or not record.found.shards:
        return (len(record.nodes) or record.spec.node_count) > 1
    return any(len(shard.nodes) > 1 for shard in record.found.shards)


def _may_have_lost_writes(results: Results) -> bool:
    """Return whether a check failed or counted a loss, which `at_risk` may have missed."""
    return any(
        check.valid is False
        or check.has_unguaranteed_violation
        or any(check.evidence.get(count) for count in _LOSS_COUNTS)
        for check in database_checks(results.claims).values()
    )
