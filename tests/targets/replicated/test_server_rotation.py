"""Clients are spread over the servers that they query for the primary."""

from collections import Counter

import pytest

from targets.replicated.client_discovery import ServerRotation


@pytest.mark.parametrize("hosts", ["a", "abc"])
@pytest.mark.parametrize("servers", ["x", "xyz", "vwxyz"])
def test_no_server_is_preferred_by_most_clients(hosts, servers):
    rotation, first = ServerRotation(hosts), Counter()
    for client in range(15):
        order = rotation.next_order(hosts[client % len(hosts)], servers)
        assert sorted(order) == list(servers)
        first[order[0]] += 1
        assert len(first) >= min(client + 1, 3, len(servers))
    assert len(set(first.values())) == 1
