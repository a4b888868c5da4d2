"""Decides how --max-recovery changes the built-in deadlines, and what a missed deadline means.

The option sets the time for recovery and convergence after the last fault. It only extends the
other deadlines, because correct systems need their built-in time for a backoff or an election.

A built-in deadline only says how long a symptom must last to count as permanent. If the run shows
that a server recovered by itself, however late, only the user's own limit can fail it.
"""

from collections.abc import Container, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.events import FinalBegan
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason

DEFAULT_RECOVERY_S: Final = 60.0
DEFAULT_CONVERGENCE_S: Final = 10.0  # for all keys together
SLOT_AGREEMENT_TIMEOUT_S: Final = 30.0  # for the nodes to agree on the slot owners after healing
# Clients must outlive a deadline to show that they missed it, or that they resumed their work.
OBSERVATION_MARGIN_S: Final = 3.0
# In the evidence of a passed check: how long a symptom lasted that outlasted its built-in deadline.
RECOVERED_AFTER: Final = "recovered_after_s"


def max_recovery_of(recorded: Recorded) -> float | None:
    """Return the run's --max-recovery, or None if the user did not pass it."""
    return recorded.record.spec.max_recovery_s if recorded.record else None


def observation_s(built_in_s: float, max_recovery_s: float | None) -> float:
    """Return how long clients must run after the database has recovered."""
    return max(built_in_s, max_recovery_s + OBSERVATION_MARGIN_S) if max_recovery_s else built_in_s


def convergence_deadline(recorded: Recorded, max_recovery_s: float | None) -> int:
    """Return the time from which a final read must be current."""
    began = next((event.time for event in recorded.events.of(FinalBegan)), 0)
    return began + Deadline.for_convergence(max_recovery_s).ns


def with_late_recovery(passed: Verdict, lasted_ns: float, why: str = "") -> Verdict:
    """Mark a passed check whose symptom ended by itself, but only after the built-in deadline."""
    evidence = passed.evidence | {RECOVERED_AFTER: round(lasted_ns / 1e9, 1)}
    return replace(passed, why=why or passed.why, evidence=evidence)


def with_convergence_time(passed: Verdict, recorded: Recorded, last_read_at: int) -> Verdict:
    """Add the time that the final reads needed, if it exceeds the built-in deadline."""
    began = next((event.time for event in recorded.events.of(FinalBegan)), last_read_at)
    took_ns = last_read_at - began
    if took_ns < DEFAULT_CONVERGENCE_S * 1e9:
        return passed
    why = f"{passed.why}; the final reads took {took_ns / 1e9:.1f} s to become complete"
    return with_late_recovery(passed, took_ns, why)


def late_recovery_warnings(checks: Mapping[str, Verdict], recorded: Recorded) -> list[str]:
    """Describe the late recoveries that passed because the user set no limit."""
    if max_recovery_of(recorded):
        return []
    return [
        f"{name}: {check.why}; to limit this time, pass --max-recovery"
        for name, check in checks.items()
        if check.valid is True and RECOVERED_AFTER in check.evidence
    ]


class Deadline(NamedTuple):
    """How long a symptom may last. `is_explicit` if that time comes from --max-recovery."""

    seconds: float
    is_explicit: bool = False

    @classmethod
    def at_least(cls, built_in_s: float, max_recovery_s: float | None) -> Deadline:
        seconds = max(built_in_s, max_recovery_s or built_in_s)
        return cls(seconds, seconds > built_in_s)

    @classmethod
    def for_recovery(cls, max_recovery_s: float | None, relinks_ms: int) -> Deadline:
        """`relinks_ms` is how long the servers' settings let them keep a dead replication link."""
        built_in_s = max(DEFAULT_RECOVERY_S, relinks_ms / 1000)
        return cls(max_recovery_s or built_in_s, bool(max_recovery_s))

    @classmethod
    def for_convergence(cls, max_recovery_s: float | None) -> Deadline:
        return cls(max_recovery_s or DEFAULT_CONVERGENCE_S, bool(max_recovery_s))

    @property
    def ns(self) -> int:
        return round(self.seconds * 1e9)

    def outcome(self, lasted_ns: float, *, has_ended: bool = False) -> Valid:
        """Return the result for a symptom that fails its check unless the user allows more time."""
        if not self.is_explicit or lasted_ns >= self.ns:
            return False
        return has_ended or UNKNOWN

    def explain(self, finding: str, outcome: Valid = False) -> str:
        """Return a finding with its deadline, and the option that changes the deadline."""
        source = "set by --max-recovery" if self.is_explicit else "--max-recovery extends it"
        limit = f"{round(self.seconds, 3):g} s"
        if outcome is False:
            return f"{finding} (deadline: {limit}; {source})"
        if outcome is True:
            return f"{finding}; this ended within the deadline of {limit} ({source})"
        return (
            f"{finding}; the run shows neither a recovery nor that this outlasts the deadline of "
            f"{limit} ({source})"
        )

    def apply(
        self, verdict: Verdict, outcome: Valid = False, *, proofs: Container[str] = ()
    ) -> Verdict:
        """Return a failed verdict with the given outcome, and with this deadline in its findings.

        Args:
            proofs: The ids of the violations that do not depend on the deadline.
        """
        evidence: dict[str, Any] = verdict.evidence | {"deadline": self._asdict()}
        for name in evidence.keys() & {"findings", "witnesses"}:
            evidence[name] = [
                each
                if each.get("violation", each).get("id") in proofs
                else each | {"sentence": self.explain(each["sentence"], outcome)}
                for each in verdict.evidence[name]
            ]
        return replace(
            verdict,
            valid=outcome,
            why=self.explain(verdict.why, outcome),
            evidence=evidence,
            basis="deadline",
            reasons=(Reason.INSUFFICIENT_EVIDENCE,) if outcome == UNKNOWN else (),
        )
