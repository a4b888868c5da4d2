"""Partitions by kernel firewall rules, between processes that have their own addresses."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from harness.environments.network.firewall import Endpoint
from harness.environments.network.kernel import KernelNetwork, Location
from harness.errors import EnvironmentFailed


class ShellWithForeignQdisc:
    """A fake shell of a host whose tc queueing discipline was configured by someone else."""

    def __init__(self) -> None:
        self.scripts: list[str] = []

    async def run(self, script: str) -> str:
        if "tc qdisc add" in script:
            raise EnvironmentFailed("the queue of eth0 is configured by somebody else")
        self.scripts.append(script)
        return ""


def test_the_cluster_bus_can_be_partitioned_on_its_own() -> None:
    async def main() -> None:
        network, shell = KernelNetwork(AsyncMock(), ["c1"], "harness_t"), ShellWithForeignQdisc()
        for i, node in enumerate(("n1", "n2"), 1):
            end = Endpoint(addresses=(f"10.0.0.{i}",))
            await network.register_location(
                node, Location(zone=node, shell=shell, end=end, ports={"bus": 16379})
            )
        await network.apply({"n2/bus": frozenset({"n1/bus"})})
        drops = [line for line in shell.scripts[-1].splitlines() if line.endswith("drop")]
        assert [line.split("saddr ")[1].split(" counter")[0] for line in drops] == [
            "10.0.0.1 tcp dport { 16379 }",
            "10.0.0.1 tcp sport { 16379 }",
        ]

    asyncio.run(main())


def test_a_link_that_cannot_be_slowed_down_can_still_be_partitioned() -> None:
    async def main() -> None:
        network, shell = KernelNetwork(AsyncMock(), ["c1"], "harness_t"), ShellWithForeignQdisc()
        for i, node in enumerate(("n1", "n2"), 1):
            end = Endpoint(addresses=(f"10.0.0.{i}",))
            await network.register_location(node, Location(zone=node, shell=shell, end=end))
        with pytest.raises(EnvironmentFailed, match="somebody else"):
            await network.shape("n1", "n2", delay_s=1)
        await network.apply({"n2": frozenset({"n1"})})
        assert "drop" in shell.scripts[-1]

    asyncio.run(main())
