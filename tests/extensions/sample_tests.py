"""Sample tests that use the pytest plugin. `tests/test_pytest_plugin.py` runs them."""

import unittest

import pytest
import redis

from harness.errors import UsageError

SHORT = {"env": "simulated", "time_limit": 3, "seed": 1}


@pytest.mark.harness(target="memorydb", workload="register", nemesis="kill", **SHORT)
def test_reads_are_linearizable():
    pass


@pytest.mark.harness(
    target="redis-model", workload="set", nemesis=["partition", "failover"], **SHORT
)
def test_nothing_is_lost():
    pass


def test_a_client_of_ours_survives_a_failover(harness_database):
    def client():
        host, port = harness_database.address(harness_database.primary())
        return redis.Redis(host, port, socket_timeout=5)

    client().set("a", 1)
    assert client().wait(2, 2000) == 2
    with harness_database.fault("failover") as details:
        assert harness_database.primary() == details["new"]
        assert client().get("a") == b"1"


@pytest.mark.harness(target="redis-model", workload=["set", "bank"], **SHORT)
def test_a_list_of_workloads_is_refused():
    pass


@pytest.mark.harness("memorydb")
def test_arguments_have_names():
    pass


class TestOfUnittest(unittest.TestCase):
    @pytest.mark.harness(target="memorydb", **SHORT)
    @pytest.mark.harness(
        target="redis-model", workload="set", nemesis="partition,failover", **SHORT
    )
    def test_nothing_is_lost(self):
        pass


@pytest.mark.harness_target(target="memorydb")
def test_faults_take_their_own_arguments(harness_database):
    assert harness_database.primary() in harness_database.nodes
    for wrong in ({"victm": "n2"}, {"victim": "n9"}):
        with pytest.raises(UsageError), harness_database.fault("kill", **wrong):
            pass


@pytest.mark.harness_target(options={"appendonly": []})
def test_options_are_texts(harness_database):
    pass
