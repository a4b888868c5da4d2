"""The tables of an application's writes and queued items, by what became of them."""

from typing import Final

import msgspec

from harness.checkers.durability.loss_groups import Term
from harness.history.results import Results
from harness.report.data import Account

# For each account: the check and the evidence field that store it, its total, and its heading.
_ACCOUNTS: Final = (
    ("kept-writes", "writes", "acknowledged", "acknowledged writes"),
    ("lost-items", "items", "added", "queued items"),
)
_LABELS: Final = {"lost_by_database": "lost by the database"}


def accounts(results: Results) -> list[Account]:
    """Return the accounts that have entries."""
    found = []
    for check, field, total, heading in _ACCOUNTS:
        counts = results.claims[check].evidence.get(field) if check in results.claims else None
        if isinstance(counts, dict) and counts.get(total):
            outcomes = {
                _LABELS.get(name, name.replace("_", " ")): count
                for name, count in counts.items()
                if name != total
            }
            excused = results.claims[check].evidence.get("excused", [])
            found.append(
                Account(heading=heading, total=counts[total], outcomes=outcomes, excused=excused)
            )
    return found


def lost_writes(results: Results) -> list[Term]:
    """Return an external application's lost writes, by the primary that acknowledged them."""
    return [
        msgspec.convert(each, Term)
        for claim in results.claims.values()
        for each in claim.evidence.get("terms", ())
    ]
