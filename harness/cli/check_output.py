"""What `harness check` prints of the histories that it has judged: a table, JSON or CSV."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.checkers.witness import holds, witness_size, witnesses
from harness.cli.text import COLOUR
from harness.history.record import Results
from harness.printing import Styled, as_shown, echo, echo_data
from harness.verdicts import USAGE, WORDS

NUMBERS: Final = (2, 4)  # columns of the table
WIDE: Final = 60  # longer names move only their own row
COLUMNS: Final = ("file", "verdict", "operations", "holds", "witness", "why")


@dataclass(frozen=True, kw_only=True)
class Row:
    """One history. `operations`: their number, if it is known. `explanation`: lines. `failed`: it
    could not be judged; the results say why. `notes`: how the file was interpreted."""

    file: str
    results: Results
    operations: int | None = None
    explanation: Sequence[str] = ()
    failed: bool = False
    notes: Sequence[str] = ()

    @property
    def verdict(self) -> str:
        return "error" if self.failed else WORDS[self.results.valid]

    @property
    def why(self) -> str:
        return self.results.why

    @property
    def exit_code(self) -> int:
        return USAGE if self.failed else self.results.exit_code

    @property
    def claims(self) -> Mapping[str, tuple[Valid, str]]:
        """The verdict on each claim, or on each model that was tried, with the reason."""
        found: dict[str, tuple[Valid, str]] = {}
        for name, claim in self.results.claims.items():
            models = claim.evidence.get("models")
            found |= {name: (claim.valid, claim.why)} if models is None else {
                model: (its["valid"], its["why"]) for model, its in models.items()
            }  # fmt: skip
        return found

    @property
    def holds(self) -> Sequence[str]:
        """The strongest models or levels that were found to hold."""
        found = (holds(claim.evidence) for claim in self.results.claims.values())
        return next(filter(None, found), [])

    @property
    def witness(self) -> int | None:
        """The number of operations that show a violation, at least."""
        sizes = (witness_size(claim.evidence) for claim in self.results.claims.values())
        return min(filter(None, sizes), default=None)


def failed(file: str, why: str) -> Row:
    """Return the row of a history that could not be judged."""
    why = why.removeprefix(f"{file}: ")
    claims = {"read": Verdict(valid=UNKNOWN, why=why)}
    results = Results(valid=UNKNOWN, why=why, expect="valid", claims=claims)
    return Row(file=file, results=results, failed=True)


def print_one(row: Row) -> None:
    """Print a line for the only FILE, and its explanation."""
    echo(row.verdict, "  ", row.file, "  ", row.why)
    for line in row.explanation:
        echo("    ", line)


def print_table(rows: Sequence[Row]) -> None:
    """Print a table of all files, then why those are not valid that are not."""
    cells = [("verdict", "file", "operations", "holds", "witness")]
    cells += [
        (r.verdict, as_shown(r.file), _number(r.operations), ", ".join(r.holds), _number(r.witness))
        for r in rows
    ]
    shown = [i for i in range(1, 5) if i < 3 or any(row[i] for row in cells[1:])]
    width = [min(WIDE, max(len(row[i]) for row in cells)) for i in range(5)]
    for n, row in enumerate(cells):
        verdict = row[0].ljust(width[0])
        others = [row[i].rjust(width[i]) if i in NUMBERS else row[i].ljust(width[i]) for i in shown]
        colour = COLOUR.get(row[0], "red") if n else None
        echo(Styled(verdict, colour), "  ", "  ".join(others).rstrip())
    for r in rows:
        if r.verdict != "valid":
            echo()
            echo("" if r.why.startswith(f"{r.file}:") else f"{r.file}: ", r.why)
            for line in r.explanation:
                echo("    ", line)
    words = [r.verdict for r in rows]
    counted = ", ".join(f"{words.count(word)} {word}" for word in dict.fromkeys(sorted(words)))
    echo()
    echo(f"{len(rows)} histories: {counted}")


def _number(number: int | None) -> str:
    return "" if number is None else str(number)


def print_json(row: Row) -> None:
    """Print a line of JSON."""
    document = {
        "file": row.file,
        "verdict": row.verdict,
        "why": row.why,
        "exit_code": row.exit_code,
        "operations": row.operations,
        "holds": list(row.holds),
        "witness": row.witness,
        "witnesses": [
            {
                "claim": name,
                "id": its.diagnosis and its.diagnosis.id,
                "sentence": its.sentence or claim.why,
                "operations": its.operations,
            }
            for name, claim in row.results.claims.items()
            for its in witnesses(claim.evidence)
        ],
        "violations": msgspec.to_builtins(row.results.violations),
        "claims": {
            name: {"verdict": WORDS[valid], "why": why} for name, (valid, why) in row.claims.items()
        },
        "warnings": row.results.warnings,
        "notes": list(row.notes),
    }
    echo_data(json.dumps(document, ensure_ascii=False))


def print_csv(row: Row | None) -> None:
    """Print a line of CSV; None: the header."""
    cells: Sequence[object] = COLUMNS
    if row is not None:
        cells = (_text(row.file, "./"), row.verdict, row.operations, " ".join(row.holds),
                 row.witness, _text(row.why, " "))  # fmt: skip
    line = io.StringIO()
    csv.writer(line, lineterminator="").writerow(cells)
    echo(line.getvalue())


def _text(text: str, before: str) -> str:
    """Return text that a spreadsheet does not take for a formula, by what stands before it then."""
    return (before if text.startswith(("=", "+", "-", "@")) else "") + as_shown(text)
