"""What Redis and Valkey promise under each fault, by their documentation and redis.conf, and how
their bugs are hunted within that."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import replace

from harness.targets import Disturbance, Hunting, Promise, Trial, Weakness

_SYNCED: Final = Promise(
    "with appendfsync always nothing that was acknowledged is lost; with everysec about a second, "
    "and two while the disk is busy"
)
_EXPIRY: Final = Promise("keys expire by the wall clock of the primary, however wrong that is")
_STALLED: Final = Promise("a server that stalls keeps its data, and its role unless it is replaced")
BY_FAULT: Final[Mapping[str, Promise]] = {
    "failing-sync": Promise(
        "a server ends, or refuses writes, when a sync fails, but trusts the next one", binds=False
    ),
    "full-disk": Promise(
        "writes are refused until the append-only file can grow; with appendfsync always the "
        "server ends"
    ),
    "unreadable-disk": Promise("a server that can't read its append-only file does not start"),
    "slow-disk": _SYNCED,
    "stalled-disk": _SYNCED,
    "rewrite": Promise("a rewrite loses nothing, whenever it ends"),
    # These end no process and promote no replica, so the guarantee for their kind does not apply.
    "pause": _STALLED,
    "client-pause": _STALLED,
    "debug-sleep": _STALLED,
    "config-set": Promise("a server may refuse writes or sync later, but keeps what it holds"),
    "move-slots": Promise("a slot migration loses no key, and each key is at one node at a time"),
    "move-replica": Promise("a replica takes the data of its new primary, and drops its own"),
}
BY_DISTURBANCE: Final[Mapping[Disturbance, Promise]] = {
    "wall-clock": _EXPIRY,
    "disks": _SYNCED,
    "roles": Promise("replication is asynchronous: a new primary may lack acknowledged writes"),
    "processes": Promise("with appendfsync always a server comes back with all it acknowledged"),
    "links": Promise("a primary keeps what it acknowledged while it is one, and replicas catch up"),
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
