"""The event in which a simulated target reports what its observer of global invariants found."""

from __future__ import annotations

from typing import ClassVar

import msgspec


class ClockAssumption(msgspec.Struct, frozen=True, kw_only=True):
    """The clocks of some nodes drift by at most `max_drift_ppm` parts per million."""

    nodes: list[str]
    max_drift_ppm: int


class GlobalViolation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A state of the servers that breaks a global invariant.

    Attributes:
        rule: The target's id of the invariant.
        process: The process at which the violation was observed.
        time: When the state occurred, in ns.
        what: A sentence that describes the state.
        clocks: The assumption about clocks on which the rule rests, if there is one.
    """

    rule: str
    process: str
    time: int
    what: str
    clocks: ClockAssumption | None = None


class InvariantsObserved(msgspec.Struct, frozen=True, kw_only=True):
    """How often each global invariant was evaluated, and the violations in the order of time."""

    NAME: ClassVar[str] = "invariants-observed"
    evaluations: dict[str, int]
    violations: list[GlobalViolation] = []
