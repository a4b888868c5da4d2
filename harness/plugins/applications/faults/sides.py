"""Finds the two sides of a partition between servers, and describes an application on them."""

from collections.abc import Mapping, Sequence
from typing import Any

from harness.environments.protocol import Grudge
from harness.nemesis import grudges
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


def describe_sides(sides: Sequence[Mapping[str, Any]]) -> str:
    """Return a clause such as `a.py (pid 7) was with n1, and a.py (pid 8) on the other side`."""

    def processes(side: Mapping[str, Any]) -> str:
        omitted = side["count"] - len(side["processes"])
        more = [f"{omitted} more"] if omitted else []
        return join_with_and([*side["processes"], *more]) or "no process"

    was = "were" if sides[0]["count"] > 1 else "was"
    servers = join_with_and(sides[0]["servers"], grudges.MAX_NAMES)
    return (
        f"{processes(sides[0])} {was} with {servers}, and {processes(sides[1])} on the other side"
    )
