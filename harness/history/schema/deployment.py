"""The state of an existing deployment before and after a run."""

import msgspec


class ProcessState(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a node or a failover monitor. None means unknown or not applicable.

    Attributes:
        address: The address at which its peers reach it.
        replicas: The number of replicas that a node serves, or that a monitor knows.
        peers: The number of other monitors that a monitor knows, including former ones.
    """

    address: str | None = None
    role: str | None = None
    replicas: int | None = None
    peers: int | None = None


class DeploymentState(msgspec.Struct, frozen=True, kw_only=True):
    """The state of all processes at one time.

    Attributes:
        keys: How many of the keys that existed before the run are present; None if unknown.
    """

    processes: dict[str, ProcessState]
    keys: int | None = None


class Repair(msgspec.Struct, frozen=True, kw_only=True):
    """A change that the run could not undo safely, and the shell commands that undo it."""

    text: str
    commands: list[str]


class DeploymentComparison(msgspec.Struct, frozen=True, kw_only=True):
    """How a run with faults changed servers that the harness did not start.

    Attributes:
        changes: A description of each difference.
        at_risk: The warning that faults could erase existing data, if any.
        repair: What the user must do to restore the original roles, if anything.
        refused_faults: The faults of the run that the servers do not seem to permit.
    """

    before: DeploymentState
    after: DeploymentState
    changes: list[str]
    at_risk: str | None = None
    repair: Repair | None = None
    refused_faults: list[str] = []

    @property
    def warnings(self) -> list[str]:
        changed = [f"the deployment changed: {'; '.join(self.changes)}"] if self.changes else []
        return [self.at_risk, *changed] if self.at_risk else changed
