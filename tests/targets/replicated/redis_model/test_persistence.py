"""The model's append-only file under disk faults."""

import pytest

from tests.support.scripted_runs import fault, simulate


@pytest.mark.system
def test_a_node_that_cannot_read_its_file_exits_without_crashing(tmp_path):
    checked = simulate(
        tmp_path,
        fault("unreadable-disk", 0.5, 1, victim="n1"),
        target="redis-model",
        nodes=1,
        time_limit_s=2,
        rate=100,
        seed=0,
        options={"appendonly": "yes"},
    )
    assert any("cannot read appendonly.aof" in log.read_text() for log in tmp_path.rglob("*.log"))
    assert checked.results.claims["crashes"].valid is True
