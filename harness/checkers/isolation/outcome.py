"""The outcomes of checking an isolation level: a result, or an error about repeated values."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from harness.checkers import witness
from harness.verdicts import Valid

# Common names for anomalies that involve two transactions.
COMMON_NAMES: Final[Mapping[str, str]] = {
    "G0": "dirty write",
    "G1a": "aborted read",
    "G1b": "intermediate read",
    "G-single": "read skew",
    "G2-item": "write skew",
    "G2": "phantom write skew",
    "G-single-process": "stale read",
    "G-single-realtime": "stale read",
}


class RepeatedValue(ValueError):
    """A value is written twice to a key, so a read does not identify the write that it saw."""


class LevelResult(NamedTuple):
    """The result of checking one isolation level.

    Attributes:
        valid: Whether the level holds.
        why: The explanation of a violation, or the reason for an unknown result.
        name: The name of the anomaly. Empty if the checker only knows that no valid order exists.
        operations: The transactions that show the anomaly, by the index of their invocation.
        cycle: The edges between these transactions, if they form a cycle.
        anomaly: The anomaly, as it appears in the verdict's evidence.
        reads: The reads that no order explains, as they appear in the verdict's evidence.
        is_lost: The history shows that the write which a stale read missed is lost.
        reasons: The codes for an unknown result.
    """

    valid: Valid
    why: str = ""
    name: str = ""
    operations: Sequence[int] = ()
    cycle: Sequence[witness.Edge] = ()
    anomaly: Mapping[str, Any] = {}
    reads: Sequence[Mapping[str, Any]] = ()
    is_lost: bool = False
    reasons: tuple[str, ...] = ()

    @property
    def is_stale_read(self) -> bool:
        """Whether the anomaly is a read that missed the write of one earlier transaction."""
        return self.name in ("G-single-process", "G-single-realtime") and len(self.cycle) in (0, 2)

    def named_reason(self, level: str) -> str:
        """Return the explanation of a violation, after the names of the level and the anomaly."""
        anomaly_label = f" ({self.display_name})" if self.name else ""
        return f"not {level}{anomaly_label}: {self.why}"

    @property
    def display_name(self) -> str:
        """The name of the anomaly, plus its common name if at most two transactions cause it."""
        common = COMMON_NAMES.get(self.name) if len(self.cycle) in (0, 2) else None
        if self.name in ("G2", "G2-item") and any(edge.because for edge in self.cycle):
            common = None  # a derived edge involves more than two transactions
        common = "lost write" if self.is_lost else common
        return f"{self.name}, {common}" if common else self.name

    @property
    def cited_keys(self) -> list[Any]:
        """The keys of the anomaly, including those from which its edges were inferred."""
        keys = [*witness.keys_in(self.cycle), self.anomaly.get("key")]
        keys += [read["key"] for read in self.reads]
        return [key for key in dict.fromkeys(keys) if key is not None]

    def counterexample(self) -> dict[str, Any]:
        """Return the part of a verdict's evidence that describes the violation, if there is one."""
        evidence: dict[str, Any] = {}
        if self.operations:
            found = witness.Witness(
                operations=sorted(self.operations),
                edges=self.cycle,
                diagnosis=self.diagnosis,
                unexplained=msgspec.convert(self.reads, list[witness.UnexplainedRead]),
            )
            evidence |= witness.as_evidence(found)
        return evidence | ({"unexplained": self.reads} if self.reads else {})

    @property
    def diagnosis(self) -> witness.Diagnosis:
        keys = [edge.key for edge in self.cycle] or [self.anomaly.get("key")]
        keys = [key for key in dict.fromkeys(keys) if key is not None]
        kinds = [edge.kind for edge in self.cycle]
        return witness.diagnosis_of_anomaly(self.display_name, keys, len(self.cycle), kinds)
