"""Reports how the user's application exited, alongside the verdict on the database.

The exit code does not decide the verdict. A test suite may fail because the database was
unavailable, and may pass although the database lost its writes.
"""

from __future__ import annotations

import signal
from typing import Final

import msgspec

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import ApplicationEnded
from harness.history.recorded import Recorded

QUOTED_OUTPUT_LINES: Final = 2  # lines of output in the message; the evidence has more


class ExitCode:
    """Reports the application's exit code and the last lines of its output."""

    def check(self, recorded: Recorded, /) -> Verdict:
        for event in recorded.events.of(ApplicationEnded):
            output = " | ".join(event.what.output[-QUOTED_OUTPUT_LINES:])
            why = _describe_exit(event.what) + (f": {output}" if output else "")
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


def _describe_exit(ended: ApplicationEnded) -> str:
    after = f"{ended.seconds:g} s"
    if ended.code is None:
        return f"the application was still running after {after} and was stopped"
    if ended.runs == 1 and not ended.stopped:
        return f"the application ended with {_describe_exit_code(ended.code)} after {after}"
    times = f"{ended.failed} of {ended.runs} runs of the application failed in {after}"
    return f"{times}, the first with {_describe_exit_code(ended.code)}" if ended.failed else times


def _describe_exit_code(code: int) -> str:
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"signal {signal.Signals(-code).name}"
    except ValueError:
        return f"signal {-code}"
