"""A machine without power sends nothing, whatever its kernel had yet to send."""

import asyncio
import random

import pytest

from harness.native._core import NANOS, RETRANSMIT_NS
from tests.simulation.worlds import Sink, connect, server, start, world
from tests.support.exploration import seeds

ON_THE_WIRE_S = 0.06  # the latency, and the time that a throttled link needs for one segment
SIZE = 50_000
SLOW_BYTES_PER_S = 40_000


def observed(client: Sink) -> tuple:
    return len(client.data), client.eof, len(client.lost)


def received_around_power_loss(rng: random.Random, obstacle: str, ending: str, *, is_off: bool):
    """Return what a client has observed just after its server's power loss, and much later."""
    w, accepted = world(seed=rng.random()), []

    async def main() -> tuple:
        process = start(w, "a", server(Sink, accepted))
        await asyncio.sleep(0.1)
        client = await connect(w)
        await asyncio.sleep(0.1)
        if "throttled" in obstacle:
            w.network.link("a", "c1").shape(0, 0, SLOW_BYTES_PER_S)
        if "cut" in obstacle:
            w.cut([("a", "c1")])
        if obstacle == "silenced":
            w.network.silence("c1", "a", silent=True)
        for _ in range(rng.randint(1, 4)):
            accepted[0].transport.write(b"x" * SIZE)
            await asyncio.sleep(rng.uniform(0, 0.05))
        if ending == "killed":
            w.kill(process)
        elif ending != "open":
            getattr(accepted[0].transport, ending)()
        await asyncio.sleep(rng.uniform(0, 0.2))
        if obstacle == "throttled, cut and healed":
            w.cut([])
        if is_off:
            w.power_off(w.machines["a"])
        # A healed link schedules the arrival of a retransmission at once, and cannot cancel it.
        await asyncio.sleep(ON_THE_WIRE_S + ("healed" in obstacle) * RETRANSMIT_NS / NANOS)
        before = observed(client)
        w.cut([])
        w.network.silence("c1", "a", silent=False)
        w.network.link("a", "c1").shape(0, 0, 0)
        await asyncio.sleep(30)
        return before, observed(client)

    return w.run(main())


@pytest.mark.parametrize("ending", ["open", "close", "abort", "killed"])
@pytest.mark.parametrize(
    "obstacle", ["cut", "silenced", "throttled", "throttled and cut", "throttled, cut and healed"]
)
def test_a_machine_without_power_sends_nothing(obstacle: str, ending: str) -> None:
    for seed in seeds(3):
        before, after = received_around_power_loss(
            random.Random(seed), obstacle, ending, is_off=True
        )
        assert after == before, seed
        before, after = received_around_power_loss(
            random.Random(seed), obstacle, ending, is_off=False
        )
        assert after != before, f"seed {seed}: with power, the rest arrives"
