"""The check `others`, of the programs that reached the servers without the recorder."""

from msgspec import to_builtins

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.applications.history.application import UnrecordedTrafficSeen, truncated_list


class UnrecordedTraffic:
    """Reports the traffic of other programs that bypassed the recording proxy."""

    def check(self, recorded: Recorded, /) -> Verdict:
        why, evidence = "no other program bypassed the recording proxy", {}
        for event in recorded.events.of(UnrecordedTrafficSeen):
            evidence = to_builtins(event.what)
            if reason := event.what.unrecorded_writes():
                return Verdict(
                    valid=UNKNOWN,
                    judged=False,
                    why=reason,
                    evidence=evidence,
                    reasons=(Reason.UNRECORDED_WRITES,),
                )
            if event.what.readers:
                why = (
                    "other programs bypassed the recording proxy, but did not write: "
                    f"{truncated_list(event.what.readers)}"
                )
        return Verdict(valid=True, judged=False, why=why, evidence=evidence)
