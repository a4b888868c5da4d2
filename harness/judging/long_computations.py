"""Keeps a simulation from accusing a real server of the time that the simulator charged to it.

The simulator cannot measure computation, so it estimates it. While a server is charged for a long
script, it answers nobody. Clients and peers then time out, and may even replace it.
"""

import math
from collections.abc import Mapping
from itertools import takewhile
from typing import Final

from msgspec import structs

from harness.account.primaries import Primaries
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.event_types.observations import LongComputation, ServiceExamined
from harness.history.events import Settled
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.reasons import Reason
from harness.judging.basis import with_basis
from harness.wording.sentences import format_duration_ms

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
    verdicts: Mapping[str, Verdict], checkers: Mapping[str, Checker], recorded: Recorded
) -> dict[str, Verdict]:
    """Make the failures unknown that a long computation's timeouts could have caused.

    A timeout can miss a deadline. It can break a proven property of the data only through a
    failover, because the checks allow any outcome of an operation that timed out. It explains
    nothing that had already happened.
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
            if verdict.valid is False and _failed_before(
                first, name, verdict, checkers[name], recorded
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


def _failed_before(
    time: int, name: str, failed: Verdict, checker: Checker, recorded: Recorded
) -> bool:
    """Return whether the history before a time suffices for the failure of a check."""
    if failed.basis != "proof":
        # A check that waits cannot be repeated on a history that ends early.
        return _deadline_missed_by(name, failed, recorded) < time
    history = History(takewhile(lambda op: op.time < time, recorded.history))
    earlier = checker.check(Recorded(history, recorded.record, fenced=recorded.fenced))
    return earlier.valid is False and with_basis(name, checker, earlier).basis == "proof"


def _deadline_missed_by(name: str, failed: Verdict, recorded: Recorded) -> float:
    """Return when the wait that failed a check had ended, in ns; infinity if that is not known."""
    evidence = failed.evidence
    if name in ("responsive", "fails-over"):
        return float(evidence.get("to", math.inf))
    if name == "availability" and "longest_outage_at_s" in evidence:
        return float(evidence["longest_outage_at_s"] + evidence["longest_outage_s"]) * 1e9
    if name == "recovers":
        ends = [event.time for event in recorded.events.of(Settled)]
        ends += [event.time for event in recorded.events.of(ServiceExamined)]
        return max(ends, default=math.inf)
    return math.inf
