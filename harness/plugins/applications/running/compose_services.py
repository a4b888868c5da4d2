"""Routes the Compose services of an application through the fault proxy, and releases them.

    python -m harness.plugins.applications.running.compose_services STATE

The services keep the servers' real names and addresses, so nothing that they cache becomes wrong
after the run. They are paused while the harness reads the initial and the final data. The guard
runs this module to release them, however the run ends.
"""

import asyncio
import contextlib
import secrets
import sys
import time
from collections.abc import AsyncIterator, Collection
from typing import Any, Final

import msgspec

from harness.environments.docker.base import ContainerEnvironment
from harness.environments.docker.containers import (
    COMPOSE_PROJECT,
    COMPOSE_SERVICE,
    addresses_of,
)
from harness.environments.docker.context import engine_to_attach
from harness.environments.docker.engine import (
    ContainerShell,
    ExitWatcher,
    clean_command,
    connect,
    in_thread,
    state_of,
)
from harness.environments.network.firewall import table_name
from harness.environments.real import RealTimeEnvironment
from harness.environments.shell import LocalShell, root_prefix
from harness.errors import EnvironmentFailed, UsageError
from harness.host import Address
from harness.plugins.applications.running import container_redirection as redirection

POLL_S: Final = 0.5
# While a service has taken a dead server's address, which must be exempt before the server returns.
FAST_POLL_S: Final = 0.02
RESET_GRACE_S: Final = 1.5  # the time in which a service that cannot reconnect is expected to exit
NORMAL_EXIT_CODES: Final = (0, -9, -15)  # `docker stop` and `docker restart` send these signals


class Diversion(msgspec.Struct):
    """The state that the guard needs to release the services.

    Attributes:
        table: The name of the nftables tables.
        servers: The addresses that are diverted.
        running: The ids of the services' containers that were running before the run.
    """

    project: str
    services: tuple[str, ...]
    table: str
    servers: list[Address] = []
    running: list[str] = []

    def includes(self, labels: dict[str, str]) -> bool:
        is_named = labels.get(COMPOSE_SERVICE) in self.services
        return is_named and labels.get(COMPOSE_PROJECT) == self.project

    async def containers(self, client: Any, *states: str) -> list[Any]:
        """Return the services' containers that are in one of Docker's `states`."""
        filters = {"label": f"{COMPOSE_PROJECT}={self.project}", "status": list(states)}
        found = await in_thread(client.containers.list, filters=filters, ignore_removed=True)
        return [each for each in found if self.includes(each.labels)]

    async def suspend(self, client: Any) -> None:
        """Pause the services, and reset their connections to the servers."""
        peers = " or ".join(f"dst {host}:{port}" for host, port in self.servers)
        script = f"ss -HtnK '{peers}' >/dev/null; ss -Htn state established '{peers}'"
        for container in await self.containers(client, "running"):
            try:
                await in_thread(container.pause)
                remaining = await ContainerShell(container).run(script)
            except EnvironmentFailed:
                if container in await self.containers(client, "running", "paused"):
                    raise
                continue  # the container has just exited
            if remaining:
                raise EnvironmentFailed(
                    f"cannot reset the connections of container {container.name} with `ss --kill`; "
                    "use a kernel with CONFIG_INET_DIAG_DESTROY"
                )

    async def resume(self, client: Any) -> list[str]:
        """Unpause the services. Start the containers that have failed, and return their names."""
        for container in await self.containers(client, "paused"):
            await in_thread(container.unpause)
        await asyncio.sleep(RESET_GRACE_S if self.running else 0)
        started = []
        for container in await self.containers(client, "exited"):
            if container.id in self.running and container.attrs["State"]["ExitCode"]:
                await in_thread(container.start)
                started.append(container.name)
        return started


class ApplicationServices:
    """The services of --application-service during a run.

    Attributes:
        failures: The exit code of each crash of a container.
    """

    def __init__(
        self, env: RealTimeEnvironment, processes: Collection[str], services: tuple[str, ...]
    ) -> None:
        place, table = env.given.place, table_name(f"services_{secrets.token_hex(4)}")
        if place.compose_project is None:
            raise UsageError("--application-service requires --compose-project")
        self.failures: list[int] = []
        self._engine = env.engine if isinstance(env, ContainerEnvironment) else engine_to_attach()
        self._env, self._processes, self._client = env, processes, connect(self._engine)
        self._state = Diversion(place.compose_project, services, table)
        self._bridges: list[redirection.Bridge] = []
        self._proxy_addresses: dict[str, Address] = {}  # by process
        self._server_hosts: dict[str, list[str]] = {}  # the last known addresses, by process
        self._seen: set[str] = set()  # the ids of the services' containers
        self._rules = ""
        self._poll_s = POLL_S
        self._began_unix_s = time.clock_gettime(time.CLOCK_REALTIME)

    async def divert(self, *, must_run: bool) -> None:
        """Suspend the services, and divert their future connections. Raises `UsageError`."""
        self._bridges = await redirection.list_bridges(LocalShell())
        for process in self._processes:
            host, _ = self._env.control_address(process)
            gateway = next((str(b.address.ip) for b in self._bridges if b.reaches(host)), None)
            if gateway is None:
                raise UsageError(f"--application-service: {host} must be on a bridge network")
            port = await self._env.proxy.send_command(
                "diverted", source=self._env.client_hosts[0], sink=process, host=gateway
            )
            self._proxy_addresses[process] = gateway, port
        containers = await self._state.containers(self._client, "running", "restarting", "paused")
        await self._validate(containers, must_run=must_run)
        self._state.running = [each.id for each in containers]
        await self._suspend()

    async def _validate(self, containers: list[Any], *, must_run: bool) -> None:
        servers = {self._env.control_address(process)[0] for process in self._processes}
        missing = set(self._state.services) - {each.labels[COMPOSE_SERVICE] for each in containers}
        if missing and must_run:
            raise UsageError(
                f"--application-service {min(missing)}: project {self._state.project} runs no such "
                "service; start it, or pass the command that starts it as --application"
            )
        for container in containers:
            where = f"--application-service: container {container.name}"
            state = await state_of(container)
            if servers.intersection(addresses_of(container)):
                raise UsageError(f"{where} is part of the database; name a client's service")
            if state == "paused":
                raise UsageError(f"{where} is paused; unpause it")
            if state == "running" and not addresses_of(container):
                raise UsageError(f"{where} has no address of its own; remove its network_mode")

    async def _suspend(self) -> None:
        rules = await self._prepare_rules(accepts=False)
        await self._state.suspend(self._client)  # first, so that the resets reach the servers
        await self._install(rules)

    async def _prepare_rules(self, *, accepts: bool) -> str:
        """Return the rules for the current containers, after registering their removal."""
        servers = {process: self._env.control_address(process) for process in self._processes}
        own, exempt = set[str](), set[str]()
        for container in await in_thread(self._client.containers.list, sparse=True):
            hosts = sorted(addresses_of(container))
            if self._state.includes(container.attrs["Labels"] or {}):
                self._seen.add(container.id)
                own.update(hosts)
            else:
                exempt.update(hosts)
                self._server_hosts |= {p: hosts for p, (ip, _) in servers.items() if ip in hosts}
        routes = {
            (host, port): self._proxy_addresses[process]
            for process, (first, port) in servers.items()
            for host in self._server_hosts.get(process, [first])
        }
        if list(routes) != self._state.servers:
            self._state.servers = list(routes)
            release = clean_command(
                self._engine, msgspec.json.encode(self._state).decode(), module=__name__
            )
            await self._env.guard.register("application services", release)
        exempt |= {host for host, _ in routes} - own  # a dead server returns to its address
        self._poll_s = FAST_POLL_S if any(host in own for host, _ in routes) else POLL_S
        table = self._state.table
        return redirection.ruleset(table, self._bridges, routes, exempt, accepts=accepts)

    async def _install(self, rules: str) -> None:
        if rules != self._rules:
            await _nft(rules)
            self._rules = rules

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Let the services use the database during the block."""
        await self._install(await self._prepare_rules(accepts=True))
        await self._state.resume(self._client)
        exits = ExitWatcher(self._client, f"{COMPOSE_PROJECT}={self._state.project}", self._on_exit)
        exits.open()
        following = asyncio.create_task(self._follow_containers())
        try:
            yield
        finally:
            following.cancel()
            await asyncio.to_thread(exits.close)
            await asyncio.wait([following])
            await self._suspend()
        if not following.cancelled():
            following.result()

    async def _follow_containers(self) -> None:
        while True:
            await asyncio.sleep(self._poll_s)
            await self._install(await self._prepare_rules(accepts=True))

    def _on_exit(self, container: str, code: int) -> None:
        if container in self._seen and code not in NORMAL_EXIT_CODES:
            self.failures.append(code)

    async def output(self) -> bytes:
        """Return what the services have logged during the run."""
        output = b""
        for container in sorted(self._seen):
            with contextlib.suppress(EnvironmentFailed):  # removed, or its log cannot be read
                output += await in_thread(
                    self._client.api.logs, container, since=self._began_unix_s
                )
        return output

    def close(self) -> None:
        self._client.close()


async def _nft(commands: str) -> str:
    return await LocalShell(*root_prefix()).run(f"nft -f - <<'RULES'\n{commands}\nRULES\n")


async def release(state: Diversion) -> str | None:
    """Make the services connect directly again. Return a reason to run this again, or None."""
    try:
        if state.table in await _nft("list tables"):
            with contextlib.suppress(EnvironmentFailed, UsageError):  # remove the rules regardless
                await state.suspend(connect(engine_to_attach()))
            await _nft(redirection.removal(state.table))
    finally:
        started = await state.resume(connect(engine_to_attach()))
    # A service may exit again until the guard has restored the database too.
    return f"{', '.join(started)} exited and had to be started again" if started else None


if __name__ == "__main__":
    sys.exit(asyncio.run(release(msgspec.json.decode(sys.argv[1], type=Diversion))))
