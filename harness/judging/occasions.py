"""Counts the events that each check is about, so that a pass without one reads as not tested.

A property that was never exercised is a gap in the test, and no evidence about the database. The
check stays valid unless the user has named it; see `Verdict.as_required`.
"""

from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.events import ProcessEnded
from harness.history.recorded import Recorded
from harness.history.results import NOT_TESTED, StrictResult
from harness.history.schema.reasons import Reason
from harness.violations.checks import CheckDefinition, definition_of


def with_occasions(
    checks: Mapping[str, Verdict], checkers: Mapping[str, Checker], recorded: Recorded
) -> dict[str, Verdict]:
    """Return the checks with their occasions. The reason of an untested check says so first."""
    found = dict(checks)
    for name, check in checks.items():
        definition = definition_of(checkers[name], name)
        if definition is None:
            continue
        check = found[name] = _unknown_if_gated(check, definition, recorded)
        if not definition.occasion:
            continue
        count = check.occasions
        if count is None and definition.occasion in _COUNTERS:
            count = _COUNTERS[definition.occasion](recorded)
        if count == 0 and _has_finding(check):
            count = None  # the finding shows an event that the run did not record
        if count == 0 and definition.occasion == "fault" and _has_limit(definition, recorded):
            count = None  # without a fault, the limit applies to the run as it is
        check = replace(check, occasion=definition.occasion, occasions=count)
        if check.is_untested:
            check.why = "; ".join(filter(None, [check.untested_clause, check.why]))
        found[name] = check
    return found


def _unknown_if_gated(check: Verdict, definition: CheckDefinition, recorded: Recorded) -> Verdict:
    """Keep a gate that is applied after the run from passing on a check that cannot fail."""
    reason = recorded.record and definition.why_never_fails(recorded.record.spec)
    if not reason or check.valid is not True or check.strict is not None:
        return check
    why = f"{NOT_TESTED}: the check cannot fail, because {reason}"
    return replace(check, strict=StrictResult(valid=UNKNOWN, why=why, reasons=(Reason.NOT_TESTED,)))


def _has_limit(definition: CheckDefinition, recorded: Recorded) -> bool:
    return recorded.record is not None and bool(definition.limits_set_in(recorded.record.spec))


def _has_finding(check: Verdict) -> bool:
    is_excused = any(each.is_violation for each in check.exemptions)
    counts = ("lost", "tolerated", "lost_unconfirmed", "possible")
    return is_excused or any(check.evidence.get(name) for name in counts)


def _faults(recorded: Recorded) -> int:
    return len(Faults.of(recorded).effective())


def _failovers(recorded: Recorded) -> int | None:
    """Return None if the history does not name the primaries."""
    primaries = Primaries.of(recorded)
    # Servers that report no identity may fail over unseen, which only a probe command confirms.
    probed = Faults.of(recorded).where(lambda each: each.effect.get("confirmed_by") == "probe")
    return max(len(primaries.failovers), len(probed)) if primaries.is_recorded else None


def _failovers_and_restarts(recorded: Recorded) -> int | None:
    """Count the events in which data can be lost. A migration or a user's command may be one."""
    has_primaries = any(Primaries.of(recorded).terms.values())  # if so, a replica loses nothing
    restarts = (
        Faults.of(recorded)
        .effective()
        .where(lambda each: not each.facts.keeps_memory or each.facts.has("reshards"))
        .where(lambda each: each.details.get("was_primary") is not False or not has_primaries)
    )
    others = len(restarts) + len(recorded.events.of(ProcessEnded))
    if (failovers := _failovers(recorded)) is None:
        return others or None
    return others + failovers


_COUNTERS: Final[Mapping[str, Callable[[Recorded], int | None]]] = {
    "fault": _faults,
    "failover": _failovers,
    "failover or restart": _failovers_and_restarts,
}
