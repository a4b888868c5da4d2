"""The table of an application's writes and queued items, by what became of them."""

from typing import Any, Final

import msgspec

from harness.history.results import Results

# For each account: the check and the evidence field that store it, its total, and its heading.
_ACCOUNTS: Final = (
    ("kept-writes", "writes", "acknowledged", "acknowledged writes"),
    ("lost-items", "items", "added", "queued items"),
)
_LABELS: Final = {"lost_by_database": "lost by the database"}


class Account(msgspec.Struct, kw_only=True):
    """A total, the counts by outcome that add up to it, and the first excused writes."""

    heading: str
    total: int
    outcomes: dict[str, int]
    excused: list[dict[str, Any]] = []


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
