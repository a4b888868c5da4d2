"""The schema of a run's requirements, which test.json and results.json store."""

from __future__ import annotations

import msgspec


class Requirements(msgspec.Struct, frozen=True, kw_only=True):
    """What a run must satisfy, besides the checks that are common to all runs.

    Attributes:
        guaranteed: The workload's checks that are required without a request.
        requested: The option that explicitly requires a check, by the check's id. Neither another
            option nor a gap in the target's guarantees waives such a check.
        tolerated: The options that allow the loss of some writes.
        application: The options that require the application to pass.
        gate: The only checks that decide the exit code; empty if all required checks do.
    """

    guaranteed: tuple[str, ...] = ()
    requested: dict[str, str] = {}
    tolerated: tuple[str, ...] = ()
    application: tuple[str, ...] = ()
    gate: tuple[str, ...] = ()
