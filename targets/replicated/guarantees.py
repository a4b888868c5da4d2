"""The guarantees of Redis and Valkey under each fault and persistence setting.

They follow the servers' documentation and redis.conf. Hunts stay within these guarantees.
"""

import contextlib
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from harness.db import Disturbance
from harness.errors import EnvironmentFailed
from harness.history.record import Promise
from harness.inputs.safe_steps import with_safe_steps
from targets.control import ControlPath
from targets.replicated import search_space
from targets.replicated.expected_failures import (
    DURABLE_OPTIONS,
)

_FSYNC_PROMISE: Final = Promise(
    "with appendfsync always, no acknowledged write is lost; with everysec, about one second of "
    "writes can be lost, or two seconds if the disk is busy"
)
_EXPIRY_PROMISE: Final = Promise(
    "keys expire according to the primary's wall clock, even if that clock is wrong"
)
_STALL_PROMISE: Final = Promise(
    "a stalled server keeps its data, and keeps its role unless a failover replaces it"
)
_POD_PROMISE: Final = Promise(
    "acknowledged writes survive only if the deployment stops writes and fails over before the "
    "primary exits, or restarts the primary from a persistent volume"
)
PROMISE_BY_FAULT: Final[Mapping[str, Promise]] = {
    "failing-sync": Promise(
        "after a failed fsync a server exits or rejects writes, but it trusts the next "
        "successful fsync, so data can be lost",
        binds=False,
    ),
    "full-disk": Promise(
        "a server rejects writes until its append-only file can grow again; with appendfsync "
        "always, the server exits; if it lacks other resources, it may reject writes or exit, but "
        "its files stay loadable"
    ),
    "unreadable-disk": Promise("a server that cannot read its append-only file does not start"),
    "damage": Promise(
        "a server refuses a malformed file, but commands in the append-only file have no checksum, "
        "and a truncated file is loaded"
    ),
    "wipe": Promise(
        "an empty replica copies its primary; replacing a primary may lose acknowledged writes"
    ),
    "slow-disk": _FSYNC_PROMISE,
    "stalled-disk": _FSYNC_PROMISE,
    "rewrite": Promise(
        "a rewrite of the append-only file loses no data, even if it is interrupted"
    ),
    # These faults only stall a server, so the guarantees about restarts and failovers do not apply.
    "pause": _STALL_PROMISE,
    "client-pause": _STALL_PROMISE,
    "debug-sleep": _STALL_PROMISE,
    "terminate": Promise(
        "with an append-only file or snapshots, a server that exits within the grace period "
        "restarts with every write that it acknowledged"
    ),
    **dict.fromkeys(("delete-pod", "evict", "rolling-restart"), _POD_PROMISE),
    "shutdown": Promise(
        "a server restarts with every write that it acknowledged if it has an append-only file, or "
        "saves a snapshot at shutdown"
    ),
    "config-set": Promise(
        "a server may reject writes or stop saving them, but it keeps its data unless it "
        "evicts keys"
    ),
    "move-slots": Promise(
        "a slot migration loses no keys, and each key is on only one node at a time"
    ),
    "move-replica": Promise(
        "a replica discards its own data and copies the data of its new primary"
    ),
}
PROMISE_BY_DISTURBANCE: Final[Mapping[Disturbance, Promise]] = {
    "wall-clock": _EXPIRY_PROMISE,
    "disks": _FSYNC_PROMISE,
    "roles": Promise(
        "replication is asynchronous, so a new primary may be missing acknowledged writes"
    ),
    "processes": Promise(
        "with appendfsync always, a restarted server has every write that it acknowledged"
    ),
    "links": Promise(
        "a node keeps its acknowledged writes for as long as it remains the primary, and "
        "replicas eventually catch up"
    ),
}


def promise_under(fault: str, disturbs: Collection[Disturbance]) -> Promise | None:
    """Return the guarantee that applies under a fault, or None.

    `disturbs` names what the fault affects, such as processes or disks. A fault that
    `PROMISE_BY_FAULT` does not list gets the first matching guarantee of `PROMISE_BY_DISTURBANCE`.
    """
    by_kind = (
        promise
        for disturbance, promise in PROMISE_BY_DISTURBANCE.items()
        if disturbance in disturbs
    )
    return PROMISE_BY_FAULT.get(fault) or next(by_kind, None)


# The search spaces for servers of unknown version.
HUNTING: Final = search_space.replication("")
VALKEY_HUNTING: Final = search_space.replication("Valkey 7.2")
CLUSTER_HUNTING: Final = search_space.cluster("Redis 7.0")


PERSISTENCE_SETTINGS = ("appendonly", "appendfsync", "save")


def data_loss_reason(settings: Mapping[str, str]) -> str | None:
    """Return why a killed server may lose acknowledged writes, or None if it cannot.

    `settings` has the values of `PERSISTENCE_SETTINGS`, as CONFIG GET returns them.
    """
    if settings["appendonly"] != "yes":
        if settings["save"]:
            return (
                "with snapshots only (appendonly no), so a killed node loses all writes since "
                "its last snapshot"
            )
        return (
            'without persistence (save "", appendonly no): nothing is saved to disk, so a killed '
            "node restarts empty"
        )
    if settings["appendfsync"] == "everysec":
        return (
            "with appendfsync everysec, which acknowledges writes before saving them when the "
            "disk is busy, so a killed node can lose the last 2 s of writes"
        )
    return None


async def query_persistence_settings(
    control: ControlPath, nodes: Iterable[str], names: Collection[str] = PERSISTENCE_SETTINGS
) -> dict[str, dict[str, str]]:
    """Query the persistence settings, and those further `names` that the servers know.

    Servers without a valid reply are omitted: managed services and compatible servers may not
    support CONFIG GET.
    """
    settings_by_node = {}
    for node in nodes:
        with contextlib.suppress(EnvironmentFailed, TypeError, ValueError):
            pairs = await control.ask_all(node, *(("CONFIG", "GET", name) for name in names))
            settings = {name: str(value) for name, value in filter(None, pairs) if name in names}
            if settings.keys() >= set(PERSISTENCE_SETTINGS):
                settings_by_node[node] = settings
    return settings_by_node


def data_loss_reason_of_nodes(found: Mapping[str, Mapping[str, str]]) -> str | None:
    """Return why killed servers may lose acknowledged writes and how to fix it, or None.

    `found` is the result of `query_persistence_settings`.
    """
    reasons = {node: reason for node, value in found.items() if (reason := data_loss_reason(value))}
    if not reasons:
        return None
    reason = next(iter(reasons.values()))
    affected = [node for node, value in reasons.items() if value == reason]
    nodes, verb = ", ".join(affected), "run" if affected[1:] else "runs"
    return with_safe_steps(
        f"{nodes} {verb} {reason}; "
        "set appendonly yes and appendfsync always to prevent this data loss",
        DURABLE_OPTIONS,
    )
