"""The description of a partition states exactly the links that it blocked."""

import random
import re
from itertools import product

import pytest

from harness.environments.protocol import Grudge
from harness.nemesis import grudges
from harness.nemesis.partition import Partition

PROCESSES = ["az1", "az2", "az3", "c1", "n1", "n2", "n3", "n4", "objects", "snapshotter"]


def links_in(sentence: str) -> set[tuple[str, str]]:
    """Return the links that a reader of the sentence takes to be blocked."""
    links: set[tuple[str, str]] = set()
    for clause in sentence.replace("clients on ", "").split("; "):
        one_way = re.fullmatch("traffic from (.+) to (.+) was blocked", clause)
        sides = one_way or re.fullmatch("(.+) (?:was|were) partitioned from (.+)", clause)
        assert sides, clause
        one, other = (re.split(", | and ", each) for each in sides.groups())
        links.update(product(one, other), () if one_way else product(other, one))
    return links


def one_way(nodes: list[str], rng: random.Random) -> Grudge:
    cut = rng.randrange(1, len(nodes))
    return grudges.one_way(nodes[:cut], nodes[cut:])


def two_partitions(nodes: list[str], rng: random.Random) -> Grudge:
    return grudges.join([grudges.bridge(nodes, rng), one_way(nodes, rng)])


@pytest.mark.parametrize(
    "shape",
    [
        grudges.halves,
        grudges.minority,
        grudges.majorities_ring,
        grudges.bridge,
        one_way,
        two_partitions,
    ],
)
def test_a_description_has_the_blocked_links_and_no_others(shape) -> None:
    rng = random.Random(1)
    for _ in range(200):
        grudge = shape(rng.sample(PROCESSES, rng.randint(4, len(PROCESSES))), rng)
        if blocked := grudges.blocked_links(grudge):
            assert links_in(grudges.describe(grudges.as_json(grudge))) == blocked


def test_a_bridge_mentions_the_processes_that_reach_both_sides() -> None:
    grudge = grudges.split(["objects"], ["az1", "az3", "n1", "n3", "snapshotter"])
    sentence = Partition.describe({"kind": "bridge", "grudge": grudges.as_json(grudge)})
    assert str(sentence) == (
        "objects was partitioned from az1, az3, n1, n3 and snapshotter, while the other processes "
        "stayed connected to both sides"
    )
