"""Causes of missing data that violate no guarantee: evictions, and unrecorded writes.

A run's total of evictions does not show which keys a cache could drop, and it is not known which
keys other programs changed by bypassing the recording proxy. So in a run with either, a violation
of a guarantee about data becomes unknown. Evictions excuse nothing here in the run of an
application, whose checks account for them key by key.

The totals are read at the end of a run, and a restart resets them. They therefore show neither when
keys were evicted, nor that the other nodes evicted none.
"""

from collections.abc import Collection, Mapping

from msgspec import structs, to_builtins

from harness.checkers.findings import violation_count
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Evicted
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.plugins.applications.history.application import TrafficSeen, UnrecordedTrafficSeen
from harness.wording.sentences import format_count

MAX_LISTED_NAMES = 3  # commands or connections in a message; the evidence has more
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


class UnrecordedTraffic:
    """Reports the traffic of other programs that bypassed the recording proxy."""

    def check(self, recorded: Recorded, /) -> Verdict:
        why, evidence = "no other program bypassed the recording proxy", {}
        for event in recorded.events.of(UnrecordedTrafficSeen):
            evidence = to_builtins(event.what)
            if reason := describe_unrecorded_writes(event.what):
                return Verdict(
                    valid=UNKNOWN,
                    judged=False,
                    why=reason,
                    evidence=evidence,
                    reasons=(Reason.UNRECORDED_WRITES,),
                )
            if event.what.readers:
                why = (
                    "other programs bypassed the recording proxy, but did not write: "
                    f"{_truncated_list(event.what.readers)}"
                )
        return Verdict(valid=True, judged=False, why=why, evidence=evidence)


def excuse_interference(
    claims: Mapping[str, Verdict], data_checks: Collection[str], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the verdicts, made unknown where evictions or unrecorded writes may explain them.

    `data_checks` are the checks that a missing or changed key can appear to violate.
    """
    evictions = "; ".join(
        f"{event.what.node} evicted {format_count(event.what.keys, 'key')} under maxmemory-policy "
        f"{event.what.policy}"
        for event in recorded.events.of(Evicted)
        if not any(recorded.events.of(TrafficSeen))
    )
    traffic = recorded.events.of(UnrecordedTrafficSeen)
    unrecorded = next(filter(None, (describe_unrecorded_writes(e.what) for e in traffic)), "")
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


def describe_unrecorded_writes(seen: UnrecordedTrafficSeen) -> str:
    """Describe what other programs wrote or may have written; empty if they wrote nothing."""
    for node, counts in seen.written.items():
        commands = sorted(counts, key=lambda name: -counts[name])
        what = _truncated_list(
            [f"{'up to ' if n in seen.of_scripts else ''}{counts[n]} {n.upper()}" for n in commands]
        )
        who = f" from {_truncated_list(seen.writers)}" if seen.writers else ""
        return f"programs that bypassed the recording proxy also wrote to {node}: {what}{who}"
    return (
        "programs that bypassed the recording proxy may have written to the servers, because "
        f"{seen.untold}"
        if seen.untold
        else ""
    )


def _truncated_list(texts: list[str]) -> str:
    return ", ".join(texts[:MAX_LISTED_NAMES]) + (
        f" and {len(texts) - MAX_LISTED_NAMES} more" if texts[MAX_LISTED_NAMES:] else ""
    )
