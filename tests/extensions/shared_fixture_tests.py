"""Sample tests that share a database, in this order. `tests/test_pytest_plugin.py` runs them."""

import json
import urllib.request

import pytest
import redis

pytestmark = pytest.mark.harness_target(nodes=2)


def test_url_follows_a_failover(harness_module_database):
    database = harness_module_database
    assert list(database.nodes) == ["n1", "n2"]
    url = database.url
    with redis.Redis.from_url(url) as client:
        client.set("stock", 7)
        assert client.wait(1, 30_000) == 1
    with database.fault("failover") as fault, redis.Redis.from_url(url) as client:
        assert fault["new"] == "n2"
        assert client.decr("stock") == 6
    assert database.url == url == database.variables["REDIS_URL"]


def test_leaves_a_fault_behind(harness_module_database):
    variables = harness_module_database.variables
    request = urllib.request.Request(
        f"{variables['HARNESS_URL']}/faults",
        json.dumps({"fault": "pause primary"}).encode(),
        {"Authorization": f"Bearer {variables['HARNESS_TOKEN']}"},
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        assert json.load(response)["fault"] == "pause"


def test_finds_the_data_but_not_the_fault(harness_module_database):
    with redis.Redis.from_url(harness_module_database.url) as client:
        assert client.decr("stock") == 5
