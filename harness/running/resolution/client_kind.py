"""The steps of a run that depend on who sends its operations.

By default, the harness's own workers send them. For a run with other clients, `Spec.client_kind`
names a subclass of `ClientKind` in the entry point group `harness.clients`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from harness.db import Database
from harness.environments.protocol import Environment
from harness.errors import UsageError
from harness.history.operations import Op
from harness.nemesis.protocol import Fault
from harness.registry import Group, load, names
from harness.results import Run
from harness.spec import Spec
from harness.workloads.base import Workload, WorkloadOptions

if TYPE_CHECKING:
    from harness.judging.checked_run import CheckedRun

WorkloadFactory = Callable[[WorkloadOptions], Workload]


class ClientKind:
    """The clients of one run. This class describes the harness's own workers.

    Attributes:
        is_continuous: Whether the clients keep sending operations, and resume at once after faults.
        obeys_timeout: Whether --timeout limits their operations.
        has_reusable_results: Whether a report may reuse stored results instead of checking again.
    """

    is_continuous = True
    obeys_timeout = True
    has_reusable_results = True

    def __init__(self, spec: Spec) -> None:
        self.spec = spec

    # --- resolution and assembly; these methods may raise `UsageError`

    def protocol(self, target: type[Database]) -> str | None:
        """Return the clients' wire protocol; None if it depends on the workload."""
        return None

    def workload(self, protocol: str) -> WorkloadFactory | None:
        """Return the factory of the workload; None for the class that the spec names."""
        return None

    def check_options(self) -> None:
        """Validate the clients' own options, without side effects."""

    def check_tls(self) -> None:
        """Validate --tls for servers that the harness starts, which do not use TLS themselves."""
        raise UsageError(
            "--tls requires either running servers (--nodes host:port,…) or your own client "
            "program for Redis (--application or --driver, with --env local)"
        )

    def prepare_environment(self, env: Environment, folder: Path) -> None:
        """Let the clients connect. This precedes the creation of the target."""

    def prepare_target(self, env: Environment, target: Database) -> None:
        """Determine how the clients find the target. This precedes the planning of faults."""

    # --- planning

    @property
    def requests_faults(self) -> bool:
        """Whether the clients request the faults during the run, so that no plan lists them."""
        return False

    def recovery_ms(self, target: Database, healed: Sequence[Fault]) -> int:
        """Return how much longer the clients need than the database to recover from faults."""
        return 0

    def named_checks(self, *, needing_faults: bool) -> Mapping[str, str]:
        """Return the checks that the clients' own options name, by option.

        With `needing_faults`, omit the options that a run without faults can test, too.
        """
        return {}

    def can_suggest(self, changes: Mapping[str, Any]) -> bool:
        """Return whether advice may propose a run with these changes to the spec."""
        return True

    # --- checking

    def checked_spec(self) -> Spec:
        """Return the spec without the fields that no check reads."""
        return self.spec

    def decoder(self, workload: Workload) -> Callable[[bytes], Op] | None:
        """Return a new decoder for the lines of a history; None for the standard readers."""
        return None

    def confirm(
        self, checked: CheckedRun, recheck: Callable[[], CheckedRun], notify: Callable[[str], None]
    ) -> CheckedRun:
        """Return the final results of a new run. `recheck` checks the stored run again."""
        return checked

    def redact(self, folder: Run) -> None:
        """Remove private data from a run that has been checked. Raises `HistoryError`."""


CLIENT_KINDS = Group[type[ClientKind]]("harness.clients")


def client_kind(spec: Spec) -> ClientKind:
    """Return the clients of a spec. Raises `UsageError` if their plug-in is absent."""
    if spec.client_kind is None:
        return ClientKind(spec)
    if spec.client_kind not in names(CLIENT_KINDS):
        raise UsageError(
            f"this run needs the plug-in for {spec.client_kind}s, which is not installed"
        )
    return load(CLIENT_KINDS, spec.client_kind)(spec)
