"""The word and colour of a run in lists and tables, which follow its exit code.

A run without results has no conclusion. It is an `error`, or has `no verdict`. Only `harness serve`
can see that such a run is still in progress, and then labels it `running`.
"""

from typing import Final

from harness.results.listing import Entry

IN_PROGRESS: Final = "running"
UNFINISHED: Final = "no verdict"


def label_of(run: Entry) -> str:
    """Return the word that leads; see `Conclusion.label`."""
    return run.label or (UNFINISHED if run.verdict == "running" else run.verdict)


def tone_of(run: Entry) -> str:
    """Return the verdict whose colour the run has."""
    return run.tone or run.verdict


def overrides_verdict(run: Entry) -> bool:
    """Return whether the verdict alone would mislead, so that it is shown second."""
    return run.label not in ("", run.verdict)


def needs_reason(run: Entry) -> bool:
    """Return whether anything in the run failed or is unknown, even if the run passes."""
    return not run.passed or overrides_verdict(run)
