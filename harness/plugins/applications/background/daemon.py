"""The process in which a database runs for `harness up` or for the pytest fixture.

It reads a `LaunchRequest` from its parent, and reports the startup in lines of JSON. After that, it
is controlled only through `http_api`.

    {"progress": "starting 3 nodes"}     {"error": ["UsageError", "…"]}     {"ready": …}

However this process exits, the environment's cleanup process stops the servers that it started.
"""

import asyncio
import contextlib
import json
import os
import secrets
import shutil
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import uvicorn

from harness import errors, pipeline
from harness.db import TARGETS
from harness.environments.protocol import ServesApplications
from harness.errors import EnvironmentFailed, HarnessError, Unreachable, UsageError
from harness.history.record import Plan
from harness.inputs.known_secrets import conceal
from harness.inputs.user_errors import describe_exception, locate_user_error
from harness.plugins.applications.background import unrecorded
from harness.plugins.applications.background.controller import FaultController
from harness.plugins.applications.background.fixture_controller import FixtureController
from harness.plugins.applications.background.http_api import application
from harness.plugins.applications.background.launcher import LaunchRequest
from harness.plugins.applications.background.state_file import (
    DatabaseState,
    StateFile,
    boot_id,
    clean_up_killed,
)
from harness.plugins.applications.proxy.faults import watch_application
from harness.plugins.applications.proxy.gateway import admit_applications
from harness.plugins.applications.running.consent import protect_from_requests
from harness.plugins.applications.running.phases import RecordingWorkload, recording_phases
from harness.printing import echo
from harness.registry import load
from harness.results import Run, plan_run
from harness.running.building.assembly import assemble, redacting_run
from harness.running.context import RunContext
from harness.running.events import print_messages
from harness.running.execution.consent import (
    possible_faults,
    spare_full_servers,
    spare_future_replicas,
)
from harness.running.execution.preservation import preserve_deployment
from harness.running.healing import await_recovery
from harness.spec import APPLICATION

LOOPBACK = "127.0.0.1"
READY_TIMEOUT_S = STOP_TIMEOUT_S = 60.0
GRACE_S = 10  # time for the requests that are in flight at shutdown to finish
# interval between checks that the processes needed to inject and heal faults still run
POLL_S = 0.25


class ParentPipe:
    """The pipe on which the daemon reports its startup to the parent process."""

    def __init__(self) -> None:
        self._output = os.fdopen(os.dup(1), "w", encoding="utf-8")
        os.dup2(2, 1)  # the output of a user's target must not get into the pipe
        self.waiting = True

    def send(self, **message: Any) -> None:
        with contextlib.suppress(OSError, ValueError):  # the parent has exited, or `finish` ran
            self._output.write(json.dumps(message) + "\n")
            self._output.flush()

    def finish(self, **message: Any) -> None:
        """Send the last startup message to the parent process."""
        self.waiting = False  # set this first, since the parent may exit once it has the message
        self.send(**message)
        with contextlib.suppress(OSError):
            self._output.close()

    def fail(self, error: Exception) -> None:
        self.finish(error=_serialize_error(error))


def _serialize_error(error: Exception) -> tuple[str, str]:
    """Return an error's class name in `harness.errors` and its message.

    The traceback of an unexpected error is also printed.
    """
    if isinstance(error, HarnessError):
        known = next(kind for kind in type(error).__mro__ if hasattr(errors, kind.__name__))
        return known.__name__, str(error)
    traceback.print_exception(error)
    return HarnessError.__name__, locate_user_error(error) or describe_exception(error)


class ApiServer(uvicorn.Server):
    """Serves `http_api` on a free port, until `stop` is called or requested.

    Args:
        before_shutdown: Called at least once before the server begins to refuse connections.
    """

    def __init__(
        self, controller: FaultController, before_shutdown: Callable[[], None] = lambda: None
    ) -> None:
        self._before_shutdown = before_shutdown
        self.token = secrets.token_urlsafe()
        config = uvicorn.Config(
            application(controller, self.token, self.stop),
            log_level="warning",
            lifespan="off",
            timeout_graceful_shutdown=GRACE_S,
        )
        super().__init__(config)
        self._listener = socket.create_server((LOOPBACK, 0))
        self.url = f"http://{LOOPBACK}:{self._listener.getsockname()[1]}"

    def stop(self) -> None:
        self.should_exit = True

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        self._before_shutdown()
        await super().shutdown(sockets)

    async def serve_requests(self) -> None:
        with self._listener:
            await self.serve(sockets=[self._listener])
            self._before_shutdown()  # uvicorn 0.30 skips `shutdown` if it is stopped as it starts


# --- harness up


class BackgroundDatabase:
    """A database that outlives `harness up`, and records its clients' traffic until stopped.

    Args:
        file: The database's state file, already locked.
    """

    def __init__(self, launch: LaunchRequest, file: StateFile, parent: ParentPipe) -> None:
        self._launch, self._file, self._parent = launch, file, parent
        self._folder = plan_run(Path(launch.folder), launch.spec.directory_name)
        self._state = DatabaseState(run=str(self._folder.path), boot=boot_id())

    def run(self) -> None:
        """Run and check the database, and store the outcome for `harness down`."""
        self._update_state()
        try:
            pipeline.run(
                self._launch.spec,
                self._folder,
                plan=Plan(),
                password=self._launch.password,
                say=lambda text: self._parent.send(progress=text),
                phases=(unrecorded.configure_proxy, *recording_phases(self._recording_phase)),
            )
        except Exception as e:
            if not self._state.url:
                raise
            is_bug = not isinstance(e, HarnessError) and locate_user_error(e) is None
            trace = conceal("".join(traceback.format_exception(e))) if is_bug else ""
            # The results include a checker's exception, so `harness down` can show them all.
            if self._folder.report.exists() and self._folder.read_results().error_code:
                for line in trace.splitlines():
                    echo(line, err=True)  # to logs/harness.log
                self._update_state(ended=True, traceback=trace)
            else:
                self._update_state(ended=True, traceback=trace, error=_serialize_error(e))
        else:
            self._update_state(ended=True)
        finally:
            if not self._state.url:  # a `harness down` may be waiting for the startup
                why = f"database {self._file.name!r} failed to start; `harness up` reports why"
                self._update_state(ended=True, error=(Unreachable.__name__, why))

    def _update_state(self, **fields: Any) -> None:
        self._state = msgspec.structs.replace(self._state, **fields)
        self._file.write(self._state)

    async def _recording_phase(self, run: RunContext) -> None:
        run.begin("attend", "waiting for the database to accept writes")
        _, error = await await_recovery(run, run.env.now(), READY_TIMEOUT_S)
        if error is not None:
            raise Unreachable(error)
        await preserve_deployment(run, possible_faults(run))
        with (run.folder.path / "logs" / "harness.log").open("ab") as log:
            os.dup2(log.fileno(), 2)
        workload = run.workload
        serving = (
            workload.recording if isinstance(workload, RecordingWorkload) else unrecorded.serving
        )
        async with serving(run):
            await self._serve(run, FaultController(run))

    async def _serve(self, run: RunContext, controller: FaultController) -> None:
        """Serve the HTTP API until a request or a signal stops the database."""
        await controller.status()  # if this fails, the startup fails
        # A client whose connection is refused reads the state file to learn why, so `ending` must
        # be set before the port closes.
        server = ApiServer(controller, lambda: self._update_state(ending=True))
        # uvicorn handles these signals only while it serves, and raises them again afterwards.
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: server.stop())
        self._update_state(url=server.url, token=server.token)
        self._parent.finish(ready=True)
        watchdog = asyncio.create_task(_watch_auxiliary_processes(run, server.stop))
        await server.serve_requests()
        await controller.close()
        controller.save_fault_plan()
        if watchdog.done():
            await watchdog
        watchdog.cancel()


async def _watch_auxiliary_processes(run: RunContext, stop: Callable[[], None]) -> None:
    """Stop the database if a process exits that is needed to inject or heal faults.

    Raises `EnvironmentFailed` in that case.
    """
    lost: list[str] = []
    while not lost:
        await asyncio.sleep(POLL_S)
        lost = await run.env.helpers_ended()
    stop()
    raise EnvironmentFailed(
        f"{' and '.join(lost)} exited unexpectedly, so the database was stopped"
    )


def _clean_up_previous(file: StateFile, previous: DatabaseState) -> str:
    """Clean up after a database that stopped without `harness down`; return a message about it."""
    if not previous.ended:
        return clean_up_killed(file, previous)
    if previous.error is not None:
        return f"an earlier database {file.name!r} failed: {previous.error[1]}; see {previous.run}"
    return f"an earlier database {file.name!r} has stopped; its results are in {previous.run}"


def _run_background(name: str, launch: LaunchRequest, parent: ParentPipe) -> None:
    def interrupt_if_abandoned() -> None:
        # Standard input ends when the parent exits. If it exits during startup, no process waits
        # for this database.
        sys.stdin.read()
        if parent.waiting:
            os.kill(os.getpid(), signal.SIGINT)

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    threading.Thread(target=interrupt_if_abandoned, daemon=True).start()
    file = StateFile(name)
    is_claimed = file.claim()
    if is_claimed and (previous := file.read()) is not None:
        is_claimed = file.renew()
        parent.send(progress=f"{_clean_up_previous(file, previous)}\n")
    if not is_claimed:
        raise UsageError(
            f"database {name!r} is already running; reuse it with `harness up --reuse`, "
            "or stop it with `harness down`"
        )
    try:
        BackgroundDatabase(launch, file, parent).run()
    except BaseException:
        file.remove()
        raise


# --- the pytest fixture


class _FixtureServer(ApiServer):
    """The HTTP API server of a database that the pytest fixture started."""

    def handle_exit(self, *_: object, **__: object) -> None:
        """Ignore signals: the fixture's database stops only when its standard input ends."""


def _run_fixture(launch: LaunchRequest, parent: ParentPipe) -> None:
    # Only the end of standard input stops this database. That also happens if pytest is killed.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    spec, target = launch.spec, load(TARGETS, launch.spec.target)
    if not target.protocol and spec.workload not in target.clients:
        spec = msgspec.structs.replace(spec, workload=APPLICATION)  # which needs no client
    parts = assemble(spec, Path(launch.folder), password=launch.password)
    if parts.env.simulated:
        raise UsageError(
            "a database for your own tests needs real servers; the simulated environment is "
            "not supported"
        )
    if isinstance(parts.env, ServesApplications):
        admit_applications(parts.env, None)
    parent.send(ready=True)
    if sys.stdin.readline():  # the parent sends a line when the fixture's `with` block begins
        run = RunContext(parts, Run(Path(launch.folder)), [print_messages])
        with redacting_run(run.folder.path):
            asyncio.run(_run_until_eof(run, parent))


async def _run_until_eof(run: RunContext, parent: ParentPipe) -> None:
    controller = FixtureController(run)
    serving = asyncio.create_task(_start_and_serve(run, controller, parent))
    await asyncio.to_thread(sys.stdin.read)
    serving.cancel()
    run.undo.callback(shutil.rmtree, run.folder.path / "data", ignore_errors=True)
    run.undo.push_async_callback(run.env.close)
    run.undo.push_async_callback(run.target.close)
    async with asyncio.timeout(STOP_TIMEOUT_S), run.undo:
        await asyncio.wait([serving])
        await controller.close(cancel=True)


async def _start_and_serve(
    run: RunContext, controller: FaultController, parent: ParentPipe
) -> None:
    try:
        run.folder.path.mkdir(parents=True, exist_ok=True)
        await unrecorded.configure_proxy(run)
        await run.env.open()
        await watch_application(run.env, tester=os.getppid())
        await spare_full_servers(run)
        spare_future_replicas(run)
        await run.target.start()
        run.show_destination()
        await protect_from_requests(run)
        await preserve_deployment(run, possible_faults(run))
        server = _FixtureServer(controller)
    except Exception as e:
        parent.fail(e)
    else:
        parent.finish(ready=[server.url, server.token, list(run.env.nodes)])
        await server.serve_requests()


def main() -> None:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    launch = msgspec.convert(json.loads(sys.stdin.readline()), LaunchRequest)
    parent = ParentPipe()
    try:
        if launch.name is None:
            _run_fixture(launch, parent)
        else:
            _run_background(launch.name, launch, parent)
    except Exception as e:
        if not parent.waiting:  # the pipe to the parent is closed, so let the error go to stderr
            raise
        parent.fail(e)
        sys.exit(1)


if __name__ == "__main__":
    main()
