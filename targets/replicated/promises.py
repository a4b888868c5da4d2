"""What Redis and Valkey promise under each fault, by their documentation and redis.conf, and how
their bugs are hunted within that."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import replace

from harness.db import Disturbance
from harness.history.record import Promise
from harness.hunting import Hunting, Trial, Weakness

_SYNCED: Final = Promise(
    "with appendfsync always, no acknowledged write is lost; with everysec, about one second of "
    "writes can be lost, or two seconds if the disk is busy"
)
_EXPIRY: Final = Promise(
    "keys expire according to the primary's wall clock, even if that clock is wrong"
)
_STALLED: Final = Promise(
    "a stalled server keeps its data, and keeps its role unless a failover replaces it"
)
BY_FAULT: Final[Mapping[str, Promise]] = {
    "failing-sync": Promise(
        "after a failed fsync a server exits or rejects writes, but it trusts the next "
        "successful fsync, so data can be lost",
        binds=False,
    ),
    "full-disk": Promise(
        "a server rejects writes until its append-only file can grow again; with appendfsync "
        "always, the server exits"
    ),
    "unreadable-disk": Promise("a server that cannot read its append-only file does not start"),
    "slow-disk": _SYNCED,
    "stalled-disk": _SYNCED,
    "rewrite": Promise(
        "a rewrite of the append-only file loses no data, even if it is interrupted"
    ),
    # These end no process and promote no replica, so the guarantee for their kind does not apply.
    "pause": _STALLED,
    "client-pause": _STALLED,
    "debug-sleep": _STALLED,
    "config-set": Promise(
        "a server may reject writes or delay fsync, but it keeps its existing data"
    ),
    "move-slots": Promise(
        "a slot migration loses no keys, and each key is on only one node at a time"
    ),
    "move-replica": Promise(
        "a replica discards its own data and copies the data of its new primary"
    ),
}
BY_DISTURBANCE: Final[Mapping[Disturbance, Promise]] = {
    "wall-clock": _EXPIRY,
    "disks": _SYNCED,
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
    by_kind = (promise for what, promise in BY_DISTURBANCE.items() if what in disturbs)
    return BY_FAULT.get(fault) or next(by_kind, None)


# What holds although acknowledged writes are lost.
KEPT: Final = frozenset({"copies", "replies", "converged", "recovers", "damage", "slots"})
ENDS: Final = frozenset({
    "kill", "restart", "cut-and-kill", "pause-and-kill", "move-and-kill", "power", "power-all",
    "full-disk", "failing-sync", "unreadable-disk", "upgrade", "membership",
})  # fmt: skip
DURABLE: Final = {"appendonly": "yes", "appendfsync": "always"}
HUNTING: Final = Hunting(
    workloads=("commands", "stream", "list-append", "queue", "ttl"),
    trials=(
        Trial(nemesis="rewrite,power-all"),
        Trial(nemesis="slow-disk,power"),
        Trial(nemesis="resync,restart"),
        Trial(nemesis="resync,pause"),
        Trial(nemesis="rewrite,full-disk"),
    ),
    first=0,
    options=DURABLE,
    domains={
        "repl-diskless-sync": ("no",),
        "repl-diskless-load": ("swapdb", "on-empty-db"),
        "repl-backlog-size": ("16kb",),
        "auto-aof-rewrite-min-size": ("16kb",),
        "aof-use-rdb-preamble": ("no",),
        "io-threads": ("2",),
        "lazyfree-lazy-expire": ("yes",),
        "save": ("1 1",),
    },
    weaknesses=(
        Weakness(faults=frozenset({"failover", "takeover"}), keeps=KEPT),
        Weakness(faults=ENDS, keeps=KEPT, unless=DURABLE),
        # It may have a node sync later.
        Weakness(faults=frozenset({"config-set"}), keeps=KEPT),
    ),
)
OF_CLUSTER: Final = replace(
    HUNTING,
    trials=(
        *HUNTING.trials,
        Trial(nemesis="rewrite,move-slots"),
        Trial(nemesis="move-slots,restart"),
        Trial(nemesis="move-replica,pause"),
    ),
    settings={"nodes": (3, 9)},
)
OF_VALKEY: Final = replace(
    HUNTING, domains={**HUNTING.domains, "dual-channel-replication-enabled": ("yes",)}
)
