"""Helpers that build small simulations, with echo servers and clients, for tests."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from harness.simulation.link import Delays
from harness.simulation.process import Process
from harness.simulation.world import World

FIXED_1_MS_DELAYS = Delays(low_ns=1_000_000, high_ns=1_000_001, slow_per_1024=0)


def world(*machines: str, seed: object = 1, **options: Any) -> World:
    """Return a simulation with the given machines (default: a and b) and client host c1.

    The latency is 1 ms, unless `delays` is passed.
    """
    simulation = World(seed, delays=options.pop("delays", FIXED_1_MS_DELAYS), **options)
    for name in machines or ("a", "b"):
        simulation.add_machine(name)
    simulation.add_client_host("c1")
    return simulation


def start(w: World, name: str, main: Callable[[Any], Coroutine[Any, Any, None]]) -> Process:
    """Start `main` as a process on the machine of the same name."""
    return w.start(name, w.machines[name], main)


def elapsed_seconds(w: World) -> float:
    """Return the virtual time since the simulation started, in seconds."""
    return (w.loop.now_ns - 1000 * 10**9) / 1e9


class Echo(asyncio.Protocol):
    """Echoes every byte, and records the received data and how the connection ended."""

    made: list[Echo]

    def __init__(self) -> None:
        self.data = b""
        self.lost: list[Exception | None] = []
        self.eof = False

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.data += data
        self.transport.write(data)

    def eof_received(self) -> bool:
        self.eof = True
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost.append(exc)


class Sink(Echo):
    """Records the received bytes without replying."""

    def data_received(self, data: bytes) -> None:
        self.data += data


def server(protocol: type[Echo], made: list[Echo]) -> Callable[[Any], Coroutine[Any, Any, None]]:
    """Return a main function that accepts connections and adds their protocols to `made`."""

    def factory() -> Echo:
        made.append(protocol())
        return made[-1]

    async def main(host: Any) -> None:
        await (await host.serve(factory)).serve_forever()

    return main


async def connect(
    w: World, protocol: type[Echo] = Sink, name: str = "a", source: str = "c1"
) -> Any:
    """Connect from host `source` to process `name`, and return the client's protocol object."""
    _, client = await w.loop.create_connection(protocol, f"{name}@{source}", 6379)
    return client
