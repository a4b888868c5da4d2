"""How the user's application ended, told beside the verdict of the database.

It is measured, not judged: a test suite may well fail while its database is away, and may pass
though the database has lost what it wrote.
"""

from __future__ import annotations

import signal
from typing import Final

import msgspec

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import ApplicationEnded
from harness.history.recorded import Recorded

TOLD: Final = 2  # last lines that the sentence has; the evidence has more


class ExitCode:
    """The measurement: the exit code of the application, and what it said last."""

    def check(self, recorded: Recorded, /) -> Verdict:
        for event in recorded.events.of(ApplicationEnded):
            said = " | ".join(event.what.output[-TOLD:])
            why = _sentence(event.what) + (f": {said}" if said else "")
            evidence = msgspec.to_builtins(event.what)
            return Verdict(valid=True, why=why, evidence=evidence, judged=False)
        return Verdict(
            valid=UNKNOWN,
            why=(
                "the application's exit code is unknown, because the history does not record its "
                "exit"
            ),
            judged=False,
        )


def _sentence(ended: ApplicationEnded) -> str:
    after = f"{ended.seconds:g} s"
    if ended.code is None:
        return f"the application was still running after {after} and was stopped"
    if ended.runs == 1 and not ended.stopped:
        return f"the application ended with {_code(ended.code)} after {after}"
    times = f"{ended.failed} of {ended.runs} runs of the application failed in {after}"
    return f"{times}, the first with {_code(ended.code)}" if ended.failed else times


def _code(code: int) -> str:
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"signal {signal.Signals(-code).name}"
    except ValueError:
        return f"signal {-code}"
