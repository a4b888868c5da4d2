"""Record and check the commands that your own application sends (`--application`).

These workloads send no operations themselves. They implement `running.phases.RecordingWorkload`,
through which the harness runs and checks an application, or a client library (`--driver`).
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from harness.account.attempts import Attempt
from harness.account.kept_writes import KeptWriteGap
from harness.account.write_outages import WriteOutages
from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import Generator
from harness.history.operations import Op, Pair
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.checked_run import CheckedRun
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.attempts import application_attempts, application_writes
from harness.plugins.applications.checking.confirmation_results import (
    WithConfirmation,
    model_defects,
)
from harness.plugins.applications.checking.connections import (
    InterruptionChecker,
    RetriedWritesChecker,
)
from harness.plugins.applications.checking.coverage_check import EnoughWritesChecked
from harness.plugins.applications.checking.drivers.callers import (
    CallerOutages,
    driver_attempts,
    driver_writes,
)
from harness.plugins.applications.checking.drivers.client_cache import FreshCache
from harness.plugins.applications.checking.drivers.driver import AtMostOnceChecker
from harness.plugins.applications.checking.error_replies import ErrorReplies
from harness.plugins.applications.checking.exit_code import ExitCode
from harness.plugins.applications.checking.formatting import connection_of
from harness.plugins.applications.checking.kept_writes import AcknowledgedWritesChecker
from harness.plugins.applications.checking.linearizable_replies import LinearizableReplies
from harness.plugins.applications.checking.program_outages import (
    Writes,
    longest_without_kept_write,
    program_outages,
)
from harness.plugins.applications.checking.redacted import with_redacted_checks
from harness.plugins.applications.checking.replicas import ReplicaValuesChecker
from harness.plugins.applications.checking.result import with_application_result
from harness.plugins.applications.checking.symptoms.continuity import ConnectionLeak, SessionState
from harness.plugins.applications.checking.symptoms.items import DuplicateDeliveries, LostItems
from harness.plugins.applications.checking.symptoms.resubscribed import Resubscribed
from harness.plugins.applications.checking.symptoms.stale_primary import StalePrimary
from harness.plugins.applications.checking.symptoms.stalled import StalledConsumer
from harness.plugins.applications.checking.symptoms.stuck import StuckOnError
from harness.plugins.applications.checking.symptoms.time_to_recover import TimeToRecover
from harness.plugins.applications.checking.symptoms.two_holders import TwoHolders
from harness.plugins.applications.checking.unrecorded_traffic import UnrecordedTraffic
from harness.plugins.applications.confirmation.step import confirm
from harness.plugins.applications.drivers.calls import CACHE, COMMANDS, REPEATABLE
from harness.plugins.applications.drivers.phase import run_driver_phase
from harness.plugins.applications.history.application import Replayed
from harness.plugins.applications.models.recorded import model_of_commands
from harness.plugins.applications.recording.compaction import InterningDecoder, remove_long_values
from harness.plugins.applications.running.phase import apply, environment_of, record_user_programs
from harness.plugins.applications.running.phases import recording_phases
from harness.plugins.applications.running.variables import variables
from harness.redis.client import Form, RedisConnection
from harness.redis.command_table import blocking_wait_s
from harness.redis.history import recorded_commands
from harness.redis.requirements import UsesCommands
from harness.running.context import RunContext
from harness.running.phases import PHASES, Phase
from harness.spec import Spec
from harness.workloads.base import WorkloadOptions


class Application(UsesCommands):
    """Checks that an application receives linearizable replies and loses no acknowledged write."""

    name = "application"
    history_features = frozenset({"consumer-groups"})
    principal: Mapping[str, str] = {
        "kept-writes": "Durability",
        "linearizable": "Database replies",
        "driver": "At-most-once calls",
        "fresh-cache": "Cache freshness",
    }
    reads = frozenset({"read"})
    sees_all_keys = True
    uses_key_prefix = False
    forms: Mapping[str, Form] = {"script": "script", "exec": "exec"}
    optional_commands: Mapping[str, str] = {
        "final values in databases other than 0": "SELECT",
        "final values other than strings": "TYPE",
        "final TTLs": "PTTL",
    }

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._model = model_of_commands(options.target.answers_as or options.server)
        self.analyzer = Analyzer(self._model)
        self._error_replies = ErrorReplies()

    def phases(self, spec: Spec) -> Sequence[Phase]:
        return PHASES if spec.application is None else recording_phases(apply)

    def recording(self, run: RunContext) -> AbstractAsyncContextManager[None]:
        """Return a context that records the commands of all programs that connect."""
        return record_user_programs(run)

    def variables(self, run: RunContext) -> dict[str, str]:
        """Return the environment variables by which programs find the database."""
        return variables(environment_of(run), run.target)

    def decoder(self) -> Callable[[bytes], Op]:
        """Return a new decoder for the lines of a history."""
        return InterningDecoder().decode

    def confirm(self, record: RunRecord, recorded: Recorded) -> Replayed | None:
        """Replay the counterexamples on a fault-free server, to rule out defects in the model."""
        found = self.analyzer.of(recorded).found
        return confirm(record, recorded, found, self._model.budget)

    def refuted(self, recorded: Recorded) -> Sequence[int]:
        """Return the indexes of the operations at which a replay showed the model to be wrong."""
        return model_defects(recorded)

    def redact(self, history: Path) -> None:
        """Remove long values from a history that has been checked."""
        remove_long_values(history, self._model)

    def notes(self) -> Sequence[str]:
        """Return the limitations of this run's checks and its error replies, to print."""
        return [*self._model.unjudged, *self._error_replies.notes]

    def generator(self) -> Generator:
        raise UsageError(
            "--workload application needs a program to run; pass --application COMMAND"
        )

    def claims(self) -> dict[str, Checker]:
        """Return the checkers by name."""
        return {
            **self.claims_of_database(),
            "error-replies": self._error_replies,
            "replica-values": ReplicaValuesChecker(self._model),
            "interrupted": InterruptionChecker(self.write_attempts),
            "sent-again": RetriedWritesChecker(),
            "stalled": StalledConsumer(self.analyzer),
            "resubscribed": Resubscribed(),
            "lost-items": LostItems(self.analyzer),
            "duplicate-deliveries": DuplicateDeliveries(self.analyzer),
            "two-holders": TwoHolders(),
            **self.claims_of_connections(),
            "session-state": SessionState(),
            "connection-leak": ConnectionLeak(),
            "time-to-recover": TimeToRecover(self.write_attempts),
        }

    def with_own_checkers(self, common: Mapping[str, Checker], spec: Spec, /) -> dict[str, Checker]:
        items, position = [*common.items()], [*common].index("slots")
        return {
            **dict(items[:position]),
            "others": UnrecordedTraffic(),
            **dict(items[position:]),
            "application": ExitCode(spec.repeat_s),
        }

    def with_own_result(self, results: Results, spec: Spec, /) -> Results:
        return with_application_result(results, spec)

    def with_redacted_checks(self, checked: CheckedRun, stored: Results, /) -> Results:
        return with_redacted_checks(checked, stored)

    def claims_of_connections(self) -> dict[str, Checker]:
        """Return the client-side checks that apply whichever commands the client sends."""
        return {
            "stuck": StuckOnError(),
            "stale-primary": StalePrimary(),
        }

    def write_attempts(self, recorded: Recorded, /) -> Sequence[Attempt]:
        """Return the attempts from which the check `availability` finds outages."""
        return application_attempts(recorded, self.keys_of)

    def write_outages(self, recorded: Recorded, slow_ns: int, /) -> WriteOutages:
        return program_outages(self.write_attempts, recorded, slow_ns)

    def writes(self, recorded: Recorded, lost: Sequence[Pair], /) -> Writes:
        return application_writes(recorded, self.keys_of, lost)

    def longest_without_kept_write(
        self, recorded: Recorded, lost: Sequence[Pair], /
    ) -> KeptWriteGap | None:
        return longest_without_kept_write(recorded, self.writes(recorded, lost))

    def intended_wait_s(self, op: Op, /) -> float:
        return blocking_wait_s(recorded_commands.command_of(op).args)

    def connection_of(self, pair: Pair, /) -> int:
        return connection_of(pair)

    def claims_of_database(self) -> dict[str, Checker]:
        """Return the checks of the database, as opposed to the client. They share one analysis."""
        return {
            "kept-writes": WithConfirmation(AcknowledgedWritesChecker(self.analyzer)),
            "linearizable": WithConfirmation(LinearizableReplies(self.analyzer), self._model),
            "judged-keys": EnoughWritesChecked(self.analyzer),
        }

    def keys_of(self, op: Op, /) -> Sequence[str]:
        command = recorded_commands.command_of(op)
        keys = self._model.keys_of(op.f, command.args, command.reply)
        return [key.decode("latin-1") for key in keys]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        raise UsageError(
            "--workload application only records the application's commands, and cannot send its "
            "own"
        )


class DriverWorkload(Application):
    """Checks a client library, in addition to the properties of an application.

    The driver must execute each call at most once, and return the server's reply to its caller. In
    the `cache` workload, the driver's client-side cache must be fresh.
    """

    uses_key_prefix = True

    def __init__(self, name: str, options: WorkloadOptions) -> None:
        """Raises `UsageError` if the workload `name` does not support `--driver`."""
        super().__init__(options)
        if name not in COMMANDS:
            known = ", ".join(COMMANDS)
            raise UsageError(
                f"--workload {name} cannot be used with --driver; choose from: {known}"
            )
        self.name = name

    def phases(self, spec: Spec) -> Sequence[Phase]:
        return recording_phases(run_driver_phase)

    def claims(self) -> dict[str, Checker]:
        """Return the checkers of the database and of the client library, by name."""
        # The calls to the client library are recorded, so exact checks replace the heuristic checks
        # `interrupted` and `sent-again`, which can only observe connections.
        own: dict[str, Checker] = {"driver": AtMostOnceChecker(self.analyzer, REPEATABLE)}
        if self.name == CACHE:
            own = {"fresh-cache": FreshCache()}
        own["callers"] = CallerOutages()
        return {**self.claims_of_database(), **own, **self.claims_of_connections()}

    def write_attempts(self, recorded: Recorded, /) -> Sequence[Attempt]:
        return driver_attempts(recorded)

    def writes(self, recorded: Recorded, lost: Sequence[Pair], /) -> Writes:
        return driver_writes(recorded, lost)
