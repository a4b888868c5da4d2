"""Checks how the user's application exited. This is part of the application's result.

A program that the harness had to stop has no exit code. From the outside, a service looks like a
test suite that hangs, so the user's options decide: --for asks for a run of that length, whereas
--time-limit is a deadline. Being stopped never fails the check, because it proves nothing.
"""

import signal
from typing import Final

import msgspec

from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.event_types.observations import PROGRAM_LOGIN_REFUSED, BlindSpot
from harness.history.recorded import Recorded
from harness.history.results import POSSIBLE_LABEL
from harness.history.schema.reasons import Reason
from harness.plugins.applications.history.application import ApplicationEnded

QUOTED_OUTPUT_LINES: Final = 2  # lines of output in the message; the evidence has more
GUIDE: Final = "docs/reference/results.md#a-program-that-is-stopped"
# A repetition may hang if it has lasted this many times as long as any other, and this much longer.
HANG_FACTOR, HANG_MARGIN_S = 2, 5.0


class ExitCode:
    """Checks the application's exit code, and reports the last lines of its output.

    `repeat_s` is the value of --for, if it was passed.
    """

    def __init__(self, repeat_s: float | None = None) -> None:
        self._repeats = repeat_s is not None

    def check(self, recorded: Recorded, /) -> Verdict:
        for event in recorded.events.of(ApplicationEnded):
            return _excuse_expired_password(self._verdict(event.what), recorded)
        why = "the application's exit code is unknown, because the history does not record its exit"
        return Verdict(valid=UNKNOWN, why=why, judged=False, of_application=True)

    def _verdict(self, ended: ApplicationEnded) -> Verdict:
        output = " | ".join(ended.output[-QUOTED_OUTPUT_LINES:])
        last = f"; last output: {output}" if output else ""
        why = _describe_exit(ended) + (f": {output}" if output else "")
        evidence = msgspec.to_builtins(ended)
        valid: Valid = True
        headline = None
        if ended.code:
            valid = False
            runs = f" in {ended.failed} of {ended.runs} runs" if ended.runs > 1 else ""
            headline = f"{_describe_exit_code(ended.code)}{runs}{last}"
        elif ended.code is None and not self._repeats:
            valid, why = UNKNOWN, _describe_exit(ended) + last
            evidence["guide"] = GUIDE
            headline = (
                f"it was still running after {ended.seconds:g} s and may have hung; if it is a "
                "service, pass --for instead of --time-limit"
            )
        elif ended.code is None:  # the output does not explain a planned stop
            why = f"the application ran for {ended.seconds:g} s, until the harness stopped it"
            evidence["unfinished"] = True
        elif ended.unfinished_s > max(
            HANG_FACTOR * ended.longest_s, ended.longest_s + HANG_MARGIN_S
        ):
            possible = (
                f"{POSSIBLE_LABEL}the application's last run hung; it was stopped after "
                f"{ended.unfinished_s:g} s, and no other run took more than {ended.longest_s:g} s"
            )
            evidence |= {"unfinished": True, "possible": [possible], "guide": GUIDE}
        return Verdict(
            valid=valid,
            why=why,
            evidence=evidence,
            judged=False,
            headline=headline,
            of_application=True,
        )


def _excuse_expired_password(verdict: Verdict, recorded: Recorded) -> Verdict:
    """Make a failure unknown if the password that the harness passed to the program expired."""
    if verdict.valid is False and recorded.record and recorded.record.spec.password_command:
        for spot in (event.what for event in recorded.events.of(BlindSpot)):
            if spot.what.startswith(PROGRAM_LOGIN_REFUSED):
                return msgspec.structs.replace(
                    verdict,
                    valid=UNKNOWN,
                    headline=spot.what,
                    reasons=(Reason.BLIND_SPOT,),
                    why=f"{PROGRAM_LOGIN_REFUSED}, which may explain this: {verdict.why}",
                )
    return verdict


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
