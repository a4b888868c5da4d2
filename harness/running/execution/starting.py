"""The phases before the clients start (start, prepare, connect), and their cleanup."""

import contextlib
import re
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence

from harness.db import ViolationAtStart
from harness.environments.protocol import (
    CanCutClients,
    CanPartition,
    CanRevive,
    CanStart,
    ForwardsPorts,
    Preloads,
    runs_models,
)
from harness.environments.shielded import shielded
from harness.errors import (
    ChoiceRefused,
    DataAtRisk,
    EnvironmentFailed,
    HistoryError,
    Unreachable,
    UsageError,
)
from harness.history.events import encode_invocation as invocation_of
from harness.history.operations import NEMESIS, Op
from harness.inputs.known_secrets import redact_evidence
from harness.running.building.assembly import key_prefix
from harness.running.building.follow_ups import failover_hint
from harness.running.context import RunContext
from harness.running.events import Hint
from harness.running.execution.compatibility import check_compatibility_options, fit_to_servers
from harness.running.execution.consent import (
    protect_existing_data,
    spare_full_servers,
    spare_future_replicas,
)
from harness.running.execution.failover_watch import FailoverWatch
from harness.running.execution.preservation import preserve_deployment, restrict_advice
from harness.running.execution.record import build_run_record, data_loss_warning, watches_failovers
from harness.running.healing import watch_redundancy
from harness.wording.sentences import format_count
from harness.workloads.base import PreparesOnServer

PREPARE_TIMEOUT_S = 10.0
MAX_QUOTED_CHARS = 300
_ERROR_LINE = re.compile(
    r"(error|exception)\b|\b(fatal|panic|failed|cannot|can't|unable|invalid|denied)\b|\[E\]",
    re.IGNORECASE,
)


async def start(
    run: RunContext, protect: Callable[[RunContext], Awaitable[None]] | None = None
) -> None:
    """Start the servers, or connect to them and protect their data; then begin to record.

    Args:
        protect: Replaces the protection of existing data from the workload and the planned faults.
    """
    await start_servers(run, spare_full_servers)
    run.show_destination()
    await (protect(run) if protect else protect_existing_data(run, run.faults))
    await fit_to_servers(run)
    await restrict_advice(run)
    run.folder.write_record(build_run_record(run, started=True))
    why = data_loss_warning(run)
    if why is not None:
        run.tell(why)
    if hint := failover_hint(run.parts, run.follow_ups):
        run.emit(Hint(hint))
    begin_recording(run)


async def start_servers(
    run: RunContext, first: Callable[[RunContext], Awaitable[None]] | None = None
) -> None:
    """Start the servers, or connect to them. Raises `Unreachable` or `UsageError`.

    Args:
        first: Called once the environment is open, before the target contacts a server.
    """
    check_compatibility_options(run)
    run.folder.create()
    doing = "starting" if isinstance(run.env, CanStart) else "connecting to"
    run.begin("start", f"{doing} {format_count(len(run.env.nodes), 'node')}")
    run.undo.callback(shutil.rmtree, run.folder.path / "data", ignore_errors=True)
    run.undo.push_async_callback(run.env.close)
    run.undo.push_async_callback(run.before_detaching.aclose)
    run.undo.push_async_callback(run.target.close)
    try:
        await run.env.open()
        record = build_run_record(run)
        run.folder.write_record(record)
        if first is not None:
            await first(run)
        await _start_database(run, record.target.warnings)
        if isinstance(run.env, Preloads):
            await run.env.check_preloaded()
    except ViolationAtStart:
        raise
    except EnvironmentFailed as e:
        raise Unreachable(str(e)) from e


async def _start_database(run: RunContext, warnings: Sequence[str]) -> None:
    """Start the database. If that fails, add the error from the log of the process concerned."""
    spare_future_replicas(run)
    try:
        await run.target.start()
    except DataAtRisk:
        raise
    except (EnvironmentFailed, UsageError) as e:
        for warning in warnings:  # no verdict will show it, and it may explain the failure
            run.tell(warning)
        if isinstance(run.env, CanStart):
            with contextlib.suppress(EnvironmentFailed):
                e.args = (f"{e}{quote_logged_error(str(e), await run.env.logs())}",)
        raise


def quote_logged_error(message: str, logs: Mapping[str, str | None]) -> str:
    """Return a suffix for `message` with the last error that the first process in it has logged.

    The end of a log is often no help, because a usage text or a shutdown follows the error.
    """
    process = next((word for word in re.findall(r"[\w-]+", message) if word in logs), "")
    for line in reversed((logs.get(process) or "").splitlines()):
        if _ERROR_LINE.search(line) and "WARNING" not in line:
            line = redact_evidence(line)
            text = (line.partition("# ")[2] or line).strip()[:MAX_QUOTED_CHARS]
            return "" if text in message else f"; {process} logged: {text}"
    return ""


def begin_recording(run: RunContext) -> None:
    """Open the history, unless it is open already."""
    if not run.records:
        run.folder.link_latest()
        run.open_history()
        run.undo.push(_history_closer(run))
        if watches_failovers(run):
            run.primaries.failovers = FailoverWatch(run.parts.system, run.now)


def _history_closer(run: RunContext) -> Callable[..., None]:
    """Return a callback that closes the history, without masking an error of the run."""

    def close(kind: type[BaseException] | None, *_: object) -> None:
        with contextlib.suppress(*[HistoryError] if kind is not None else []):
            try:
                run.note_observations()
            finally:
                run.recorder.close()

    return close


async def prepare(run: RunContext) -> None:
    """Check that the server supports the workload and --write-concern, and note its state."""
    run.undo.push_async_callback(_close_clients_and_clean_up, run)
    run.began_with_several_leaders = any(each.rival for each in run.target.topology().shards)
    # A new address is normal for a pod, so it does not excuse a failed recovery.
    if isinstance(run.env, CanRevive) and not isinstance(run.env, CanStart | ForwardsPorts):
        run.first_addresses = {name: run.env.control_address(name) for name in run.env.processes}
    workload = run.workload
    shard = run.target.topology().shards[0]  # the nodes of all shards run the same version
    if isinstance(workload, PreparesOnServer):
        try:
            await run.probes.ask_primary(shard, workload.prepare, PREPARE_TIMEOUT_S)
        except UsageError as e:
            raise ChoiceRefused(str(e), f"workload={run.spec.workload}") from e
    if run.concern is not None:
        await run.probes.ask_primary(shard, run.concern.require_server_support, PREPARE_TIMEOUT_S)
    await preserve_deployment(run, run.faults)
    await watch_redundancy(run)


async def connect(run: RunContext) -> None:
    """Connect the clients before the timed phase starts.

    Runs of Python models skip this step, so that connection setup is part of the test.
    """
    if not runs_models(run.env) and run.spec.client_processes is None:
        run.begin("connect", f"connecting {run.spec.concurrency} clients")
        await run.clients.connect()


async def _close_clients_and_clean_up(run: RunContext) -> None:
    await run.clients.close()
    if not isinstance(run.env, CanStart):
        await shielded(_clean_up(run))
    run.begin("stop")


async def _clean_up(run: RunContext) -> None:
    """Heal all faults and delete the run's keys on existing servers, even after an interrupt."""
    for ended in run.nemesis.faults_to_heal():
        f, value = invocation_of(ended)
        done = await run.nemesis.invoke(Op(0, run.now(), "invoke", NEMESIS, f, value))
        if done.error is not None:
            run.tell(f"could not heal the fault {ended.fault}: {done.error}")
    if run.faults and isinstance(run.env, CanPartition | CanCutClients):
        with contextlib.suppress(EnvironmentFailed):
            await run.parts.system.network.heal()
    if run.owns_keys:
        keys = [*run.keys, *run.workload.other_keys()]
        await run.probes.delete_keys(
            keys, key_prefix(run.env, run.folder.path, run.spec.key_prefix)
        )
