"""The output of `harness check`: a table, JSON or CSV.

The `check_results` module imports the checkers of runs, so it is imported only where it is needed.
"""

import csv
import io
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, TypedDict

import msgspec

from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.checkers.witness import strongest_satisfied_models, witness_size, witnesses
from harness.cli.output import screen
from harness.cli.output.conclusion import conclusion_block, piped_lead, print_closing_line
from harness.cli.output.screen import copyable_line, paragraph
from harness.history.evidence import conforming
from harness.history.results import Results
from harness.history.schema.requirements import AppliedRule
from harness.printing import COLOUR, Styled, echo, echo_data, escape_unprintable
from harness.verdicts import PASSED, USAGE, VERDICT_NAMES, worst_code
from harness.wording.conclusion import Conclusion, conclude, format_result_counts, full_reason
from harness.wording.sentences import format_count

NUMERIC_COLUMNS: Final = (2, 4)  # indices of the right-aligned table columns
MAX_COLUMN_WIDTH: Final = 60  # A longer file name misaligns only its own row.
COLUMNS: Final = ("file", "verdict", "operations", "holds", "witness", "why")


class _ModelResult(TypedDict):
    valid: Any
    why: str


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking one history file.

    Attributes:
        operations: The number of operations, if known.
        explanation: The lines to print below the verdict.
        failed: Whether an error prevented the check; `results` has the reason.
        notes: How the file was interpreted.
        known: The checks whose failure a baseline accepts.
        rule: The lines on the requirements, the baseline and the gate.
    """

    file: str
    results: Results
    operations: int | None = None
    explanation: Sequence[str] = ()
    failed: bool = False
    notes: Sequence[str] = ()
    known: Sequence[str] = ()
    rule: Sequence[str] = ()

    @property
    def verdict(self) -> str:
        return "error" if self.failed else VERDICT_NAMES[self.results.valid]

    @property
    def conclusion(self) -> Conclusion:
        found = conclude(self.results, AppliedRule(known=tuple(self.known)))
        if not self.failed:
            return found
        return msgspec.structs.replace(
            found, code=USAGE, verdict="error", label="error", tone="invalid", outcome="error"
        )

    @property
    def why(self) -> str:
        return full_reason(self.results)

    @property
    def passed(self) -> bool:
        return self.verdict == "valid" and self.results.is_all_valid

    @property
    def exit_code(self) -> int:
        return USAGE if self.failed else worst_code(self.results.exit_codes(self.known).values())

    @property
    def claims(self) -> Mapping[str, tuple[Valid, str]]:
        """The verdict and reason of each check, or of each model that was tried."""
        found: dict[str, tuple[Valid, str]] = {}
        for name, claim in self.results.claims.items():
            models = conforming(claim.evidence, "models", dict[str, _ModelResult])
            found |= (
                {name: (claim.valid, claim.why)}
                if models is None
                else {model: (result["valid"], result["why"]) for model, result in models.items()}
            )
        return found

    @property
    def strongest_models(self) -> Sequence[str]:
        """The strongest consistency models or isolation levels that the history satisfies."""
        found = (
            strongest_satisfied_models(claim.evidence) for claim in self.results.claims.values()
        )
        return next(filter(None, found), [])

    @property
    def counterexample_size(self) -> int | None:
        """The number of operations in the smallest counterexample."""
        sizes = (witness_size(claim.evidence) for claim in self.results.claims.values())
        return min(filter(None, sizes), default=None)


def error_row(file: str, why: str) -> Row:
    """Return the row of a history that could not be checked."""
    why = why.removeprefix(f"{file}: ")
    claims = {"read": Verdict(valid=UNKNOWN, why=why)}
    results = Results(valid=UNKNOWN, why=why, expect="valid", claims=claims)
    return Row(file=file, results=results, failed=True)


def print_rows(rows: Sequence[Row], report: Path | None = None) -> None:
    """Print the verdicts of one or several histories.

    Args:
        report: The path of the HTML report, if one was written.
    """
    if len(rows) > 1:
        print_table(rows)
    elif not screen.is_terminal():
        print_single_result(rows[0])
    else:
        _print_details(rows[0], whole=_has_multiple_checks(rows[0]))
    if screen.is_terminal():
        screen.show(
            [] if report is None else copyable_line("report", str(report)), _closing_block(rows)
        )
    elif any(row.conclusion.qualifier or _has_multiple_checks(row) for row in rows):
        # A file's result without a pass rule is a single line, which needs no closing line.
        worst = worst_row(rows)
        print_closing_line(worst.exit_code, f"{worst.file}: {worst.conclusion.outcome}")


def print_single_result(row: Row) -> None:
    """Print the verdict and explanation when only one file was checked."""
    echo(piped_lead(row.conclusion), "  ", row.file, "  ", _reason(row))
    _print_details(row)


def _reason(row: Row) -> str:
    """Return the headline of a run, a gate or a baseline, or else why a file has its verdict."""
    conclusion = row.conclusion
    has_own_rule = row.results.gate or (row.known and conclusion.code != PASSED)
    return conclusion.headline if has_own_rule or _has_multiple_checks(row) else row.why


def worst_row(rows: Sequence[Row]) -> Row:
    """Return the row that explains the exit code."""
    code = worst_code(row.exit_code for row in rows)
    with_code = [row for row in rows if row.exit_code == code]
    return max(with_code, key=lambda row: (row.conclusion.label != "valid", not row.passed))


def _has_multiple_checks(row: Row) -> bool:
    """Return whether a file has results of several checks, as a run does, or just one."""
    return len(row.results.claims) > 1


def _print_details(row: Row, *, whole: bool = False) -> None:
    """Print a history's explanation, preceded by its individual checks where needed.

    Args:
        whole: Print the individual checks even without `--verbose`.
    """
    if screen.is_terminal():
        is_long = len(screen.wrap_text(row.why, screen.INDENT)) > screen.MAX_REASON_ROWS
        if whole or (not row.failed and (screen.is_verbose() or is_long)):
            from harness.cli.output.check_results import check_lines

            screen.show(check_lines(row.results.gated_claims))
    elif screen.is_verbose() and not row.failed:
        from harness.cli.output.check_results import print_checks

        print_checks(row.results.gated_claims)
    for line in (*row.explanation, *row.rule):
        first, *others = screen.wrap_text(line, 6) if screen.is_terminal() else [line]
        echo("    ", first)
        for other in others:
            echo("      ", other)


def _closing_block(rows: Sequence[Row]) -> list[screen.Line]:
    worst = worst_row(rows)
    conclusion = worst.conclusion
    if len(rows) > 1:
        is_plain = worst.passed and conclusion.code == PASSED
        first = "" if is_plain else _with_file(worst, conclusion.headline)
        return conclusion_block(conclusion, _format_verdict_totals(rows), first)
    tested = worst.results.tested  # a run has one count, which is that of its headline
    operations = worst.operations if tested is None else sum(tested.operations.values())
    size = "" if operations is None else f", {format_count(operations, 'operation')}"
    counts = ""
    if _has_multiple_checks(worst):
        from harness.cli.output.check_results import check_counts

        counts = check_counts(worst.results.gated_claims)
    return conclusion_block(conclusion, worst.file + size, conclusion.headline, counts)


def _with_file(row: Row, text: str) -> str:
    """Prefix the file's name, unless a syntax error already cites the file and its line."""
    return text if text.startswith(f"{row.file}:") else f"{row.file}: {text}"


def _format_verdict_totals(rows: Sequence[Row]) -> str:
    verdicts = [row.verdict for row in rows]
    counts = ", ".join(f"{verdicts.count(word)} {word}" for word in dict.fromkeys(sorted(verdicts)))
    counts += format_result_counts(
        Counter(each.label for row in rows for each in row.results.side_results)
    )
    return f"{len(rows)} histories: {counts}"


def print_table(rows: Sequence[Row]) -> None:
    """Print a table of all files, then the reason for each verdict other than valid."""
    cells = [("verdict", "file", "operations", "holds", "counterexample", "outcome")]
    cells += [
        (
            r.verdict,
            escape_unprintable(r.file),
            _format_optional_number(r.operations),
            ", ".join(r.strongest_models),
            _format_optional_number(r.counterexample_size),
            r.conclusion.label if r.conclusion.overrides_verdict else "",
        )
        for r in rows
    ]
    visible_columns = [i for i in range(1, 6) if i < 3 or any(row[i] for row in cells[1:])]
    width = [min(MAX_COLUMN_WIDTH, max(len(row[i]) for row in cells)) for i in range(6)]
    for n, row in enumerate(cells):
        verdict = row[0].ljust(width[0])
        others = [
            row[i].rjust(width[i]) if i in NUMERIC_COLUMNS else row[i].ljust(width[i])
            for i in visible_columns
        ]
        colour = COLOUR[rows[n - 1].conclusion.tone] if n else None
        echo(Styled(verdict, colour), "  ", "  ".join(others).rstrip())
    for r in rows:
        if not r.passed or r.exit_code or screen.is_verbose():
            text, conclusion = _with_file(r, _reason(r)), r.conclusion
            echo()
            if screen.is_terminal():
                screen.show(paragraph(Styled(conclusion.label, COLOUR[conclusion.tone]), text))
            else:
                echo(text)
            _print_details(r)
    echo()
    if not screen.is_terminal():
        echo(_format_verdict_totals(rows))


def _format_optional_number(number: int | None) -> str:
    return "" if number is None else str(number)


def print_json(row: Row) -> None:
    """Print the result for one history as a line of JSON."""
    import json

    document = {
        "file": row.file,
        "verdict": row.verdict,
        "outcome": row.conclusion.outcome,
        "headline": row.conclusion.headline,
        "why": row.why,
        "exit_code": row.exit_code,
        "requirements": msgspec.to_builtins(row.results.requirements),
        "application": msgspec.to_builtins(row.results.application),
        "operations": row.operations,
        "holds": list(row.strongest_models),
        "witness": row.counterexample_size,
        "witnesses": [
            {
                "claim": name,
                "id": counterexample.diagnosis and counterexample.diagnosis.id,
                "sentence": counterexample.sentence or claim.why,
                "operations": counterexample.operations,
                "basis": claim.basis,
            }
            for name, claim in row.results.claims.items()
            for counterexample in witnesses(claim.evidence)
        ],
        "violations": msgspec.to_builtins(row.results.violations),
        "claims": {
            name: {"verdict": VERDICT_NAMES[valid], "why": why}
            for name, (valid, why) in row.claims.items()
        },
        "warnings": row.results.warnings,
        "notes": list(row.notes),
    }
    echo_data(json.dumps(document, ensure_ascii=False))


def print_csv(row: Row | None) -> None:
    """Print a row as CSV, or the header if `row` is None."""
    cells: Sequence[object] = COLUMNS
    if row is not None:
        cells = (
            _escape_formula(row.file, "./"),
            row.verdict,
            row.operations,
            " ".join(row.strongest_models),
            row.counterexample_size,
            _escape_formula(row.why, " "),
        )
    line = io.StringIO()
    csv.writer(line, lineterminator="").writerow(cells)
    echo(line.getvalue())


def _escape_formula(text: str, before: str) -> str:
    """Prefix the text with `before` if a spreadsheet would otherwise treat it as a formula."""
    return (before if text.startswith(("=", "+", "-", "@")) else "") + escape_unprintable(text)
