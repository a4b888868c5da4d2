"""A simulated transaction log with client processes, for tests."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from harness.simulation.link import Delays
from harness.simulation.process import Process
from harness.simulation.world import World
from targets.memorydb_py.log.client import LogClient
from targets.memorydb_py.log.interface import ZERO, Batch, Id
from targets.memorydb_py.log.service import AzSettings, serve_az
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

AZS = ("az1", "az2", "az3")
MS = 1_000_000


class Logs:
    """A simulated transaction log with three log replicas (AZs) and some log clients.

    The AZs run on the machines m1 to m3. The clients ("users") u1, u2, ... run on w1, w2, ....
    """

    names_of_logs: Sequence[str] = ("s1",)

    def __init__(
        self, seed: object, users: int = 2, thresholds: Thresholds = DEFAULTS, **world_options: Any
    ) -> None:
        self.thresholds = thresholds
        self.world = World(seed, delays=world_options.pop("delays", Delays()), **world_options)
        self.azs: dict[str, Process] = {}
        self.clients: dict[str, LogClient] = {}
        self.lines: list[str] = []
        self.exits: list[tuple[str, int]] = []
        self.world.on_log = lambda p, text: self.lines.append(f"{p.name} {text}")
        self.world.on_exit = lambda p, code, expected: (
            None if expected else self.exits.append((p.name, code))
        )
        for i in range(3):
            self.world.add_machine(f"m{i + 1}")
        for i in range(users):
            self.world.add_machine(f"w{i + 1}")

    def run(self, scenario: Callable[[Logs], Awaitable[None]], *, begin: bool = True) -> None:
        """Run a scenario in the simulator. With `begin`, first start the log replicas and
        clients."""

        async def main() -> None:
            if begin:
                for az in AZS:
                    self.start(az, create=True)
                for user in [m for m in self.world.machines if m.startswith("w")]:
                    await self.user(f"u{user[1:]}", user)
            await scenario(self)

        self.world.run(main())

    def start(self, az: str, *, create: bool = False) -> None:
        async def main(host: Any) -> None:
            settings = AzSettings(
                azs=AZS, logs=self.names_of_logs, create=create, thresholds=self.thresholds
            )
            await serve_az(host, settings)

        machine = self.world.machines[f"m{az[2:]}"]
        self.azs[az] = self.world.start(az, machine, main)

    async def user(self, name: str, machine: str) -> LogClient:
        """Start a process that runs only a log client, and return that client."""

        async def main(host: Any) -> None:
            self.clients[name] = LogClient(host, AZS)
            await asyncio.Event().wait()

        self.world.start(name, self.world.machines[machine], main)
        while name not in self.clients:
            await asyncio.sleep(0.001)
        return self.clients[name]

    async def lose_azs(self, rng: random.Random, rounds: int, ways: Sequence[str]) -> None:
        """Fail and restore one random log replica (AZ) in each round.

        Args:
            ways: The failures to choose from: `kill`, `wipe` (kill and erase the disk), `power`
                (power loss), `cut` (isolate the AZ) or `half` (block its messages to one other AZ).
        """
        for _ in range(rounds):
            await asyncio.sleep(rng.random())
            az, way = rng.choice(AZS), rng.choice(ways)
            if way == "cut":
                self.cut(az)
            elif way == "half":
                self.world.cut([(az, rng.choice([other for other in AZS if other != az]))])
            elif way == "power":
                self.world.power_off(self.azs[az].machine)
            else:
                self.world.kill(self.azs[az])
                if way == "wipe":
                    self.wipe(az)
            await asyncio.sleep(rng.random())
            self.world.cut(())
            if self.azs[az].state == "dead":
                self.start(az)
            if way == "wipe":
                await asyncio.sleep(1.5)

    def now_ms(self) -> float:
        return self.world.loop.now_ns / MS

    def leader(self) -> str:
        """Return the log replica (AZ) that most recently logged that it became the Raft leader."""
        leaders = [line.split()[0] for line in self.lines if "leads the log" in line]
        return leaders[-1]

    def wipe(self, az: str) -> None:
        """Empty the disk of a log replica (AZ), which must be dead."""
        self.world.disk(az).wipe()

    def cut(self, *names: str) -> None:
        """Isolate the named processes from all log replicas and clients; heal other partitions."""
        processes = [*AZS, *self.clients]
        self.world.cut(
            pair
            for name in names
            for other in processes
            if other != name
            for pair in ((name, other), (other, name))
        )


def fail_if_trimmed(n: int) -> None:
    """Fail the test: a `trimmed` callback for a log that is never trimmed."""
    raise AssertionError(f"trimmed up to {n}")


def leadership_entry(after: Id, payload: bytes) -> Batch:
    """Return a batch whose one entry makes its sender the log's writer, in a new epoch.

    The entry follows the entry with the ID `after`.
    """
    return Batch(after.n + 1, after.n + 1, after.n + 1, payload)


def entries(after: Id, count: int, payload: bytes = b"x") -> Batch:
    """Return a batch of `count` entries that follow the ID `after`, in the same epoch."""
    return Batch(after.epoch, after.n + 1, after.n + count, payload)


__all__ = ["AZS", "ZERO", "Logs", "entries", "fail_if_trimmed", "leadership_entry"]
