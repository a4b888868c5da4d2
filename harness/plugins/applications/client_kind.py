"""How a run is resolved, planned and checked if its clients are an application or a driver."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from harness.db import Database
from harness.environments.protocol import Environment, ServesApplications
from harness.errors import UsageError
from harness.history.operations import Op
from harness.judging.checked_run import CheckedRun
from harness.nemesis.partition import Partition
from harness.nemesis.protocol import Fault
from harness.plugins.applications.background.workload import Unrecorded
from harness.plugins.applications.confirmation.stored_run import (
    confirm_by_replay,
    redact_long_values,
)
from harness.plugins.applications.drivers import command_of
from harness.plugins.applications.proxy.endpoint_kind import name_endpoint
from harness.plugins.applications.proxy.gateway import admit_applications
from harness.plugins.applications.recording.frames import TRAFFIC
from harness.plugins.applications.running.phases import RecordingWorkload
from harness.plugins.applications.workload import DriverWorkload
from harness.registry import did_you_mean
from harness.results import Run
from harness.running.execution.user_program import find_executable
from harness.running.resolution.client_kind import ClientKind, WorkloadFactory
from harness.spec import Spec
from harness.violations.checks import checks_that_warn
from harness.workloads.base import Workload

# Sentinels demote a partitioned primary 8 to 10 s after they reach it again, and an application
# stays connected to it until then. A fault on the new primary would affect no client in that time,
# and might get the old primary elected again.
DEMOTION_MS = 9000


class RecordedPrograms(ClientKind):
    """The program of --application or --driver, or the clients of a background database."""

    is_continuous = False
    obeys_timeout = False
    has_reusable_results = False

    def protocol(self, target: type[Database]) -> str:
        if not target.protocol and not self.spec.is_background:  # `harness up` needs no client
            raise UsageError(f"--application cannot be used with target {self.spec.target}")
        return target.protocol

    def workload(self, protocol: str) -> WorkloadFactory | None:
        if self.spec.driver is not None:
            return partial(DriverWorkload, self.spec.workload)
        return None if protocol else Unrecorded

    def check_options(self) -> None:
        check_fail_on(self.spec)
        if self.spec.application_command is not None:
            find_executable(self.spec.application_command, "--application")
        if self.spec.driver is not None:
            find_executable(command_of(self.spec.driver), "--driver")

    def check_tls(self) -> None:
        """Accept --tls, because the fault proxy terminates the programs' TLS connections."""

    def prepare_environment(self, env: Environment, folder: Path) -> None:
        if not isinstance(env, ServesApplications):
            raise UsageError(
                f"--env {env.name} cannot be used with external client programs, because they "
                "cannot connect to its servers; use --env local"
            )
        admit_applications(env, folder / TRAFFIC, tls=self.spec.tls)

    def prepare_target(self, env: Environment, target: Database) -> None:
        if self.spec.dns_ttl_s is not None:
            name_endpoint(env, target)

    @property
    def requests_faults(self) -> bool:
        return self.spec.is_background

    def recovery_ms(self, target: Database, healed: Sequence[Fault]) -> int:
        follows_sentinels = self.spec.application is not None and bool(target.features.sentinels)
        partitions = any(isinstance(fault, Partition) for fault in healed)
        return DEMOTION_MS if follows_sentinels and partitions else 0

    def named_checks(self, *, needing_faults: bool) -> Mapping[str, str]:
        named = {f"--fail-on {name}": name for name in self.spec.fail_on}
        # An eviction can violate --must-keep without any fault.
        if self.spec.must_keep and not needing_faults:
            named["--must-keep"] = "kept-writes"
        return named

    def can_suggest(self, changes: Mapping[str, Any]) -> bool:
        return not self.spec.is_background and "workload" not in changes

    def checked_spec(self) -> Spec:
        spec = self.spec
        return replace(spec, application=spec.application and "program", application_variables={})

    def decoder(self, workload: Workload) -> Callable[[bytes], Op] | None:
        return workload.decoder() if isinstance(workload, RecordingWorkload) else None

    def confirm(
        self, checked: CheckedRun, recheck: Callable[[], CheckedRun], notify: Callable[[str], None]
    ) -> CheckedRun:
        return confirm_by_replay(checked, recheck, notify)

    def redact(self, folder: Run) -> None:
        redact_long_values(folder)


def check_fail_on(spec: Spec) -> None:
    """Raise `UsageError` if --fail-on names anything but a check that can warn."""
    accepted = checks_that_warn()
    for name in spec.fail_on:
        if name not in accepted:
            raise UsageError(
                f"--fail-on {name!r} is not a check that warns{did_you_mean(name, accepted)}; "
                f"choose from: {', '.join(accepted)}"
            )
