"""Gives keys, clients and anomalies the names that all messages about a run use.

Checkers cannot do that: they do not see failovers, and they also check imported histories, whose
numbers are the user's.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from harness.history.names import client_name, key_name
from harness.history.record import Results
from harness.history.recorded import Recorded


def shorten_names(text: str, recorded: Recorded) -> str:
    """Return a message with `key q4` in place of `key 1000000004`, and likewise for clients."""
    if recorded.record is None:
        return text
    if recorded.is_traffic:
        return re.sub(r"\bclient (\d{7,18})\b", lambda m: client_name(m[1], traffic=True), text)
    return re.sub(r"(?<=\b[Kk]ey )\d{10}\b", lambda m: key_name(int(m[0])), text)


def name_anomaly(sentence: str, type_id: str) -> str:
    """Correct the name of a dependency cycle if the run shows that its write is lost."""
    return (
        sentence.replace(", stale read)", ", lost write)") if type_id == "lost-write" else sentence
    )


def with_short_names(results: Results, recorded: Recorded) -> Results:
    """Return a run's results with short names in their messages. Other fields keep the numbers."""

    def short(text: str) -> str:
        for each in results.violations:
            text = text.replace(each.sentence, name_anomaly(each.sentence, each.id))
        return shorten_names(text, recorded)

    claims = {
        name: replace(each, why=short(each.why), headline=each.headline and short(each.headline))
        for name, each in results.claims.items()
    }
    return replace(
        results,
        claims=claims,
        why=short(results.why),
        headline=results.headline and short(results.headline),
        violations=[replace(each, sentence=short(each.sentence)) for each in results.violations],
    )
