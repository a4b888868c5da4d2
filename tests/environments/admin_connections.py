"""Partitions every link of a run, and verifies that the harness's admin connections still work.

    python -m tests.environments.admin_connections ENVIRONMENT FOLDER [OPTION=VALUE …]

The options are those of the environment, such as `hosts`, named like the fields of `Place`. This is
a separate program because some environments work only inside another network namespace.
"""

import asyncio
import sys
from pathlib import Path

from harness.db import TargetOptions
from harness.environments.protocol import EnvironmentOptions
from harness.inputs.deployment_options import Place
from harness.nemesis import grudges
from harness.registry import load


async def can_read(connection, timeout_s: float) -> bool:
    try:
        async with asyncio.timeout(timeout_s):
            await connection.call("GET", "nothing")
    except TimeoutError:
        return False
    return True


async def check_control_path(env, target) -> None:
    """Assert that admin commands reach every node while clients and replication are cut off."""
    client = target.open_to("n1", "c1")
    await client.open()
    assert await can_read(client, 5)
    everyone = [*env.processes, *env.client_hosts]
    await env.network.apply(grudges.split(*([name] for name in everyone)))
    try:
        await asyncio.sleep(0.5)
        for node in env.nodes:
            assert await target.control.role(node) is not None, f"{node} is cut off"
        assert not await can_read(client, 1), "the client still reaches n1"
        role = await target.control.role("n1")
        before = [int(offset) for _, _, offset in role[2]]
        await target.control.ask("n1", "SET", "control", "path")
        await asyncio.sleep(1)
        role = await target.control.role("n1")
        assert [int(offset) for _, _, offset in role[2]] == before, "replication continues"
        await target.promote("n2")
        assert await target.control.is_primary("n2"), "the control path does not reach n2"
        assert await env.logs() is not None
        stats = await env.network.stats()
        assert sum(stats[pair]["held_total"] for pair in (("n1", "n2"), ("n2", "n1"))) > 0
    finally:
        await env.network.apply({})
        await client.close()
    await target.repoint(env.nodes)
    await target.settle(20)
    assert await target.control.ask("n1", "GET", "control") is None, "n1 did not resync from n2"


async def main(env, target) -> None:
    await env.open()
    try:
        await target.start()
        await check_control_path(env, target)
    finally:
        await target.close()
        await env.close()
    print("the control path is free")


if __name__ == "__main__":
    name, folder, *options = sys.argv[1:]
    place = Place(**dict(option.split("=", 1) for option in options))
    count = len(place.hosts.split(",")) if place.hosts else 3
    made = load("harness.environments", name)(
        EnvironmentOptions(nodes=count, run_dir=Path(folder), faults=True, place=place)
    )
    redis = load("harness.targets", "redis")(made, TargetOptions())
    made.run(main(made, redis))
