"""The scenarios and configurations that hunts try on Redis and Valkey, by topology and version.

A hunt opens with the first workload of each scenario, in the order of this file. Scenarios differ
in their options too, so that the opening runs cover the ways of replicating and saving data.
"""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import cycle
from typing import Any, Final

from msgspec.structs import replace

from harness.hunting import Hunting, HuntScenario, Variant
from harness.redis.version import Version
from targets.replicated import simulated_search
from targets.replicated.expected_failures import DURABLE_OPTIONS, SAFETY_SETTINGS, WEAKNESSES
from targets.replicated.simulated_search import EVERYSEC

Options = Mapping[str, str]

NO_FSYNC: Final = {"appendonly": "yes", "appendfsync": "no"}
RDB_ONLY: Final = {"appendonly": "no", "save": "1 1"}
NO_FILES: Final = {"appendonly": "no", "save": "", "rdb-del-sync-files": "yes"}
BUSY_DISK: Final = {"no-appendfsync-on-rewrite": "yes", "latency-monitor-threshold": "1"}
SHORT_TIMEOUT: Final = {"repl-timeout": "3", "min-replicas-to-write": "1"}
# By default, a replica that cannot write its files panics, which makes a run unknown.
KEEP_REPLICATING: Final = {"replica-ignore-disk-write-errors": "yes"}
NO_PREAMBLE: Final = {"aof-use-rdb-preamble": "no"}
AUTO_REWRITE: Final = {"auto-aof-rewrite-min-size": "16kb"}
SMALL_BACKLOG: Final = {"repl-backlog-size": "16kb"}
# A large value spans several blocks of this backlog, which wraps around but still covers a cut.
MEDIUM_BACKLOG: Final = {"repl-backlog-size": "256kb"}
DISK_SYNC: Final = {"repl-diskless-sync": "no"}
SWAPDB_LOAD: Final = {"repl-diskless-load": "swapdb"}
DUAL_CHANNEL: Final = {"dual-channel-replication-enabled": "yes"}
ACL: Final = {"acl": "yes"}
CHAINED: Final = {"chained": "yes"}
WRITABLE_REPLICAS: Final = {"replica-read-only": "no"}
# Later versions accept `ziplist` as an alias of `listpack`.
SMALL_ENCODINGS: Final = {
    "hash-max-ziplist-entries": "2",
    "zset-max-ziplist-entries": "2",
    "set-max-intset-entries": "2",
    "list-max-ziplist-size": "2",
    "list-compress-depth": "1",
    "stream-node-max-entries": "2",
}
LAZYFREE: Final = (
    "lazyfree-lazy-expire",
    "lazyfree-lazy-eviction",
    "lazyfree-lazy-server-del",
    "lazyfree-lazy-user-del",
    "lazyfree-lazy-user-flush",
    "replica-lazy-flush",
)
EVICTION_POLICIES: Final = (
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
)
# Of the faults that may overlap a planned failover, these leave its nodes able to complete it.
PLANNED_FAILOVER_PARTNERS: Final = ("slow", "slow-disk", "reset", "rewrite", "move-slots")
# Data that the hunt's own options lose must not fail the user's program or --max-loss. WAITAOF
# needs an append-only file that is synced, and WAIT counts only direct replicas.
PERSISTENCE: Final = (*DURABLE_OPTIONS, "no-appendfsync-on-rewrite")
PINNED_OPTIONS: Final = {
    **dict.fromkeys(("application", "driver", "max_loss_s"), PERSISTENCE),
    "write_concern": (*PERSISTENCE, "chained"),
    "config": SAFETY_SETTINGS,
}
# Servers need many seconds for the default of thousands of slots, nearly all of which are empty.
SLOTS_IN_USE: Final = {"count": "1", "aimed": "true"}
SLOT_RANGE: Final = {"count": "300", "aimed": "true"}
WORKLOAD_WEIGHTS: Final = {
    "differential": 10,
    "dialogues": 4,
    "blocking": 4,
    "commands": 3,
    "register": 1,
}
FAULT_FREE_S: Final = 8.0
REPLIES_S, SIGNALS_S = 30.0, 15.0
FAULT_FREE_PERIOD: Final = 3  # scenarios between two further fault-free runs
BLOCKING_S: Final = 20.0  # this workload mostly waits, so a longer run costs little CPU time
# Faults must last this long for the servers to elect a new primary.
ELECTION: Final[Mapping[str, Any]] = {"interval_s": 4.5, "rest_s": 1.5}


class _Server:
    """The features of a server, given its name and version. An unknown server has none."""

    def __init__(self, text: str) -> None:
        found = Version.parse(text)
        self.redis = found.number if found.kind == "redis" else (0, 0)
        self.valkey = found.number if found.kind == "valkey" else (0, 0)
        self.version = version = max(self.redis, self.valkey)
        self.timestamps = {"aof-timestamp-enabled": "yes"} if version >= (7, 0) else {}
        self.acl = ACL if version >= (6, 2) else {}
        # The following options are the opposite of the version's defaults.
        lazy = "no" if self.valkey >= (8, 0) else "yes"
        self.lazyfree = dict.fromkeys(LAZYFREE if version >= (6, 2) else LAZYFREE[:3], lazy)
        self.rdb_channel = DUAL_CHANNEL if self.valkey >= (8, 0) else {}
        if self.redis >= (8, 0):
            self.rdb_channel = {"repl-rdb-channel": "no"}
        self.io_threads = {"io-threads": "2"}
        if version < (8, 0):
            self.io_threads["io-threads-do-reads"] = "yes"
        elif self.valkey[0] == 8:  # the threads would stay idle at a hunt's low rates
            self.io_threads["events-per-io-thread"] = "0"


def _scenario(nemesis: str, workloads: str, *options: Options, **settings: Any) -> HuntScenario:
    if nemesis == "none":
        settings.setdefault("time_limit_s", FAULT_FREE_S)
    elif nemesis in ("move-slots", "cut-replication"):  # clients need no time to recover from these
        settings |= {"interval_s": 3.0, "rest_s": 0.3}
    elif {*nemesis.split(",")} == {"resync", "cut-replication"}:
        settings["interval_s"] = 1.5  # a slow save of a few keys sends no byte to cut until it ends
    return HuntScenario(
        nemesis=nemesis,
        workloads=tuple(workloads.split()),
        options={name: value for each in options for name, value in each.items()},
        settings=settings,
    )


def _exclusive(nemesis: str, workloads: str, *options: Options, **settings: Any) -> HuntScenario:
    return replace(_scenario(nemesis, workloads, *options, **settings), exclusive=True)


def _reconfigured(setting: str, *options: Options, then: str = "") -> HuntScenario:
    """Return a scenario that changes a setting of the primary at run time."""
    parameters = {"config-set": {"setting": setting, "victim": "primary"}}
    nemesis = f"config-set,{then}" if then else "config-set"
    return _exclusive(nemesis, "differential", *options, fault_parameters=parameters)


def _focused(comparison: str, seconds: float) -> HuntScenario:
    """Return a fault-free run of one comparison, which needs many commands to meet rare values."""
    focus = {"focus": comparison}
    return _exclusive(
        "none", "differential differential", NO_FSYNC, workload_options=focus, time_limit_s=seconds
    )


def _eviction(policy: str, *options: Options) -> HuntScenario:
    # A growing backlog would take all the memory, and leave none for keys.
    return _reconfigured("maxmemory", {"maxmemory-policy": policy}, SMALL_BACKLOG, *options)


def _common(server: _Server) -> Hunting:
    encodings = dict(SMALL_ENCODINGS)
    if server.version >= (7, 2):
        encodings["set-max-listpack-entries"] = "2"
    groups = (
        EVERYSEC,
        RDB_ONLY,
        NO_FSYNC,
        NO_PREAMBLE,
        encodings,
        server.lazyfree,
        server.acl,
        server.timestamps,
        server.rdb_channel,
    )
    return Hunting(
        workloads=("commands", "stream", "list-append", "queue", "ttl"),
        first=0,
        options=DURABLE_OPTIONS | (KEEP_REPLICATING if server.version >= (7, 0) else {}),
        domains={
            "repl-diskless-sync": ("no",),
            "repl-diskless-load": ("swapdb", "on-empty-db"),
            "repl-backlog-size": ("16kb", "256kb"),
            "auto-aof-rewrite-min-size": ("16kb",),
            "save": ("1 1",),
            "rdbcompression": ("no",),
            "hz": ("100",),
            "maxmemory-policy": EVICTION_POLICIES,
            **({"sanitize-dump-payload": ("yes",)} if server.version >= (6, 2) else {}),
        },
        variants=(
            *(Variant(options=options) for options in groups if options),
            Variant(options=server.io_threads, percent=4),  # rare, because the threads busy-wait
        ),
        weights=WORKLOAD_WEIGHTS,
        partners={"server-failover": PLANNED_FAILOVER_PARTNERS},
        pinned_by=PINNED_OPTIONS,
        weaknesses=WEAKNESSES,
    )


def _with_simulation(real: Hunting, adapt: Callable[..., Hunting], server: _Server) -> Hunting:
    return replace(real, simulated=adapt(real, has_io_threads=server.redis >= (8, 0)))


def _insert_fault_free_runs(scenarios: list[HuntScenario]) -> None:
    """Add the runs that find the most bugs per CPU second. Each avoids the bugs found before."""
    differential = _exclusive("none", "differential differential", EVERYSEC)
    blocking = _exclusive("none", "blocking", EVERYSEC, time_limit_s=BLOCKING_S)
    replies, signals = _focused("replies", REPLIES_S), _focused("signals", SIGNALS_S)
    fault_free = cycle((replies, differential, signals, replies, blocking, differential))
    for turn, at in enumerate(range(FAULT_FREE_PERIOD, len(scenarios), FAULT_FREE_PERIOD)):
        scenarios.insert(at + turn, next(fault_free))


def replication(version: str) -> Hunting:
    """Return the search space for a primary with replicas."""
    server = _Server(version)
    common, timestamps = _common(server), server.timestamps
    scenarios = [
        _scenario("none", "differential commands", EVERYSEC),
        _scenario("none", "blocking", EVERYSEC, time_limit_s=BLOCKING_S),
        _scenario("cut-replication", "differential list-append", EVERYSEC, MEDIUM_BACKLOG, CHAINED),
        _scenario("none", "dialogues messages blocking"),
        _scenario("shutdown", "differential ttl", RDB_ONLY),
        _scenario("rewrite,restart", "commands differential", NO_PREAMBLE, timestamps),
        _scenario("server-failover", "blocking stream", server.acl),
        _scenario("cut-replication,failover", "differential wait", NO_FSYNC, CHAINED),
        _scenario("resync,pause", "differential queue", EVERYSEC, server.rdb_channel),
        _eviction("allkeys-lru", EVERYSEC, server.lazyfree),
        _scenario("resync,restart", "stream differential", DISK_SYNC),
        _scenario("resync,cut-replication", "differential", NO_FSYNC, SWAPDB_LOAD, server.acl),
        _scenario(
            "cut-replication",
            "register",
            RDB_ONLY,
            MEDIUM_BACKLOG,
            CHAINED,
            value_size=60_000,
            rate=40.0,
            keys=0,
        ),
        _scenario("rewrite,kill", "ttl differential", AUTO_REWRITE),
        _scenario("slow-disk,power", "list-append", value_size=2000),
        _scenario("partition,failover", "wait differential"),
        _scenario("rewrite,power-all", "set stream"),
        _scenario("server-failover", "differential ttl", RDB_ONLY, server.lazyfree),
        _scenario("failover", "blocking dialogues"),
        _scenario("rewrite,shutdown", "queue commands", EVERYSEC, AUTO_REWRITE, SMALL_ENCODINGS),
        _reconfigured("appendonly", EVERYSEC, NO_PREAMBLE, timestamps, then="resync"),
        _scenario("client-pause", "ttl dialogues"),
        _scenario("resync,kill", "differential", RDB_ONLY, CHAINED, DISK_SYNC, WRITABLE_REPLICAS),
        _scenario("resync", "blocking", SWAPDB_LOAD, server.rdb_channel),
        _reconfigured("repl-backlog-size", NO_FSYNC, AUTO_REWRITE, then="cut-replication"),
        # Smaller values might all fit into the file's last block.
        _scenario("rewrite,full-disk", "set", EVERYSEC, value_size=2000),
        _scenario("full-disk:lacks=resources,resync", "set", AUTO_REWRITE),
        _exclusive("partition,failover", "set", {"chained": "no"}, write_concern="wait=2"),
        _scenario("none", "dialogues", server.io_threads, time_limit_s=4.0),
        _eviction("volatile-lfu", RDB_ONLY),
        _scenario("cut-replication,resync", "register", server.rdb_channel, value_size=10_000),
        _scenario("resync,full-disk", "differential", EVERYSEC, DISK_SYNC, NO_PREAMBLE),
        _scenario("full-disk", "differential", RDB_ONLY),
        _scenario("stalled-disk,rewrite", "list-append", EVERYSEC, BUSY_DISK),
        _scenario("resync,cut-replication", "differential", NO_FILES, DISK_SYNC, SMALL_ENCODINGS),
        _scenario("rewrite,unreadable-disk", "commands", NO_PREAMBLE),
        _scenario(
            "resync,partition", "set", SHORT_TIMEOUT, server.rdb_channel, interval_s=3.0, rest_s=1.0
        ),
        _eviction("volatile-ttl", NO_FSYNC, {"active-expire-effort": "10"}),
    ]
    if server.version >= (7, 2):
        durable = _exclusive("slow-disk,power", "set", EVERYSEC, write_concern="waitaof=1,1")
        scenarios.insert(len(scenarios) // 2, durable)
    if server.acl:
        default_off = _exclusive("restart", "bank", ACL, {"user": "default off"})
        scenarios.insert(len(scenarios) // 2, default_off)
    _insert_fault_free_runs(scenarios)
    variants = (*common.variants, Variant(options=CHAINED), Variant(options=WRITABLE_REPLICAS))
    # WAIT counts only direct replicas, and some workloads expect replicas to reject writes.
    only_with = {
        "chained": ("differential", "commands", "stream", "ttl", "set", "list-append", "register"),
        "replica-read-only": ("differential", "ttl"),
    }
    real = replace(common, trials=scenarios, variants=variants, only_with=only_with)
    return _with_simulation(real, simulated_search.replication, server)


def sentinel(version: str) -> Hunting:
    """Return the search space for Sentinel. It favours failovers, which only Sentinels add."""
    server = _Server(version)
    scenarios = [
        _scenario("none", "differential dialogues", EVERYSEC),
        _scenario("server-failover", "blocking differential", server.acl),
        _scenario("kill", "differential stream", RDB_ONLY, **ELECTION),
        _scenario("partition-primary", "wait dialogues", **ELECTION),
        _scenario("none", "blocking messages", time_limit_s=BLOCKING_S),
        _scenario("cut-replication,failover", "differential ttl", NO_FSYNC),
        _scenario("rewrite,restart", "commands queue", NO_PREAMBLE, server.acl),
        _exclusive("pause", "set", write_concern="wait=2", **ELECTION),
        _scenario("shutdown", "differential ttl", RDB_ONLY),
        _scenario("rewrite,power-all", "list-append"),
        _scenario("resync,pause", "differential commands", SWAPDB_LOAD, server.rdb_channel),
        _scenario("resync,restart", "stream", DISK_SYNC),
        _eviction("allkeys-random", EVERYSEC),
    ]
    has_coordinated_failover = server.valkey >= (9, 0)
    if has_coordinated_failover:
        coordinated = _scenario("server-failover", "set blocking", {"failover": "coordinated"})
        scenarios.insert(2, coordinated)
    real = replace(_common(server), trials=scenarios)
    adapt = partial(simulated_search.sentinel, has_coordinated_failover=has_coordinated_failover)
    return _with_simulation(real, adapt, server)


def cluster(version: str) -> Hunting:
    """Return the search space for a cluster. It favours migrations and changes of roles."""
    server = _Server(version)
    common = _common(server)
    scenarios = [
        _scenario("none", "blocking", EVERYSEC, time_limit_s=BLOCKING_S),
        _scenario("move-slots", "blocking dialogues", EVERYSEC),
        _scenario("move-slots", "differential commands", EVERYSEC, server.acl),
        _scenario("server-failover", "blocking set"),
        _scenario("none", "differential", EVERYSEC),
        _scenario("move-slots", "messages ttl", RDB_ONLY),
        _scenario("move-slots,restart", "list-append stream"),
        _scenario("shutdown", "differential ttl", RDB_ONLY),
        _scenario("move-replica", "blocking differential", SWAPDB_LOAD),
        _scenario("kill", "dialogues differential", **ELECTION),
        _scenario("rewrite,restart", "commands bank", NO_PREAMBLE, server.timestamps),
        _scenario("move-slots,server-failover", "register blocking"),
        _scenario("cut-replication,resync", "differential", SWAPDB_LOAD, server.rdb_channel),
        _scenario("membership", "set messages"),
        _scenario("partition-primary", "wait blocking", **ELECTION),
        _scenario("rewrite,move-slots", "stream queue", SMALL_ENCODINGS),
        _scenario("takeover", "differential messages", NO_FSYNC, server.lazyfree),
        _scenario("rewrite,power-all", "list-append"),
        _eviction("allkeys-lfu", EVERYSEC),
        _exclusive("pause", "set", write_concern="wait=1", **ELECTION),
        _scenario("move-replica,pause", "register"),
        _scenario("move-slots", "register", fault_parameters={"move-slots": SLOT_RANGE}),
    ]
    variants = list(common.variants)
    has_atomic_migration = server.valkey >= (9, 0) or server.redis >= (8, 4)
    if has_atomic_migration:
        atomic = simulated_search.ATOMIC_MIGRATION
        scenarios.insert(2, _scenario("move-slots", "differential blocking set", atomic))
        variants.append(Variant(options=atomic, percent=40))
    real = replace(
        common,
        trials=scenarios,
        variants=variants,
        settings={"nodes": (3, 9)},
        fault_parameters={
            "move-slots": SLOTS_IN_USE,
            "move-and-kill": SLOT_RANGE,
            "membership": SLOT_RANGE,
        },
    )
    adapt = partial(simulated_search.cluster, has_atomic_migration=has_atomic_migration)
    return _with_simulation(real, adapt, server)


def compatible() -> Hunting:
    """Return the search space for --command, whose options and weaknesses are unknown.

    Other implementations fail most often on unusual commands, so fault-free runs come first.
    """
    scenarios = [
        _scenario("none", "differential"),
        _scenario("none", "commands"),
        _scenario("none", "dialogues blocking messages"),
        _scenario("cut-replication", "differential list-append"),
        _scenario("restart", "commands differential"),
        _scenario("kill", "bank queue"),
        _exclusive("partition,failover", "differential"),
        _scenario("pause", "stream ttl"),
        _scenario("terminate", "differential set"),
    ]
    # A slow disk has no effect on a server that never syncs, which makes a run unknown.
    partners = {"slow-disk": ("power", "power-all")}
    return Hunting(trials=scenarios, first=0, weights=WORKLOAD_WEIGHTS, partners=partners)
