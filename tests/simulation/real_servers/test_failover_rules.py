"""The rules of failovers apply to real servers under the settings and faults that matter."""

import pytest

from tests.simulation.real_servers.binaries import VALKEY, binary_named
from tests.simulation.real_servers.runs import fault, run_on

pytestmark = pytest.mark.simulated_servers


def evaluations(checked):
    check = checked.results.claims["global-invariants"]
    assert check.valid is True
    return check.evidence["evaluations"]


def test_a_cluster_reports_its_votes_and_its_pause_under_any_log_settings(tmp_path):
    checked = run_on(
        binary_named(VALKEY),
        tmp_path,
        fault("server-failover", 0.3, 1, to="n4"),
        target="cluster",
        nodes=6,
        options={"loglevel": "warning", "log-format": "json"},
    )
    assert evaluations(checked)["one-vote"] == 3
    assert checked.record.target.common_settings["cluster-manual-failover-timeout"] == "5000"


def test_silent_sentinels_are_checked_after_a_replica_was_cut_from_its_primary(tmp_path):
    config = tmp_path / "sentinel.conf"
    config.write_text("loglevel nothing\nsentinel down-after-milliseconds m 500\n")
    checked = run_on(
        binary_named(VALKEY),
        tmp_path,
        fault("partition", 0.3, 4, kind="one", grudge={"n1": ["n2"], "n2": ["n1"]}),
        fault("kill", 0.6, 4, victim="n1"),
        target="sentinel",
        sentinel_config=str(config),
        time_limit_s=5,
    )
    counts = evaluations(checked)
    assert counts["one-vote"] > 0
    assert counts["best-replica"] == 1
