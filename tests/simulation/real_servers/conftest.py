"""The server binaries with which the simulation of real servers is tested."""

from pathlib import Path

import pytest

from tests.simulation.real_servers.binaries import BINARIES, binary_named


@pytest.fixture(params=BINARIES)
def binary(request: pytest.FixtureRequest) -> Path:
    """Each binary that CI has."""
    return binary_named(request.param)
