"""A store that exits whenever it is restarted misses the user's limits."""

import asyncio

import pytest

import harness
from tests.support.scripted_runs import fault, simulate

pytestmark = pytest.mark.system

NEVER = 1000
HEARTBEAT_S = 0.01


def is_up():
    return asyncio.get_running_loop().time() - Store.heartbeat_at < 2 * HEARTBEAT_S


class SetClient(harness.Client):
    async def invoke(self, op):
        await asyncio.sleep(0.001)
        if not is_up():
            return op.completed("fail", error="connection refused")
        key, element = op.value
        elements = Store.sets.setdefault(key, [])
        if op.f == "read":
            return op.completed("ok", value=[key, sorted(elements)])
        elements += [element] if op.f == "add" else []
        return op.completed("ok", value=[key, [element, element in elements]])


class Store(harness.Database):
    """Its first `failed_restarts` restarts end with `message`."""

    clients = {"set": SetClient}

    def process(self, node):
        async def main(host):
            Store.starts += 1
            if 1 < Store.starts <= 1 + Store.failed_restarts:
                raise SystemExit(Store.message)
            while True:
                Store.heartbeat_at = asyncio.get_running_loop().time()
                await asyncio.sleep(HEARTBEAT_S)

        return harness.ProcessSpec(name=node, node=node, main=main)

    async def ready(self, node):
        return is_up()


def run_store(folder, failed_restarts, message="the log is corrupt", **limits):
    Store.failed_restarts, Store.message = failed_restarts, message
    Store.sets, Store.starts, Store.heartbeat_at = {}, 0, -1
    options = {"workload": "set", "nodes": 1, "time_limit_s": 2, "rate": 50, "seed": 1} | limits
    kill = fault("kill", 1.5, 1.9, victim="n1")
    return simulate(folder, kill, target=f"{__name__}:Store", **options).results


@pytest.mark.parametrize(
    ("limits", "check"),
    [
        ({"max_recovery_s": 5}, "recovers"),
        ({"max_unavailable_s": 5}, "availability"),
        ({"max_unavailable_s": 10, "max_recovery_s": 1}, "availability"),
    ],
)
def test_a_store_that_stays_down_misses_a_limit(tmp_path, limits, check):
    found = run_store(tmp_path, NEVER, **limits).claims[check]
    assert found.valid is False, found.why


@pytest.mark.parametrize("failed_restarts", [0, 2])
@pytest.mark.parametrize("limit", ["max_recovery_s", "max_unavailable_s"])
def test_a_store_that_starts_within_a_limit_has_recovered(tmp_path, limit, failed_restarts):
    checks = run_store(tmp_path, failed_restarts, **{limit: 5}).claims
    assert checks["recovers"].valid is True, checks["recovers"].why
    assert checks["recovers"].evidence["ms"] < 1000
    assert not [name for name in ("availability", "set") if checks[name].valid is False]


def test_without_a_limit_the_harness_gives_up_at_once(tmp_path):
    assert run_store(tmp_path, NEVER).claims["recovers"].valid == "unknown"
    assert Store.starts == 3


def test_a_port_conflict_proves_no_missed_limit(tmp_path):
    results = run_store(tmp_path, NEVER, "Address already in use", max_recovery_s=5)
    assert results.claims["recovers"].valid == "unknown"
