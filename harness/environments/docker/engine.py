"""The Docker engine, by its SDK, whose calls block and run in threads."""

from __future__ import annotations

import asyncio
import contextlib
import os
import platform
import socket
import sys
import threading
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from harness.environments.guard import journals
from harness.environments.shell import LocalShell, ZoneGone, as_root, require
from harness.errors import EnvironmentFailed, UsageError
from harness.inputs.search_path import python_command

T = TypeVar("T")

RUN = "harness.run"  # label: the run
PROCESS = "harness.process"  # label: the process of the target
OWNER = "harness.owner"  # label: whose guards know of it
CALL_S = 30
CLEAN = "harness.environments.docker.clean"  # the program that takes back what a run did
# Runs the harness on the engine's machine, among its processes, from the project's own image, as
# if it were installed there. What a killed run has left is taken back by the next one: /tmp stays.
BESIDE = (
    "docker run --rm --pid host --network host "
    "--cap-add NET_ADMIN --cap-add SYS_ADMIN --cap-add SYS_PTRACE "
    "--volume /var/run/docker.sock:/var/run/docker.sock --volume harness:/tmp "
    '--volume "$PWD:$PWD" --workdir "$PWD" harness'
)


def owner() -> str:
    """Return what tells the runs of this user of this machine from others that use the engine."""
    return f"{platform.node()}:{journals()}"


def clean_command(*arguments: str) -> list[str]:
    """Return the command that takes back what a run did. It names the engine: whoever runs it later
    may use another one."""
    names = ("DOCKER_HOST", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH")
    engine = [f"{name}={os.environ[name]}" for name in names if name in os.environ]
    return ["env", *engine, *python_command(CLEAN, *arguments)]


def connect() -> Any:
    """Return a client of the engine that DOCKER_HOST names, or of the usual one. Raises
    `UsageError` if none answers."""
    import docker
    from docker.errors import DockerException

    try:
        client = docker.from_env(timeout=CALL_S)
        client.ping()
    except (DockerException, OSError) as e:
        raise UsageError(
            f"cannot connect to Docker; start dockerd, or set DOCKER_HOST ({_first_line(e)})"
        ) from e
    return client


def elsewhere(why: str) -> UsageError:
    """Return the error for an engine whose containers are out of reach."""
    return UsageError(
        f"{why}: the Docker engine runs on another machine or in a virtual machine; run the "
        f"harness there from its Docker image (see docs/environments.md): {BESIDE} run …"
    )


def ends_here(gateways: Iterable[str]) -> bool:
    """Return whether networks of the engine end at this machine, which has the addresses of their
    gateways then; also if they have none."""
    given = [each for each in gateways if each]
    for gateway in given:
        family = socket.AF_INET6 if ":" in gateway else socket.AF_INET
        with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((gateway, 0))
            return True
    return not given


def require_tools() -> None:
    """Raise `UsageError` if this machine lacks what cuts the links of containers."""
    if sys.platform != "linux":
        raise elsewhere("injecting faults into containers requires Linux")
    require("nft", "nsenter")
    try:
        as_root()
    except UsageError as e:
        raise UsageError(
            f"--env docker injects network faults inside the network namespaces of containers: {e}"
        ) from e


async def in_thread(call: Callable[..., T], *args: Any, **kwargs: Any) -> T:
    """Call the SDK in a thread. Raises `EnvironmentFailed`."""
    from docker.errors import DockerException

    running = asyncio.ensure_future(asyncio.to_thread(call, *args, **kwargs))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:  # what it makes must be there before anybody cleans up
        await asyncio.wait([running], timeout=CALL_S)
        raise
    except (DockerException, OSError) as e:
        raise EnvironmentFailed(f"Docker: {_first_line(e)}") from e


def _first_line(e: Exception) -> str:
    return (str(e).strip().splitlines() or [type(e).__name__])[0][:300]


async def state_of(container: Any) -> str:
    """Return `running`, `paused` or `dead`."""
    await in_thread(container.reload)
    status = container.attrs["State"]["Status"]
    return {"running": "running", "paused": "paused"}.get(status, "dead")


class ContainerShell:
    """Runs scripts in the network namespace of a container, whichever it has now: a container that
    was started again has a new one."""

    def __init__(self, container: Any) -> None:
        self._container = container

    async def run(self, script: str) -> str:
        await in_thread(self._container.reload)
        pid = self._container.attrs["State"]["Pid"]
        if not pid:
            raise ZoneGone(f"container {self._container.name} is not running")
        return await LocalShell(*as_root(), "nsenter", "-t", str(pid), "-n").run(script)


async def shell_of(container: Any, address: str) -> ContainerShell:
    """Return a shell in the network namespace of a running container. Raises `EnvironmentFailed`;
    `UsageError` if the engine is not on this machine."""
    shell = ContainerShell(container)
    try:
        there = await shell.run("ip -o address show\n")
    except EnvironmentFailed as e:
        raise EnvironmentFailed(
            f"cannot enter the network namespace of container {container.name}: {e}"
        ) from e
    if f" {address}/" not in there:
        raise elsewhere(f"the process of container {container.name} is not on this machine")
    return shell


class Deaths:
    """Watches for containers that end, by the engine's events. `ended`: is called on the event loop
    with the id of the container and its exit code, negative for a signal."""

    def __init__(self, client: Any, label: str, ended: Callable[[str, int], None]) -> None:
        self._client = client
        self._ended = ended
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
                    number = 128 - code if code > 128 else code
                    loop.call_soon_threadsafe(self._ended, event["Actor"]["ID"], number)
            except Exception:  # the stream was closed, or the engine is gone, or the loop is
                return

        threading.Thread(target=watch, name="docker-events", daemon=True).start()

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
