"""Lays out the results of individual checks, for runs, hunts and `harness check`."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from harness.cli.output import screen
from harness.cli.output.differences import difference_lines, differences_of
from harness.cli.output.rows import Row, labelled, print_rows, unwrapped
from harness.cli.output.screen import Line, copyable_line, paragraph
from harness.history.results import NOT_TESTED, Verdict
from harness.judging.basis import shown_basis
from harness.manual import with_installed_pages
from harness.printing import Styled
from harness.verdicts import VERDICT_NAMES
from harness.violations.harm import format_harm_counts, harm_order
from harness.violations.titles import title
from harness.wording.check_reasons import reason_of
from harness.wording.sentences import format_count, join_with_and

MAX_UNTESTED: Final = 3  # limits the untested checks that one line names
SHOWN_ABOVE: Final = "shown above"
UNTESTED: Final = "untested"  # fits the column of labels
# The labels of checks on a terminal and their colours, the most important last.
STATUSES: Final = {
    "passed": "green",
    "stopped": None,
    "measured": None,
    UNTESTED: None,
    "possible": "yellow",
    "unknown": "yellow",
    "failed": "red",
}


def check_status(name: str, check: Verdict) -> str:
    return UNTESTED if check.is_untested else check.status(name)


def _check_title(check_id: str, check: Verdict) -> str:
    return title(check_id, decided=check_status(check_id, check) in ("passed", "failed"))


def _basis_note(check: Verdict) -> str:
    basis = shown_basis(check)
    return basis and f" (basis: {basis})"


def _check_paragraph(check_id: str, check: Verdict) -> list[Line]:
    status = check_status(check_id, check)
    heading = Styled(f"{_check_title(check_id, check)} [{check_id}]{_basis_note(check)}", bold=True)
    text = _difference_counts(check) or with_installed_pages(check.finding)
    lines = paragraph(Styled(status, STATUSES[status]), heading, text) + difference_lines(check)
    guide = check.guide
    return lines + (copyable_line("", with_installed_pages(f"see {guide}")) if guide else [])


def _difference_counts(check: Verdict) -> str:
    """Summarize a check whose findings are all listed below it; empty for any other check."""
    harms = [difference.harm for difference, _ in differences_of(check)]
    if not harms or "notes" not in check.evidence:
        return ""
    counts = f"{format_count(len(harms), 'finding')}: {format_harm_counts(harms)}"
    return "; ".join(filter(None, [counts, check.evidence["notes"]]))


def _by_harm(checks: Mapping[str, Verdict]) -> list[tuple[str, Verdict]]:
    """Sort checks by their failed comparisons. Checks without any stay first, in their order."""
    return sorted(
        checks.items(), key=lambda each: [harm_order(d.harm) for d, _ in differences_of(each[1])]
    )


def check_lines(checks: Mapping[str, Verdict]) -> list[Line]:
    """Return the failed and unknown checks for a terminal, or all checks with `--verbose`."""
    wanted = STATUSES if screen.is_verbose() else ("unknown", "failed")
    return [
        line
        for status in wanted
        for name, check in _by_harm(checks)
        if check_status(name, check) == status
        for line in _check_paragraph(name, check)
    ]


def check_counts(checks: Mapping[str, Verdict]) -> str:
    """Return a line such as `Checks: 2 failed, 6 passed, 4 measured (-v shows all)`."""
    counts = Counter(check_status(name, check) for name, check in checks.items())
    order = ("failed", "unknown", "possible", "passed", "stopped", "measured")
    hidden = not screen.is_verbose() and (counts["passed"] or counts["measured"])
    listed = ", ".join(f"{counts[status]} {status}" for status in order if counts[status])
    if untested := [name for name, check in checks.items() if check.is_untested]:
        listed += f"{'; ' if listed else ''}{NOT_TESTED}: {join_with_and(untested, MAX_UNTESTED)}"
    return f"Checks: {listed}{' (-v shows all)' if hidden else ''}"


def print_checks(checks: Mapping[str, Verdict]) -> None:
    """Print a line for each check, failures first."""
    print_rows(check_rows(checks), wraps_pipe=has_differences(checks))


def has_differences(checks: Mapping[str, Verdict]) -> bool:
    """Return whether the checks list failed comparisons, whose output is wrapped in a pipe too."""
    return any(map(differences_of, checks.values()))


def check_rows(checks: Mapping[str, Verdict], first: str = "", above: str = "") -> list[Row]:
    """Return a row for each check, failures first, and below it any failed comparisons.

    A passed check gets its brief statement, unless `--verbose` asks for the details and the titles.
    `above` is a headline that precedes the rows, and that they do not repeat.
    """
    rank, rows = {"failed": 0, "unknown": 1}, []
    for name, check in sorted(
        _by_harm(checks), key=lambda each: (rank.get(check_status(*each), 2), each[0] != first)
    ):
        mark = VERDICT_NAMES[check.valid] if check.judged else check.status(name)
        reason = (_difference_counts(check) or _reason_below(above, check)) + _basis_note(check)
        if screen.is_verbose():
            reason += f" [{_check_title(name, check)}]"
        elif check.valid is True and check.brief and not check.possible:
            reason = check.brief
        rows += labelled(mark, [f"{name}: {reason}"], STATUSES[check_status(name, check)])
        rows += unwrapped(difference_lines(check))
    return rows


def _reason_below(headline: str, check: Verdict) -> str:
    """Return a check's reason, without its first clauses if the headline already states them."""
    reason, own_headline = reason_of(check), check.headline or ""
    stated = own_headline.partition(": ")[2]
    if not stated or own_headline not in headline or not reason.startswith(stated):
        return reason
    rest = reason.removeprefix(stated)
    return SHOWN_ABOVE + rest if not rest or rest.startswith(("; ", " (")) else reason
