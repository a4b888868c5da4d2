"""Pairs for the checks that need Redis or Valkey, but neither real time nor a user's program."""

from dataclasses import replace

from harness.plugins.fuzzers.blocking.wakeup import WakeupExecutor
from harness.plugins.fuzzers.blocking.workload import Blocking
from targets.replicated.cluster import Cluster
from tests.calibration.pairs.variant import fails
from tests.conftest import require_server_binary

# Each run continues until the workload has reached its minimum counts.
BLOCKING = {
    "environment": "simulated",
    "workload": "blocking",
    "time_limit_s": 1,
    "overtime_s": 120,
}


@fails("wakeups")
def waiting_clients_miss_changes(variant):
    """Clients that wait in an unused database behave like those of a server that wakes nobody."""

    async def arrive_elsewhere(arrive, executor):
        for client in executor._clients:
            await client.connection.calls(("SELECT", 5), ("CLIENT", "ID"))
        await arrive(executor)

    variant.break_method(WakeupExecutor, "_arrive", arrive_elsewhere)
    variant.patch.setattr(Blocking, "minimum", {"wakeup": 40})
    binary = str(require_server_binary("redis-7.0"))
    results = variant.run(binary=binary, concurrency=2, **BLOCKING)
    if variant.broken:
        found = results.claims["wakeups"].evidence["violations_by_id"]
        assert {"client-left-blocked", "change-not-noticed"} <= {*found}
    return results


@fails("redirections")
def server_ignores_asking(variant):
    def rename_asking(spec, target, node):
        process = spec(target, node)
        renamed = "--rename-command ASKING UNUSED --rename-command LASTSAVE ASKING"
        return replace(process, argv=[*process.argv, *renamed.split()])

    variant.break_method(Cluster, "spec", rename_asking)
    variant.patch.setattr(Blocking, "minimum", {"migration": 2, "linger": 30})
    binary = str(require_server_binary("valkey-9.1"))
    results = variant.run(target="cluster", binary=binary, **BLOCKING)
    assert variant.broken or results.claims["redirections"].evidence["state_changes"] > 0
    return results


@fails("persistence")
def transactions_are_not_replayed(variant):
    """With the default user off, Redis 7.0 refuses the transactions in its own AOF."""
    user = "default off" if variant.broken else "default on nopass ~* &* +@all"
    options = {"appendonly": "yes", "acl": "yes", "user": user}
    binary = str(require_server_binary("redis-7.0"))
    fields = {"workload": "bank", "nodes": 1, "time_limit_s": 2, "rate": 50, "options": options}
    return variant.run(environment="simulated", binary=binary, **fields)
