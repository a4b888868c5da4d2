"""Causes of missing data that violate no guarantee: evictions, and unrecorded writes.

A run's total of evictions does not show which keys a cache could drop, and it is not known which
keys unrecorded writes changed. So in a run with either, a violation of a guarantee about data
becomes unknown. Evictions excuse nothing here if the workload's checks account for them key by key.

The totals are read at the end of a run, and a restart resets them. They therefore show neither when
keys were evicted, nor that the other nodes evicted none.
"""

from collections.abc import Collection, Mapping

from msgspec import structs

from harness.checkers.findings import violation_count
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.plugin_events import ClientReport
from harness.history.events import Evicted
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.wording.sentences import format_count

# The types of violation in which a value appeared from nowhere. An eviction only removes values.
UNWRITTEN_VALUE_TYPES = frozenset(
    {
        "element-never-added",
        "element-never-pushed",
        "failed-add-visible",
        "failed-push-visible",
        "key-never-set",
        "replica-failed-append-visible",
        "replica-value-never-appended",
    }
)


def excuse_interference(
    claims: Mapping[str, Verdict], data_checks: Collection[str], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the verdicts, made unknown where evictions or unrecorded writes may explain them.

    `data_checks` are the checks that a missing or changed key can appear to violate.
    """
    reports = [event.what for event in recorded.events.of(ClientReport)]
    evictions = "; ".join(
        f"{event.what.node} evicted {format_count(event.what.keys, 'key')} under maxmemory-policy "
        f"{event.what.policy}"
        for event in recorded.events.of(Evicted)
        if not any(each.accounts_for_missing_keys for each in reports)
    )
    unrecorded = next(filter(None, (each.unrecorded_writes() for each in reports)), "")
    excused = dict(claims)
    for name in claims.keys() & data_checks:
        if evictions and not _shows_only_unwritten_values(claims[name]):
            excused[name] = _excused(claims[name], evictions, Reason.EVICTION)
        elif unrecorded:
            excused[name] = _excused(claims[name], unrecorded, Reason.UNRECORDED_WRITES)
    return excused


def _shows_only_unwritten_values(verdict: Verdict) -> bool:
    """Return whether no eviction explains any violation of a check, whichever its reason cites."""
    counts = verdict.evidence.get("violations_by_id") if verdict.valid is False else None
    return isinstance(counts, dict) and bool(counts) and counts.keys() <= UNWRITTEN_VALUE_TYPES


def _excused(verdict: Verdict, cause: str, code: Reason) -> Verdict:
    """Return a verdict with its failures made unknown, including that of its strict result."""
    excuse = f"{cause}, which may explain this anomaly, so it does not count as a violation"
    # The interference may explain any violation, so none remains proven.
    unproven = sum(each.count for each in verdict.exemptions if each.lacks_only_guarantee)
    unproven += violation_count(verdict) if verdict.valid is False else 0
    if unproven:
        reason = Excuse.EVICTION if code == Reason.EVICTION else Excuse.UNRECORDED_WRITES
        others = tuple(each for each in verdict.exemptions if not each.lacks_only_guarantee)
        exemptions = exempt(reason, "unchecked", unproven, ANOMALY) + others
        verdict = structs.replace(verdict, exemptions=exemptions)
    if (strict := verdict.strict) is not None and strict.valid is False:
        strict = structs.replace(
            strict, valid=UNKNOWN, why=f"{excuse}: {strict.why}", reasons=(code,)
        )
        verdict = structs.replace(verdict, strict=strict)
    if verdict.valid is not False:
        return verdict
    return structs.replace(verdict, valid=UNKNOWN, why=f"{excuse}: {verdict.why}", reasons=(code,))
