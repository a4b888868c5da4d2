"""A healthy server that syncs once a second confirms every write that WAITAOF waits for."""

from pathlib import Path

import pytest

from tests.simulation.real_servers.binaries import REDIS_8, binary_named
from tests.simulation.real_servers.runs import run_on
from tests.support.exploration import soak

pytestmark = pytest.mark.simulated_servers


@pytest.mark.parametrize(("nodes", "concern"), [(1, "waitaof=1,0"), soak(3, "waitaof=1,2")])
def test_waitaof_outlasts_the_next_fsync(nodes: int, concern: str, tmp_path: Path) -> None:
    results = run_on(
        binary_named(REDIS_8),
        tmp_path,
        nodes=nodes,
        workload="set",
        options={"appendonly": "yes", "appendfsync": "everysec"},
        write_concern=concern,
        time_limit_s=5,
        rate=60,
    ).results
    assert results.valid is True, results.why
    assert results.tested.unsuccessful == 0
    assert results.claims["availability"].evidence["write_available"] == 1
    assert not any("tested little" in each for each in results.warnings)
