"""Splits an application's processes together with the servers, and describes such a split."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from harness.environments.application_faults import ProxiesApplications
from harness.environments.protocol import Grudge
from harness.nemesis import grudges
from harness.nemesis.system import System
from harness.wording.sentences import join_with_and


def server_sides(grudge: Grudge, nodes: Sequence[str]) -> list[list[str]] | None:
    """Return the two groups into which a grudge splits all nodes, the smaller first.

    Returns None for any other grudge, such as a bridge, or one that leaves all nodes together.
    """
    groups = [sorted(each) for each in set(grudge.values())]
    counts = [sum(node in group for node in nodes) for group in groups]
    if len(groups) != 2 or grudge != grudges.split(*groups):
        return None
    if not all(counts) or sum(counts) < len(nodes):
        return None
    return [group for _, _, group in sorted(zip(counts, map(len, groups), groups, strict=True))]


async def split_application(
    system: System[Any, Any], partition: int, grudge: Grudge
) -> dict[str, Any]:
    """Split the application if a grudge splits the servers. Return the details for the history.

    These are `sides`, or `unsplit` with the reason why the application could not be split.
    """
    env = system.env
    if not (isinstance(env, ProxiesApplications) and env.admits):
        return {}
    # A grudge that names the application's host has already placed the whole application.
    is_placed = not grudges.names_in(grudge).isdisjoint(env.client_hosts)
    if is_placed or (servers := server_sides(grudge, env.nodes)) is None:
        return {}
    found = await env.proxy.send_command("split", partition=partition, servers=servers)
    return {} if found is None else {"unsplit" if isinstance(found, str) else "sides": found}


async def rejoin_application(system: System[Any, Any], partition: int) -> None:
    assert isinstance(system.env, ProxiesApplications), "it has split the application"
    await system.env.proxy.send_command("rejoin", partition=partition)


def describe_sides(sides: Sequence[Mapping[str, Any]]) -> str:
    """Return a sentence such as `n1 and a.py (pid 7) were partitioned from n2 and a.py (pid 8)`."""

    def members(side: Mapping[str, Any]) -> str:
        servers, omitted = side["servers"], side["count"] - len(side["processes"])
        if len(servers) > grudges.MAX_NAMES:
            servers = ["all other servers"] if side is sides[1] else servers
        more = [f"{omitted} more of the application's processes"] if omitted else []
        return join_with_and([*servers, *side["processes"], *more])

    return f"{members(sides[0])} were partitioned from {members(sides[1])}"
