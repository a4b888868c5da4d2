"""Keeps the seccomp supervisor from causing a failure that is then blamed on the server.

Under the supervisor, a signal can make a file operation fail with EINTR, which Linux never does. A
correct server may then exit, refuse requests, or acknowledge a write that it has not synced.
"""

from collections.abc import Mapping

from msgspec import structs

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import CallsInterrupted
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason


def excuse_interrupted_calls(
    verdicts: Mapping[str, Verdict], recorded: Recorded
) -> dict[str, Verdict]:
    """Make all failures unknown if the supervisor may have made a server's call fail."""
    first = next((event.what for event in recorded.events.of(CallsInterrupted)), None)
    if first is None:
        return dict(verdicts)
    remark = (
        f"the seccomp supervisor may have made a call of {first.process} fail with EINTR (set "
        f"SA_RESTART for signal {', '.join(map(str, first.signals))}, or pass --env-option "
        "intercept=preload)"
    )
    excused = dict(verdicts)
    for name, verdict in verdicts.items():
        if verdict.valid is False:
            why, reasons = f"{remark}: {verdict.why}", (Reason.HARNESS_PROBLEM,)
            excused[name] = structs.replace(verdict, valid=UNKNOWN, why=why, reasons=reasons)
    return excused
