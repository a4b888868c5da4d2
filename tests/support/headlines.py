"""Checks that the one-line summary of a run is a short, complete sentence."""

import re

from harness.judging.headline import MAX_HEADLINE_CHARS

VERBS = [
    "is",
    "are",
    "was",
    "were",
    "has",
    "had",
    "have",
    "lacks",
    "lacked",
    "returned",
    "acknowledged",
    "read",
    "granted",
    "sent",
    "wrote",
    "did",
    "does",
    "appended",
    "saw",
    "held",
    "answered",
    "got",
    "took",
    "disagree",
    "disagrees",
    "differ",
    "differs",
    "ran",
    "broke",
    "breaks",
    "found",
    "lost",
    "gave",
    "aborted",
    "arrived",
    "delivered",
    "received",
    "violated",
    "exceeded",
    "contradicts",
    "directed",
    "failed",
    "exposed",
    "missed",
]
PYTHON_OR_JSON_SYNTAX = re.compile(r"[\[{\]}]|\bNone\b|\bTrue\b|\bFalse\b|\bnull\b|': ")
HASH_TAG = re.compile(r"(?<=\S)\{\w+\}|\{\w+\}(?=\w)")  # braces in a key name are not JSON
REPEATED_WORD = re.compile(r"\b(\w+) \1\b")


def headline_problems(headline: str) -> list[str]:
    """Return the style problems of a violation's one-line summary, or an empty list."""
    words = re.findall(r"\w+", headline)
    checks = {
        f"it has {len(headline)} characters": len(headline) >= MAX_HEADLINE_CHARS,
        "it does not begin with a capital letter": not headline[:1].isupper(),
        "it has no verb": not {*words} & {*VERBS},
        "it shows Python or JSON": PYTHON_OR_JSON_SYNTAX.search(HASH_TAG.sub("", headline))
        is not None,
        "it says a word twice": REPEATED_WORD.search(headline) is not None,
        "it was cut": headline.endswith(("…", ",", ":", ";")),
    }
    return [problem for problem, found in checks.items() if found]
