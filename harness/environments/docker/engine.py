"""Access to the Docker engine. The SDK's calls block, so they run in threads."""

import asyncio
import contextlib
import os
import platform
import socket
import sys
import threading
from collections.abc import Callable, Iterable
from typing import Any

from harness.environments.docker.context import EngineChoice, current_engine
from harness.environments.guard import journal_directory
from harness.environments.shell import LocalShell, NamespaceGone, require_programs, root_prefix
from harness.errors import USE_LINUX, EnvironmentFailed, UsageError
from harness.inputs.search_path import python_command

RUN_LABEL = "harness.run"  # the Docker label that holds the run's id
PROCESS_LABEL = "harness.process"  # the Docker label that holds the process's name
OWNER_LABEL = "harness.owner"  # the Docker label for the machine and user who must clean up
CALL_TIMEOUT_S = 30
CLEAN_MODULE = "harness.environments.docker.clean"  # the module that cleans up after a run
# The command that runs the harness's own image on the Docker engine's machine, with access to that
# machine's processes and network. /tmp is a persistent volume, so that the next run can clean up
# after a killed run.
RUN_ON_ENGINE_HOST = (
    "docker run --rm --pid host --network host "
    "--cap-add NET_ADMIN --cap-add SYS_ADMIN --cap-add SYS_PTRACE "
    "--volume /var/run/docker.sock:/var/run/docker.sock --volume harness:/tmp "
    '--volume "$PWD:$PWD" --workdir "$PWD" harness'
)
_USE_IMAGE = (
    "run the harness there from its Docker image, which `docker build --tag harness .` builds in "
    f"its source folder (see docs/reference/environments.md): {RUN_ON_ENGINE_HOST} run …"
)


def owner_id() -> str:
    """Return a value that distinguishes this user and machine on a shared Docker engine."""
    return f"{platform.node()}:{journal_directory()}"


def _variables_for(engine: EngineChoice) -> dict[str, str]:
    """Return all environment variables that select an engine. An empty value means unset."""
    tls = {name: os.environ.get(name, "") for name in ("DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH")}
    return {"DOCKER_HOST": engine.address, **tls}


def clean_command(engine: EngineChoice, *arguments: str, module: str = CLEAN_MODULE) -> list[str]:
    """Return the command that cleans up after a run.

    The command includes the engine's address, because a later run that executes it may be
    configured for another engine.
    """
    variables = [f"{name}={value}" for name, value in _variables_for(engine).items()]
    return ["env", *variables, *python_command(module, *arguments)]


def connect(engine: EngineChoice | None = None) -> Any:
    """Connect to an engine, by default that of the `docker` command. Raises `UsageError`."""
    import docker
    from docker.errors import DockerException

    from harness.environments.docker.tls import create_tls_client

    variables = _variables_for(engine or current_engine())
    try:
        if variables["DOCKER_TLS_VERIFY"] or variables["DOCKER_CERT_PATH"]:
            client = create_tls_client(variables, CALL_TIMEOUT_S)
        else:
            client = docker.from_env(timeout=CALL_TIMEOUT_S, environment=variables)
        client.ping()
    except (DockerException, OSError) as e:
        raise UsageError(
            f"cannot connect to Docker; start dockerd, or set DOCKER_HOST ({_first_line(e)})"
        ) from e
    return client


def remote_engine_error(reason: str) -> UsageError:
    """Return the error for an engine that does not run on this machine."""
    return UsageError(
        f"{reason}: the Docker engine runs on another machine or in a virtual machine; {_USE_IMAGE}"
    )


def has_local_gateway(gateways: Iterable[str]) -> bool:
    """Return whether a Docker network's gateway is on this machine; True without gateways."""
    addresses = [each for each in gateways if each]
    for gateway in addresses:
        family = socket.AF_INET6 if ":" in gateway else socket.AF_INET
        with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            # succeeds only for an address of this machine
            probe.bind((gateway, 0))
            return True
    return not addresses


def require_tools() -> None:
    """Raise `UsageError` unless this machine can partition containers."""
    if sys.platform != "linux":
        raise UsageError(
            f"injecting faults into containers requires Linux; {USE_LINUX}, or, to test the "
            f"containers of Docker Desktop, {_USE_IMAGE}"
        )
    require_programs("nft", "nsenter")
    try:
        root_prefix()
    except UsageError as e:
        raise UsageError(
            f"--env docker injects network faults inside the network namespaces of containers: {e}"
        ) from e


async def in_thread[T](call: Callable[..., T], *args: Any, **kwargs: Any) -> T:
    """Run a blocking Docker SDK call in a thread. Raises `EnvironmentFailed`."""
    from docker.errors import DockerException

    running = asyncio.ensure_future(asyncio.to_thread(call, *args, **kwargs))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:  # let the call finish, so that cleanup finds what it creates
        await asyncio.wait([running], timeout=CALL_TIMEOUT_S)
        raise
    except (DockerException, OSError) as e:
        raise EnvironmentFailed(f"Docker: {_first_line(e)}") from e


def _first_line(e: Exception) -> str:
    return (str(e).strip().splitlines() or [type(e).__name__])[0][:300]


async def state_of(container: Any) -> str:
    """Return a container's state: `running`, `paused` or `dead`."""
    await in_thread(container.reload)
    status = container.attrs["State"]["Status"]
    return {"running": "running", "paused": "paused"}.get(status, "dead")


class ContainerShell:
    """Runs scripts in a container's current network namespace, which changes on each restart."""

    def __init__(self, container: Any) -> None:
        self._container = container

    async def run(self, script: str) -> str:
        await in_thread(self._container.reload)
        pid = self._container.attrs["State"]["Pid"]
        if not pid:
            raise NamespaceGone(f"container {self._container.name} is not running")
        return await LocalShell(*root_prefix(), "nsenter", "-t", str(pid), "-n").run(script)


async def shell_of(container: Any, address: str) -> ContainerShell:
    """Return a shell in the network namespace of a running container.

    Raises `EnvironmentFailed`, or `UsageError` if the engine is not on this machine.
    """
    shell = ContainerShell(container)
    try:
        interfaces = await shell.run("ip -o address show\n")
    except EnvironmentFailed as e:
        raise EnvironmentFailed(
            f"cannot enter the network namespace of container {container.name}: {e}"
        ) from e
    # The pid is from the engine's machine. If that is another machine, the local namespace with
    # that pid lacks the container's address.
    if f" {address}/" not in interfaces:
        raise remote_engine_error(
            f"the process of container {container.name} is not on this machine"
        )
    return shell


class ExitWatcher:
    """Watches the engine's events for containers that exit.

    `on_exit` is called on the event loop with the container's id and its exit code, which is
    negative for a signal.
    """

    def __init__(self, client: Any, label: str, on_exit: Callable[[str, int], None]) -> None:
        self._client = client
        self._on_exit = on_exit
        self._label = label
        self._stream: Any = None

    def open(self) -> None:
        loop = asyncio.get_running_loop()
        filters = {"event": "die", "label": self._label}
        self._stream = self._client.api.events(filters=filters, decode=True)

        def watch() -> None:
            try:
                for event in self._stream:
                    code = int(event["Actor"]["Attributes"].get("exitCode", -1))
                    # Docker reports death by signal N as 128 + N; convert it to -N.
                    number = 128 - code if code > 128 else code
                    loop.call_soon_threadsafe(self._on_exit, event["Actor"]["ID"], number)
            except Exception:  # the stream, the engine or the event loop was closed
                return

        threading.Thread(target=watch, name="docker-events", daemon=True).start()

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
