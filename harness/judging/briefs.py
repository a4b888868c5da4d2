"""Gives each passed check a short, complete statement for its line in a log.

A statement is selected and never cut. `Verdict.why` keeps the details.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from harness.checkers.deadlines import RECOVERED_AFTER
from harness.checkers.health.available_time import describe_shares, with_settled_shares
from harness.checkers.verdict import Checker, Verdict
from harness.history.schema.exemptions import Exemption
from harness.spec import Spec
from harness.violations.checks import CheckDefinition, definition_of
from harness.wording.runs import wording_of
from harness.wording.sentences import format_count, join_with_and

# A log's line has 100 columns, of which the status and the punctuation take 14.
MAX_ID_AND_BRIEF_CHARS: Final = 86
Checks = Mapping[str, Verdict]


def with_briefs(checks: Checks, checkers: Mapping[str, Checker], spec: Spec) -> dict[str, Verdict]:
    """Add `brief` to the built-in checks that passed. A user's check has only its own words."""
    found = dict(checks)
    for name, check in checks.items():
        definition = definition_of(checkers.get(name), name)
        if check.valid is True and definition is not None:
            options = [*_options(check, definition, checks, spec)]
            fitting = (text for text in options if len(name + text) <= MAX_ID_AND_BRIEF_CHARS)
            found[name] = replace(check, brief=next(fitting, min(options, key=len)))
    return found


def _options(
    check: Verdict, definition: CheckDefinition, checks: Checks, spec: Spec
) -> Iterator[str]:
    """Yield the possible statements, the most informative first."""
    excused = _amounts([each for each in check.exemptions if each.is_violation])
    unchecked = _amounts([each for each in check.exemptions if each.outcome == "unchecked"])
    reservations = f", except for {join_with_and(excused)}" if excused else ""
    reservations += f"; {join_with_and(unchecked)} not checked" if unchecked else ""
    if check.is_untested:
        yield check.untested_clause + reservations
        yield check.untested_clause
        return
    if RECOVERED_AFTER in check.evidence:
        yield f"recovered by itself after {check.evidence[RECOVERED_AFTER]:.1f} s{reservations}"
    if within := [each.statement for each in definition.limits_set_in(spec) if each.passed]:
        yield join_with_and(within) + reservations
    else:
        with contextlib.suppress(LookupError):  # the run could not measure the figure
            if definition.id in _FIGURES:
                yield _FIGURES[definition.id](check, checks) + reservations
            elif figure := wording_of(spec).figure(definition.id, check):
                yield figure + reservations
    if definition.statement:
        yield definition.statement + reservations
    else:
        yield check.why
    if reservations:
        yield f"passed{reservations}"
        yield f"passed, with {format_count(len(excused + unchecked), 'exemption')}"


def _amounts(exemptions: Sequence[Exemption]) -> list[str]:
    """Return the amounts, with their reasons where two would otherwise name the same unit."""
    units = [each.unit for each in exemptions]
    return [
        f"{each.amount} {each.circumstance}" if units.count(each.unit) > 1 else each.amount
        for each in exemptions
    ]


def _availability(check: Verdict, checks: Checks) -> str:
    if "available" not in check.evidence:
        return check.why.partition("; ")[0]
    return describe_shares(with_settled_shares(checks)["availability"].evidence)


def _sessions(check: Verdict, checks: Checks) -> str:
    ladder = check.evidence["ladder"]
    if broken := {model for source in ladder for model in source["broke"]}:
        return f"some reads violate {format_count(len(broken), 'model')} (not required in this run)"
    return (
        "some models are undecided"
        if any(each["unknown"] for each in ladder)
        else "every model holds"
    )


def _staleness(check: Verdict, checks: Checks) -> str:
    missed, reads, refused = (
        sum(node[name] for node in check.evidence.values())
        for name in ("missed", "reads", "refused")
    )
    text = f"{missed:,} of {format_count(reads, 'replica read')} missed a write"
    return f"{text}; {refused:,} more failed" if refused else text


def _loss(check: Verdict, checks: Checks) -> str:
    lost, total = check.evidence["lost"], check.evidence["acknowledged"]
    text = f"{lost:,} of {format_count(total, 'acknowledged write')} lost"
    return f"{text}, within --max-loss" if lost else text


def _applied_rules(check: Verdict, _: Checks) -> str:
    counts = check.evidence["evaluations"].values()
    return f"{sum(map(bool, counts))} of {len(counts)} rules applied, and they held"


def _reloaded_files(check: Verdict, _: Checks) -> str:
    text = f"the AOF restored the data of {format_count(len(check.evidence['reloaded']), 'node')}"
    skipped = [f"{node} ({why})" for node, why in check.evidence["skipped"].items()]
    return f"{text}; skipped {join_with_and(skipped)}" if skipped else text


_FIGURES: Final[Mapping[str, Callable[[Verdict, Checks], str]]] = {
    "availability": _availability,
    "staleness": _staleness,
    "sessions": _sessions,
    "loss": _loss,
    "performance": lambda check, _: check.why,
    "global-invariants": _applied_rules,
    "persistence": _reloaded_files,
    "isolation": lambda check, _: f"satisfies {', '.join(check.evidence['holds']) or 'no level'}",
}
