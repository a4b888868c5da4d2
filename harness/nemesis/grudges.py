"""Shapes of network partitions, as grudges.

A grudge is a directed map {process: processes whose packets it drops}. All functions are pure.
"""

import random
import re
from collections.abc import Iterable, Mapping, Sequence

from harness.environments.protocol import Grudge
from harness.wording.sentences import join_with_and

MAX_NAMES = 12  # the most process names on one side of a partition; the others are counted
_CLIENT_HOST = re.compile(r"c[0-9]+")


def split(*components: Sequence[str]) -> Grudge:
    """Return a grudge that blocks all links between different components."""
    everyone = frozenset(n for c in components for n in c)
    return {n: everyone - frozenset(c) for c in components for n in c}


def isolate_host(nodes: Sequence[str], host: str) -> Grudge:
    """Return a grudge that partitions `host` from all other nodes."""
    return split([host], [n for n in nodes if n != host])


def halves(nodes: Sequence[str], rng: random.Random) -> Grudge:
    """Split the nodes into two random halves."""
    shuffled = rng.sample(list(nodes), len(nodes))
    middle = len(shuffled) // 2
    return split(shuffled[:middle], shuffled[middle:])


def minority(nodes: Sequence[str], rng: random.Random) -> Grudge:
    """Partition a random minority of at least one node from the majority."""
    shuffled = rng.sample(list(nodes), len(nodes))
    size = rng.randint(1, max(1, (len(nodes) - 1) // 2))
    return split(shuffled[:size], shuffled[size:])


def majorities_ring(nodes: Sequence[str], rng: random.Random) -> Grudge:
    """Return a grudge in which every node reaches a majority, but no two reach the same one.

    It needs at least four nodes.
    """
    ring = rng.sample(list(nodes), len(nodes))
    reach = len(ring) // 2 // 2 + (1 if len(ring) // 2 % 2 else 0)
    grudge = {}
    for i, node in enumerate(ring):
        seen = {ring[(i + d) % len(ring)] for d in range(-reach, reach + 1)}
        grudge[node] = frozenset(ring) - seen
    return grudge


def bridge(nodes: Sequence[str], rng: random.Random) -> Grudge:
    """Split the nodes into two components and one node that reaches both.

    It needs at least three nodes.
    """
    shuffled = rng.sample(list(nodes), len(nodes))
    middle, rest = shuffled[0], shuffled[1:]
    cut = split(rest[: len(rest) // 2], rest[len(rest) // 2 :])
    return {**cut, middle: frozenset()}


def one_way(source: Sequence[str], sink: Sequence[str]) -> Grudge:
    """Block traffic from the `source` nodes to the `sink` nodes, but not in the other direction."""
    return {n: frozenset(source) for n in sink}


def expand(grudge: Grudge, processes: Mapping[str, str]) -> Grudge:
    """Convert a grudge between hosts to a grudge between their processes.

    Names that are not hosts are left unchanged.

    Args:
        processes: The host of each process.
    """
    processes_by_host: dict[str, list[str]] = {}
    for process, host in processes.items():
        processes_by_host.setdefault(host, []).append(process)
    return {
        process: frozenset(p for h in dropped for p in processes_by_host.get(h, [h]))
        for host, dropped in grudge.items()
        for process in processes_by_host.get(host, [host])
    }


def names_in(grudge: Grudge) -> set[str]:
    """Return the hosts, processes and roles that a grudge mentions."""
    return set(grudge).union(*grudge.values())


def rename(grudge: Grudge, names: Mapping[str, str]) -> Grudge:
    """Replace some names in a grudge. Entries that get the same name are merged."""
    return join(
        {names.get(sink, sink): frozenset(names.get(source, source) for source in sources)}
        for sink, sources in grudge.items()
    )


def join(grudges: Iterable[Grudge]) -> Grudge:
    """Return the union of some grudges."""
    joined: dict[str, frozenset[str]] = {}
    for grudge in grudges:
        for node, dropped in grudge.items():
            joined[node] = joined.get(node, frozenset()) | dropped
    return joined


def blocked_links(grudge: Grudge) -> set[tuple[str, str]]:
    """Return the directed links, as (from, to), that a grudge blocks."""
    return {(source, sink) for sink, sources in grudge.items() for source in sources}


def as_json(grudge: Grudge) -> dict[str, list[str]]:
    return {node: sorted(dropped) for node, dropped in sorted(grudge.items()) if dropped}


def from_json(given: Mapping[str, Sequence[str]]) -> Grudge:
    return {node: frozenset(dropped) for node, dropped in given.items()}


def is_client_host(name: str) -> bool:
    return _CLIENT_HOST.fullmatch(name) is not None


def describe(grudge: Mapping[str, Sequence[str]]) -> str:
    """Return a sentence such as `n1 was partitioned from n2 and n3`.

    Both sides are named. A recorded grudge omits the processes that lost no link, such as the
    middle of a bridge, so it cannot show that a process was partitioned from all others.
    """
    groups: dict[tuple[str, ...], list[str]] = {}
    for sink, sources in grudge.items():
        if sources:
            groups.setdefault(tuple(sorted(sources)), []).append(sink)
    flows = {sources: tuple(sorted(sinks)) for sources, sinks in groups.items()}
    clauses = []
    for sources, sinks in sorted(flows.items(), key=lambda flow: (len(flow[0]), flow)):
        one, other = _format_processes(sources), _format_processes(sinks)
        if flows.get(sinks) != sources:
            clauses.append(f"traffic from {one} to {other} was blocked")
        elif (len(sources), sources) < (len(sinks), sinks):
            are = "were" if sources[1:] or is_client_host(sources[0]) else "was"
            clauses.append(f"{one} {are} partitioned from {other}")
    return "; ".join(clauses) or "no link was blocked"


def _format_processes(names: Sequence[str]) -> str:
    """Format a list of processes or client hosts for a sentence."""
    clients = "clients on " if all(map(is_client_host, names)) else ""
    return clients + join_with_and(names, MAX_NAMES)
