"""The assignment of clients to nodes, if every node accepts every operation."""

import pytest

from harness.running.execution.clients import node_number
from harness.workloads.register import WORKERS_PER_KEY
from harness.workloads.transactions import WORKERS_PER_GROUP


@pytest.mark.parametrize("size", [WORKERS_PER_KEY, WORKERS_PER_GROUP])
@pytest.mark.parametrize("nodes", range(1, 10))
def test_the_clients_of_a_key_use_as_many_nodes_as_possible(nodes: int, size: int) -> None:
    for concurrency in range(1, 100):
        placed = [node_number(w, concurrency, nodes) % nodes for w in range(concurrency)]
        groups = max(1, concurrency // size)
        for clients in (placed, *(placed[first::groups] for first in range(groups))):
            assert len(set(clients)) == min(nodes, len(clients)), concurrency
