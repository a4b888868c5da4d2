"""The word and colour of a run in lists and tables, which follow its exit code.

A run without results has no conclusion, so its verdict (`running` or `error`) stands in.
"""

from __future__ import annotations

from harness.results.listing import Entry


def label_of(run: Entry) -> str:
    """Return the word that leads; see `Conclusion.label`."""
    return run.label or run.verdict


def tone_of(run: Entry) -> str:
    """Return the verdict whose colour the run has."""
    return run.tone or run.verdict


def overrides_verdict(run: Entry) -> bool:
    """Return whether the verdict alone would mislead, so that it is shown second."""
    return label_of(run) != run.verdict


def label_with_verdict(run: Entry) -> str:
    """Return a text such as `valid` or `failed (verdict: valid)`."""
    if run.has_failed_gate:
        return label_of(run)
    return f"{run.label} (verdict: {run.verdict})" if overrides_verdict(run) else run.verdict


def needs_reason(run: Entry) -> bool:
    """Return whether anything in the run failed or is unknown, even if the run passes."""
    return not run.passed or overrides_verdict(run)
