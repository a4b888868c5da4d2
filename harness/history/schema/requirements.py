"""The schema of a run's requirements, which test.json and results.json store."""

import msgspec


class Requirements(msgspec.Struct, frozen=True, kw_only=True):
    """What a run must satisfy, besides the checks that are common to all runs.

    Attributes:
        guaranteed: The workload's checks that are required without a request.
        requested: The option that explicitly requires a check, by the check's id. Neither another
            option nor a gap in the target's guarantees waives such a check.
        tolerated: The options that allow the loss of some writes.
        application: The options that require the application to pass.
        gate: The checks that decide the exit code in place of the default checks; may be empty.
    """

    guaranteed: tuple[str, ...] = ()
    requested: dict[str, str] = {}
    tolerated: tuple[str, ...] = ()
    application: tuple[str, ...] = ()
    gate: tuple[str, ...] = ()

    @property
    def has_options(self) -> bool:
        """Whether an option other than --gate has changed the requirements."""
        return bool(self.requested or self.tolerated or self.application)


class AppliedRule(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The options that a command applied to a run's results to obtain its exit code.

    They are stored so that the run's page and tables agree with that exit code. A later command
    applies only its own options.

    Attributes:
        gate: A gate that replaced the run's own, as in `harness down --gate`.
        known: The failed checks that a baseline accepted.
        allow_unknown: Whether --allow-unknown accepted an unknown result.
    """

    gate: tuple[str, ...] = ()
    known: tuple[str, ...] = ()
    allow_unknown: bool = False
