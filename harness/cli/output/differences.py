"""Lays out failed comparisons, with their values and scripts, for runs and hunts."""

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from harness.cli.output import screen
from harness.cli.output.screen import Line, labelled_rows
from harness.history.evidence import conforming
from harness.history.results import Verdict
from harness.violations.harm import FailedComparison, harm_label, harm_order

MAX_DETAILED: Final = 10  # failures with their scripts; the report and --verbose show all
MAX_SCRIPT_LINES, MAX_SCRIPT_CHARS = 30, 1500
MORE_DETAILS: Final = "The report has the details of the failures below; -v prints them."


def is_detailed(position: int) -> bool:
    """Return whether the failure at a position, from 0 in the order of harm, is shown in full."""
    return position < MAX_DETAILED or screen.is_verbose()


def value_lines(difference: FailedComparison | None) -> list[Line]:
    if difference is None:
        return []
    values = {"expected": difference.expected, "actual": difference.actual}
    return [line for name, text in values.items() if text for line in labelled_rows(name, [text])]


def script_lines(script: Sequence[str]) -> list[Line]:
    if len(script) > MAX_SCRIPT_LINES or sum(map(len, script)) > MAX_SCRIPT_CHARS:
        script = ["# the script is long; see the report"]
    return labelled_rows("script", script, copyable=True)


def differences_of(check: Verdict) -> list[tuple[FailedComparison, list[str]]]:
    """Return a check's failed comparisons with their scripts, the most harmful first."""
    found = [
        (
            # A user's check may store only a script.
            msgspec.convert(each.get("difference"), FailedComparison | None)
            or FailedComparison(harm="wrong", title=each.get("sentence", "")),
            each.get("reproduction", []),
        )
        for each in conforming(check.evidence, "findings", list[dict[str, Any]]) or ()
        if each.get("difference") or each.get("reproduction")
    ]
    return sorted(found, key=lambda each: harm_order(each[0].harm))


def difference_lines(check: Verdict) -> list[Line]:
    lines: list[Line] = []
    for position, (difference, script) in enumerate(differences_of(check)):
        if position == MAX_DETAILED and not is_detailed(position):
            lines += [(), *labelled_rows("", [MORE_DETAILS])]
        heading = f"{difference.title} [{harm_label(difference.harm)}]"
        lines += [(), *labelled_rows(f"{position + 1}.", [heading]), *value_lines(difference)]
        if is_detailed(position):
            lines += script_lines(script) + labelled_rows("note", difference.notes)
    return [*lines, ()] if lines else []
