"""Executes a scenario of `scenarios.toml` with two copies of `probe.c`, in one environment.

A step is a command of the probe after `server` or `client`, or one of these:

    cut [server>client]   blocks both directions, or one
    heal, silence         heals the partition; blocks the existing connection, as `half-open` does
    pause, kill           pauses or kills the server
    power, boot           cuts the power of the server's host, or restores it
    wait SECONDS
"""

import asyncio
from pathlib import Path

from harness.environments.local import LocalEnvironment
from harness.environments.netns import NetnsEnvironment
from harness.environments.protocol import EnvironmentOptions, ProcessSpec
from harness.environments.shell import LocalShell
from harness.environments.simulated_servers import SimulatedServers
from harness.simulation.sandbox import outside_sandbox

SERVER, CLIENT = "n1", "n2"
NODES = {"server": SERVER, "client": CLIENT}
CONNECT = ("server listen 511", "client connect 9000", "server accept")
TIMEOUT_S = 120


class Probes:
    """A server and a client, between which a subclass's environment injects faults."""

    environment: type

    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.env = self.environment(EnvironmentOptions(nodes=2, run_dir=folder / "run", seed=1))

    def results(self, scenario: dict) -> list[str]:
        """Return the results of the steps that end with a question mark."""
        steps = [*(CONNECT if scenario.get("connected", True) else ()), *scenario["steps"]]
        results = []

        async def main() -> None:
            try:
                await self.env.open()
                await self.start(SERVER, self.env.control_address(SERVER))
                await self.start(CLIENT, self.env.address(SERVER, seen_from=CLIENT))
                async with asyncio.timeout(TIMEOUT_S):
                    for step in steps:
                        name, *arguments = step.removesuffix(" ?").split()
                        result = await getattr(self, name)(*arguments)
                        if step.endswith("?"):
                            results.append(result)
            finally:
                await self.env.close()

        for node in NODES.values():
            (self.folder / node).touch()
        self.env.run(main())
        return results

    async def start(self, node: str, address: tuple[str, int]) -> None:
        argv = [self.program, self.folder / node, *map(str, address)]
        await self.env.start(ProcessSpec(name=node, node=node, argv=argv))

    async def send(self, node: str, *command: str) -> str:
        async def printed() -> list[str]:
            return ((await self.env.logs())[node] or "").split("\n")[:-1]

        count = len(await printed())
        with outside_sandbox(), (self.folder / node).open("a") as commands:
            print(*command, file=commands)
        while len(lines := await printed()) == count:
            await asyncio.sleep(0.02)
        return lines[-1]

    async def server(self, *command: str) -> str:
        return await self.send(SERVER, *command)

    async def client(self, *command: str) -> str:
        return await self.send(CLIENT, *command)

    async def wait(self, seconds: str) -> None:
        await asyncio.sleep(float(seconds))

    async def cut(self, *directions: str) -> None:
        pairs = (each.split(">") for each in directions or ("server>client", "client>server"))
        await self.env.network.apply({NODES[b]: frozenset({NODES[a]}) for a, b in pairs})

    async def heal(self) -> None:
        await self.env.network.apply({})

    async def silence(self) -> None:
        await self.env.network.silence([(CLIENT, SERVER)], silent=True)

    async def kill(self) -> None:
        await self.env.kill(SERVER)

    async def pause(self) -> None:
        await self.env.pause(SERVER)

    async def power(self) -> None:
        await self.env.power_off([SERVER])

    async def boot(self) -> None:
        with outside_sandbox():
            (self.folder / SERVER).write_text("")
        await self.start(SERVER, self.env.control_address(SERVER))


class ThroughProxy(Probes):
    environment = LocalEnvironment

    async def power(self) -> None:
        await self.env.kill(SERVER, drop_held=True)  # as `power_off` does, which also needs a disk


class InSimulator(Probes):
    environment = SimulatedServers


class OnLinux(Probes):
    """Real TCP. A power failure replaces the server's network namespace, with all its sockets."""

    environment = NetnsEnvironment

    @property
    def namespace_and_device(self) -> tuple[str, str]:
        number = self.env.control_address(SERVER)[0].split(".")[2]
        return f"harness{number}-{SERVER}", f"h{number}p2"

    async def power(self) -> None:
        namespace, device = self.namespace_and_device
        await LocalShell().run(
            f"set -e; ip netns add {namespace}-off\n"
            f"ip -n {namespace} link set {device} netns {namespace}-off"
        )
        await self.env.kill(SERVER)

    async def boot(self) -> None:
        namespace, device = self.namespace_and_device
        await LocalShell().run(
            f"set -e; ip netns del {namespace}; ip netns add {namespace}\n"
            f"ip -n {namespace}-off link set {device} netns {namespace}\n"
            f"ip -n {namespace} address add {self.env.control_address(SERVER)[0]}/24 dev {device}\n"
            f"ip -n {namespace} link set {device} up"
        )
        await super().boot()
