"""The part that all client-side checks share: turning symptoms into a verdict."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any, ClassVar, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.deadlines import Deadline
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import CLIENT_ACTIVITY, BlindSpot
from harness.history.recorded import Recorded
from harness.history.results import POSSIBLE_LABEL
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.symptoms.recovery import MIN_GRACE_NS, Recovery
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.plugins.applications.history.session_continuity import SESSIONS
from harness.verdicts import Basis

GUIDE: Final = "docs/reference/client-failures.md"
MAX_STORED_SYMPTOMS: Final = 20
MAX_WARNINGS: Final = 3


class Symptom(msgspec.Struct, frozen=True, kw_only=True):
    """One finding of a client-side check.

    Attributes:
        sentence: The description, which begins with the symptom.
        proven: Whether the finding fails the application, on whichever `basis`.
        since_s: When the symptom began.
        lasted_s: How long it lasted while the database was working.
        allowed_s: How long it may last without failing the application.
        basis: What the finding rests on.
        undecided: The run ended before the symptom did, and before its deadline. A finding that is
            neither `proven` nor undecided is a warning.
        unless: How a correct program could cause the finding, which the traffic cannot rule out.
    """

    sentence: str
    proven: bool
    since_s: float
    lasted_s: float
    allowed_s: float = MIN_GRACE_NS / 1e9
    basis: Basis = "heuristic"
    undecided: bool = False
    unless: str = ""

    @property
    def severity(self) -> tuple[bool, bool, float]:
        return self.proven, self.undecided, self.lasted_s


def symptom(
    sentence: str,
    since_ns: float,
    lasted_ns: float,
    *,
    proven: bool,
    allowed_ns: int = MIN_GRACE_NS,
    unless: str = "",
) -> Symptom:
    return Symptom(
        sentence=sentence,
        proven=proven,
        since_s=since_ns / 1e9,
        lasted_s=lasted_ns / 1e9,
        allowed_s=allowed_ns / 1e9,
        unless=unless,
    )


def with_deadline(
    found: Symptom, recovery: Recovery, *, has_ended: bool, idle_ns: int = 0
) -> Symptom:
    """Apply --max-recovery to a finding that fails by its duration, of which `idle_ns` is free."""
    if not found.proven:
        return found
    deadline = Deadline.at_least(found.allowed_s, recovery.max_recovery_s)
    outcome = deadline.outcome(found.lasted_s * 1e9 - idle_ns, has_ended=has_ended)
    return replace(
        found,
        sentence=deadline.explain(found.sentence, outcome),
        proven=outcome is False,
        undecided=outcome == UNKNOWN,
        allowed_s=deadline.seconds,
        basis="deadline",
    )


def secs(ns: float) -> str:
    """Format a time or duration to a tenth of a second, the resolution of the summary."""
    return f"{ns / 1e9:.1f} s"


def activity_of(recorded: Recorded) -> ClientActivity | None:
    return next((event.what for event in recorded.events.of(ClientActivity)), None)


class ClientCheck(ABC):
    """A check of the application's result that reads the summary of its clients' activity.

    Attributes:
        section: The anchor of the symptom's section in the guide.
        limited_by: The key in `ClientActivity.omitted` of the items that the check reads.
    """

    section: ClassVar[str]
    limited_by: ClassVar[str] = ""

    def could_hide(self, spot: BlindSpot, recorded: Recorded) -> bool:
        activity = activity_of(recorded) or ClientActivity()
        if spot.observation == CLIENT_ACTIVITY and spot.where in (*activity.omitted, SESSIONS):
            # Every proof on queues, subscriptions or errors begins with a fault.
            return spot.where == self.limited_by and bool(Recovery(recorded, activity).faults)
        return (spot.since or 0) <= Recovery(recorded, activity).until

    def applies_to(self, recorded: Recorded) -> bool:
        """Return whether the history has the summary, which a killed run lacks."""
        return activity_of(recorded) is not None

    @abstractmethod
    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterable[Symptom]:
        """Return the findings, in any order."""

    @abstractmethod
    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        """Return the reason for a verdict without findings."""

    def occasions(self, activity: ClientActivity, recovery: Recovery) -> int | None:
        """Return how often the event occurred that the check's definition names."""
        return sum(fault.since <= recovery.until for fault in recovery.faults)

    def unexamined(self, recovery: Recovery) -> str:
        """Return why the recording cannot show that the check passed; "" if it can."""
        return ""

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        """Return further evidence for the verdict."""
        return {}

    def check(self, recorded: Recorded, /) -> Verdict:
        activity = activity_of(recorded)
        verdict = Verdict(valid=UNKNOWN, why="", judged=False, of_application=True)
        if activity is None:
            verdict.why = "the history has no summary of the clients' activity"
            return verdict
        if not activity.whole:  # the client may have recovered in the part that is missing
            verdict.why = "some of the application's traffic was not recorded or not understood"
            return verdict
        recovery = Recovery(recorded, activity)
        found = sorted(self.symptoms(activity, recovery), key=lambda s: s.severity, reverse=True)
        proven = list(dict.fromkeys(each.sentence for each in found if each.proven))
        possible = list(dict.fromkeys(POSSIBLE_LABEL + s.sentence for s in found if not s.proven))
        verdict.occasions = self.occasions(activity, recovery)
        verdict.valid, verdict.basis = not proven, found[0].basis if found else None
        verdict.evidence = {
            "guide": f"{GUIDE}#{self.section}",
            "symptoms": msgspec.to_builtins(found[:MAX_STORED_SYMPTOMS]),
            **self.measurements(activity, recovery),
        }
        if proven:
            verdict.why = proven[0] + (f" (and {len(proven) - 1} more)" if proven[1:] else "")
            if found[0].unless:
                verdict.why += f"; this is inferred, and is no fault if {found[0].unless}"
        elif possible:
            verdict.why, verdict.evidence["possible"] = possible[0], possible[:MAX_WARNINGS]
            if found[0].undecided:
                verdict.valid, verdict.reasons = UNKNOWN, (Reason.INSUFFICIENT_EVIDENCE,)
                verdict.why = f"{found[0].sentence}; run the application for longer"
        elif verdict.occasions != 0:  # otherwise, `judging.occasions` states that it was not tested
            verdict.why = self.without_symptoms(activity, recovery)
        if verdict.valid is True and (why := self.unexamined(recovery)):
            verdict.valid, verdict.why = UNKNOWN, why
        return _excuse_stalls(verdict, found, recovery, Stalls(recorded))


def _excuse_stalls(
    verdict: Verdict, found: Iterable[Symptom], recovery: Recovery, stalls: Stalls
) -> Verdict:
    """Make a failure unknown if an overloaded machine can explain each of its findings."""
    excused = (
        stalls.excuse(
            verdict,
            *recovery.working_span(each.since_s * 1e9, each.lasted_s * 1e9),
            late_ns=(each.lasted_s - each.allowed_s) * 1e9,
        )
        for each in found
        if each.proven
    )
    return min(excused, key=lambda each: each.valid is not False, default=verdict)
