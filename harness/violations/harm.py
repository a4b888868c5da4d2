"""The classes of harm by which summaries sort failures, and the summary of a failed comparison."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

import msgspec

# The label of each class, the most harmful first. A violation without a `FailedComparison` has the
# class that its rank names. Unlike in `RANKS`, data loss precedes a crash, which a restart repairs.
HARMS: Final = {
    "lost": "data loss",
    "crash": "crash",
    "protocol": "broken connection",
    "data": "different data",
    "wrong": "wrong result",
    "order": "wrong order",
    "reply": "different reply",
    "signal": "WATCH or notification",
    "time": "timing",
    "form": "reply format",
}


class FailedComparison(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of a failed comparison.

    Attributes:
        harm: A key of `HARMS`.
        title: What happened, as a short sentence without values.
        expected: The reference and its value; empty if the title implies it, as for a crash.
        actual: The server or copy, and its value.
        notes: Further facts, such as how often the failure reproduced.
    """

    harm: str
    title: str
    expected: str = ""
    actual: str = ""
    notes: list[str] = []


def harm_order(harm: str) -> int:
    """Return a sort key that is lowest for the most harmful class."""
    return [*HARMS, harm].index(harm)


def harm_label(harm: str) -> str:
    return HARMS.get(harm, harm)


def format_harm_counts(harms: Iterable[str]) -> str:
    """Return a text such as `crash (1), different reply (12)`."""
    counts = Counter(sorted(harms, key=harm_order))
    return ", ".join(f"{harm_label(harm)} ({count})" for harm, count in counts.items())
