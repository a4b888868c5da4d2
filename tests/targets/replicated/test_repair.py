"""Tests that the harness reassigns slots that have lost their owner in a real cluster."""

import asyncio
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated_servers import SimulatedServers
from harness.topology import slot_of
from targets.replicated.cluster import Cluster
from tests.conftest import require_server_binary

pytestmark = pytest.mark.simulated_servers


def test_slots_without_an_owner_go_to_the_node_that_has_their_keys(nothing_left: Path) -> None:
    slot, empty = slot_of("{b}"), slot_of("{b}") + 1
    env = SimulatedServers(EnvironmentOptions(nodes=2, run_dir=nothing_left / "run", seed=1))
    options = TargetOptions(binary=str(require_server_binary("redis-7.0")), options={"shards": "2"})
    target = Cluster(env, options)

    async def main() -> None:
        try:
            await env.open()
            await target.start()
            ask = target.control.ask
            ids = {node: await ask(node, "CLUSTER", "MYID") for node in env.nodes}
            # Split the slot's keys between its owner n1 and n2, as an interrupted migration would.
            await target.control.ask_all(
                "n1", ("SET", "{b}1", "one"), ("SET", "{b}2", "two"), ("SET", "{b}0", "zero")
            )
            await ask("n2", "CLUSTER", "SETSLOT", slot, "IMPORTING", ids["n1"])
            for key, value in (("{b}2", "an old copy"), ("{b}3", "three")):
                await target.control.ask_all("n2", ("ASKING",), ("SET", key, value))
            await ask("n2", "CLUSTER", "SETSLOT", slot, "STABLE")
            await ask("n1", "CLUSTER", "DELSLOTS", slot, empty)
            async with asyncio.timeout(60):
                while not target.repairs:
                    await asyncio.sleep(0.1)
            (repair,) = target.repairs
            assert (repair.slots, repair.node) == (2, "n1")
            assert repair.until - repair.since >= 5 * 10**9
            await target.settle(10)
            async with asyncio.timeout(60):
                while await target.keys_in("n2", [slot]):
                    await asyncio.sleep(0.1)
            values = await target.control.ask_all("n1", *(("GET", f"{{b}}{i}") for i in (1, 2, 3)))
            assert values == ["one", "two", "three"]
            assert await target.owners("n1") == await target.owners("n2")
            # Make n2 forget the slot's owner. While n2 imports the slot, it ignores gossip about
            # the owner.
            await target.control.ask_all(
                "n2",
                ("CLUSTER", "DELSLOTS", slot),
                ("CLUSTER", "SETSLOT", slot, "IMPORTING", ids["n1"]),
            )
            async with asyncio.timeout(60):
                while len(target.repairs) < 2:
                    await asyncio.sleep(0.1)
            assert (target.repairs[1].slots, target.repairs[1].node) == (1, "n2")
            assert target.repairs[1].known
            async with asyncio.timeout(60):  # a repair is recorded before it is complete
                while await target.owners("n1") != await target.owners("n2"):
                    await asyncio.sleep(0.1)
        finally:
            await target.close()
            await env.close()

    env.run(main())
