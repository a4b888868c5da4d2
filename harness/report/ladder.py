"""Which models of consistency held for the reads of each place, as a table."""

from __future__ import annotations

from collections.abc import Sequence

from harness.checkers.consistency.checker import implied
from harness.checkers.replication.sessions import RUNGS, Place


def ladder(places: Sequence[Place]) -> list[tuple[str, list[str]]]:
    """Return a row for each model that was judged somewhere, the strongest first: its name, and
    `holds`, `violated`, `unknown` or nothing for each place."""
    rows = [(model, [_word(model, place) for place in places]) for model in RUNGS]
    return [(model, words) for model, words in rows if any(words)]


def _word(model: str, place: Place) -> str:
    if model in place.broke:
        return "violated"
    if model in place.unknown:
        return "unknown"
    # The strongest one implies all others.
    held = model in place.held or RUNGS[0] in place.held
    return "holds" if held or any(model in implied(each) for each in place.held) else ""
