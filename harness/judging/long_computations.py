"""Keeps a simulation from accusing a real server of the time that the simulator charged to it.

The simulator cannot measure computation, so it estimates it. While a server is charged for a long
script, it answers nobody. Clients and peers then time out, and may even replace it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import structs

from harness.account.primaries import Primaries
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.observations import LongComputation
from harness.history.reasons import Reason
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.sentences import format_duration_ms

_INDEPENDENT_OF_TIME: Final = frozenset({"crashes", "damage", "replies"})


def describe_long_computations(recorded: Recorded) -> list[str]:
    """Return a remark about the run's longest computation, if it had any."""
    periods = [event.what for event in recorded.events.of(LongComputation)]
    if not periods:
        return []
    longest = max(periods, key=lambda each: each.until - each.since)
    duration = format_duration_ms((longest.until - longest.since) / 1e6)
    return [
        f"the simulator charged {longest.process} an estimated {duration} for one computation at "
        f"{max(0, longest.since) / 1e9:.2f} s, which could have caused timeouts (--env local "
        "measures the real time)"
    ]


def excuse_long_computations(
    verdicts: Mapping[str, Verdict], recorded: Recorded
) -> dict[str, Verdict]:
    """Make the failures unknown that a long computation's timeouts could have caused.

    A timeout can miss a deadline. It can break a proven property of the data only through a
    failover, because the checks allow any outcome of an operation that timed out.
    """
    excused = dict(verdicts)
    for remark in describe_long_computations(recorded):
        reasons = (Reason.MODELLED_TIME,)
        first = min(event.what.since for event in recorded.events.of(LongComputation))
        has_later_failover = any(each.time >= first for each in Primaries.of(recorded).failovers)
        for name, verdict in verdicts.items():
            if name in _INDEPENDENT_OF_TIME or (
                verdict.basis == "proof" and not has_later_failover
            ):
                continue
            if verdict.strict is not None and verdict.strict.valid is False:
                why = f"{remark}: {verdict.strict.why}"
                strict = StrictResult(valid=UNKNOWN, why=why, reasons=reasons)
                verdict = structs.replace(verdict, strict=strict)
            if verdict.valid is False:
                why = f"{remark}: {verdict.why}"
                verdict = structs.replace(verdict, valid=UNKNOWN, why=why, reasons=reasons)
            excused[name] = verdict
    return excused
