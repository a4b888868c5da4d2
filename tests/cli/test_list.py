"""The environments that `harness list` shows for each target."""

from __future__ import annotations

import pytest

from harness.cli.list_ import find_deployments


@pytest.mark.parametrize("environment", ["external", "docker-attached"])
def test_sentinel_is_listed_for_running_servers(environment: str) -> None:
    """Listing has only placeholder addresses, at which no Sentinel can be queried."""
    found, _ = find_deployments()
    assert environment in [env.name for _, env in found["sentinel"]]
