"""The search space for Redis and Valkey binaries in the simulator.

A simulated run costs CPU time for each operation and each server, and little for waiting. Runs
therefore have few clients and nodes, low rates, and timeouts short enough for many failovers.
Fault-free scenarios are omitted, because the simulator adds nothing to them.
"""

from collections.abc import Mapping, Sequence
from itertools import cycle
from typing import Any, Final

from msgspec.structs import replace

from harness.hunting import Hunting, HuntScenario, UnsimulatedCode, Variant, interleaved

Options = Mapping[str, str]

DIFFERENTIAL: Final = "differential"
# These workloads are cheap to run and to check, and detect a single lost or reordered write.
WEIGHTS: Final = {"set": 6, "list-append": 4, "register": 3, "wait": 3, "commands": 3}
# For the scenarios of real-time hunts. `blocking` ignores the rate, so it is left to random runs.
SUBSTITUTES: Final = {DIFFERENTIAL: "commands", "blocking": "list-append"}
LOADS: Final = (
    Variant(settings={"rate": 30.0, "concurrency": 6}),
    Variant(settings={"rate": 60.0, "concurrency": 6}),
    Variant(settings={"rate": 100.0, "concurrency": 10}),
)
# Roles and topology are checked after the last fault, and a later failover can repair what an
# earlier failover broke. Many runs therefore have a single fault cycle.
LENGTHS: Final = (
    Variant(settings={"time_limit_s": 3.0}, percent=60),
    Variant(settings={"time_limit_s": 9.0}, percent=30),
    Variant(settings={"time_limit_s": 18.0}, percent=10),
)
SETTINGS: Final = {"concurrency": (20,), "rate": (400.0,), "value_size": (0, 300, 10_000)}
# Every run gets a few of these and of the real-time options, so that scenarios differ by seed.
DOMAINS: Final = {"aof-use-rdb-preamble": ("no",), "repl-diskless-sync-delay": ("2",)}
OPTION_PERCENT: Final = 15
# The timing of faults that outlast an election, that interrupt the recovery from the previous
# fault, and that need many attempts to hit a short window.
OUTLASTING: Final = {"interval_s": 2.5, "rest_s": 1.0, "time_limit_s": 10.0}
INTERRUPTING: Final = {"interval_s": 0.6}
REPEATED: Final = {"interval_s": 0.3, "time_limit_s": 12.0}
# A user's file, application or bound on recovery presumes the servers' usual timeouts.
FIELDS_PINNING_TIMEOUTS: Final = (
    "config",
    "application",
    "driver",
    "max_unavailable_s",
    "max_recovery_s",
    "max_p99_s",
)
# A short run could end before the user's faults or required operations.
FIELDS_PINNING_LENGTH: Final = (
    *FIELDS_PINNING_TIMEOUTS,
    "plan",
    "interval_s",
    "rest_s",
    "require_ok",
    "require_faults",
)
# The forms of SENTINEL FAILOVER take different code paths, and a forced failover excuses losses.
FAILOVER_MODES: Final = (
    Variant(options={"failover": "forced"}),
    Variant(options={"failover": "coordinated"}),
)
# The simulator charges nothing for loading a file, so no fault or client would meet a server that
# is still loading. The delay is in microseconds for each key of a snapshot or command of an AOF.
LOADING_TIMES: Final = (
    Variant(percent=40),
    *(
        Variant(
            options={"key-load-delay": delay_us, "loading-process-events-interval-bytes": "1024"},
            percent=30,
        )
        for delay_us in ("500", "2000")
    ),
)
# Other faults then begin and heal while a planned failover is in progress.
BACKGROUND_FAILOVERS: Final = {"server-failover": {"background": "true"}}
ONE_SHARD: Final = {"shards": "1"}
THREE_SHARDS: Final = 6  # nodes
# Most workloads give five clients one key or group of keys. Four groups reach all three shards.
CLUSTER_CLIENTS: Final = 20
FAULTS_BETWEEN_SHARDS: Final = frozenset({"move-slots", "move-replica", "membership"})
# A replica that joins a shard would otherwise synchronize within milliseconds, before the next
# fault. The servers' own default is 5 s.
FAULTS_ADDING_REPLICAS: Final = frozenset({"move-replica", "membership"})
DELAYED_SYNC: Final = {"repl-diskless-sync-delay": "2"}
# A classic migration costs several round trips for each slot, even if the slot is empty.
FEW_SLOTS: Final = {"count": "10", "aimed": "true"}


def _one_of(option: str, *values: int) -> list[Variant]:
    return [Variant(options={option: str(value)}) for value in values]


def _cycles(
    nemesis: str, workload: str, timing: Mapping[str, float], *options: Options, **settings: Any
) -> HuntScenario:
    return HuntScenario(
        nemesis=nemesis,
        workloads=(workload,),
        options={name: value for each in options for name, value in each.items()},
        settings={**timing, **settings},
    )


def _storm(nemesis: str, workload: str, *options: Options, **settings: Any) -> HuntScenario:
    timing = {"interval_s": 1.5, "time_limit_s": 14.0}
    return replace(_cycles(nemesis, workload, timing, *options, **settings), storm=True)


PLANNED_FAILOVERS: Final = (
    _cycles("server-failover", "set", INTERRUPTING),
    _cycles("slow,server-failover", "list-append", INTERRUPTING),
    _cycles("partition,server-failover", "set", INTERRUPTING),
    _storm("server-failover,restart,reset", "set"),
    _cycles("pause:victim=replica 2,server-failover", "ttl", INTERRUPTING),
    _cycles("resync,server-failover", "stream", INTERRUPTING),
    _storm("server-failover,partition-one,pause", "wait"),
)
# Restarts from files that a fault has left half written, or that an earlier restart has repaired.
RESTARTS: Final = (
    _cycles("slow-disk,power", "list-append", REPEATED, value_size=2000),
    _storm("rewrite,power,resync", "list-append"),
    _cycles("failover,power-all", "set", INTERRUPTING),
    _cycles("rewrite,restart", "commands", REPEATED, {"auto-aof-rewrite-min-size": "16kb"}),
    _storm("config-set:setting=appendonly,resync,restart", "bank"),
    _cycles("throttle,shutdown", "ttl", INTERRUPTING, {"appendonly": "no", "save": "1 1"}),
    _storm("full-disk,rewrite,kill", "queue"),
)
# A disk or another resource runs out while a server opens, replaces or sends its files.
EVERYSEC: Final = {"appendonly": "yes", "appendfsync": "everysec"}
CONSTANT_REWRITES: Final = {"auto-aof-rewrite-min-size": "1kb", "auto-aof-rewrite-percentage": "1"}
SHORTAGES: Final = (
    _cycles("rewrite,full-disk", "set", INTERRUPTING, EVERYSEC, value_size=2000),
    _storm("full-disk:lacks=forks:victim=primary,resync", "set"),
    _storm("full-disk,config-set:setting=appendonly", "set", EVERYSEC, value_size=2000),
    _cycles("full-disk:lacks=directory-syncs,kill", "set", OUTLASTING, CONSTANT_REWRITES),
    _cycles("resync,full-disk", "list-append", INTERRUPTING, EVERYSEC, value_size=2000),
    _storm("full-disk:lacks=resources,rewrite,resync,restart", "set", CONSTANT_REWRITES),
)
# Full and partial resynchronizations that meet a change of roles, a restart or a limit.
SYNCHRONIZATIONS: Final = (
    _storm("failover,cut-replication,restart", "commands"),
    _storm("resync,failover,reset", "list-append", {"repl-diskless-load": "swapdb"}),
    _cycles("throttle,resync,kill", "set", INTERRUPTING, value_size=2000),
    _storm("config-set:setting=client-output-buffer-limit,pause,resync", "set", value_size=2000),
    _storm("half-open,failover", "wait", {"repl-backlog-size": "16kb"}),
    _cycles(
        "config-set:setting=maxmemory,failover",
        "list-append",
        INTERRUPTING,
        {"maxmemory-policy": "noeviction"},
    ),
    _cycles("clock-jump,failover", "ttl", INTERRUPTING),
)
ELECTIONS: Final = (
    _cycles("kill:victim=primary", "set", OUTLASTING),
    _cycles("partition-primary", "wait", OUTLASTING),
    _storm("partition,kill", "list-append"),
    _cycles("pause-and-kill", "set", OUTLASTING),
    _cycles("pause:victim=primary", "register", OUTLASTING),
    _storm("power,pause,slow", "set"),
    _cycles("resync,kill:victim=primary", "list-append", OUTLASTING),
    _cycles("lossy,shutdown:victim=primary", "commands", OUTLASTING),
)
# Changes of a cluster's slots and members that some nodes miss, or that meet a failover.
RESHARDINGS: Final = (
    _storm("move-slots,server-failover", "set"),
    _cycles("move-replica,kill:victim=primary", "register", OUTLASTING, interval_s=1.0),
    _storm("move-slots,pause,restart", "list-append"),
    _cycles("partition-one,membership", "set", INTERRUPTING),
    _storm("move-replica,server-failover,partition", "set"),
    _cycles("partition-bus,move-slots", "ttl", OUTLASTING),
)
# The source of an atomic migration forks to send its snapshot.
ATOMIC_MIGRATION: Final = {"moves": "atomic"}
MIGRATION_WITHOUT_FORKS: Final = _storm(
    "move-slots,full-disk:lacks=forks:victim=primary", "set", ATOMIC_MIGRATION
)


def _cheaper(scenario: HuntScenario) -> HuntScenario:
    """Adapt a scenario of real-time hunts. Its long faults would not fit into a short run."""
    workloads = dict.fromkeys(SUBSTITUTES.get(name, name) for name in scenario.workloads)
    timing = OUTLASTING if scenario.settings.get("interval_s", 0) > OUTLASTING["interval_s"] else {}
    return replace(scenario, workloads=list(workloads), settings={**scenario.settings, **timing})


def _adapted(
    real: Hunting,
    scenarios: Sequence[HuntScenario],
    timeouts: Sequence[Sequence[Variant]],
    *,
    has_io_threads: bool,
) -> Hunting:
    """Return a real-time search space with further scenarios, less what cannot be simulated."""
    inherited = [
        _cheaper(each)
        for each in real.trials
        # Only `differential` tolerates the settings of its exclusive scenarios, such as eviction.
        if each.nemesis != "none" and not (each.exclusive and DIFFERENTIAL in each.workloads)
    ]
    # A replica may wait this long on a dead link, and a run waits for the replica.
    timeouts = [*timeouts, _one_of("repl-timeout", 3, 10, 30), LOADING_TIMES]
    names = {name for variants in timeouts for each in variants for name in each.options}
    pinned = {field: {*real.pinned_by.get(field, ()), *names} for field in FIELDS_PINNING_TIMEOUTS}
    for field in FIELDS_PINNING_LENGTH:
        pinned[field] = {*pinned.get(field, real.pinned_by.get(field, ())), "time_limit_s"}
    untested = f"the workload {DIFFERENTIAL}{'' if has_io_threads else ' and io-threads'}"
    return replace(
        real,
        workloads=tuple(WEIGHTS),
        trials=interleaved(scenarios, inherited),
        lacks=real.lacks | {DIFFERENTIAL},
        weights={"dialogues": 1, **WEIGHTS},
        settings={**SETTINGS, **real.settings},
        variants=[v for v in real.variants if has_io_threads or "io-threads" not in v.options],
        domains={**real.domains, **DOMAINS},
        option_percent=OPTION_PERCENT,
        fault_parameters={**real.fault_parameters, **BACKGROUND_FAILOVERS},
        partners={},  # a failover that cannot complete costs little, and must be safe too
        dimensions=(LOADS, LENGTHS, *timeouts),
        pinned_by={**real.pinned_by, **pinned},
        unsimulated=UnsimulatedCode(name=untested),
    )


def replication(real: Hunting, *, has_io_threads: bool) -> Hunting:
    """Return the search space for a primary with replicas."""
    scenarios = interleaved(PLANNED_FAILOVERS, RESTARTS, SYNCHRONIZATIONS, SHORTAGES)
    return _adapted(real, scenarios, (), has_io_threads=has_io_threads)


def sentinel(real: Hunting, *, has_io_threads: bool, has_coordinated_failover: bool) -> Hunting:
    """Return the search space for Sentinel."""
    timeouts = (
        # Below 1 s, Sentinels depose each new primary before they have reconnected to it. With slow
        # replicas that never ends, and its losses would hide all others.
        _one_of("down-after-milliseconds", 1100, 1300),
        _one_of("failover-timeout", 2000, 3000, 6000),
    )
    scenarios = interleaved(ELECTIONS, PLANNED_FAILOVERS, RESTARTS, SYNCHRONIZATIONS, SHORTAGES)
    found = _adapted(real, scenarios, timeouts, has_io_threads=has_io_threads)
    if not has_coordinated_failover:
        return found
    return replace(found, dimensions=(*found.dimensions, FAILOVER_MODES))


def _for_cluster(scenario: HuntScenario) -> HuntScenario:
    faults = scenario.nemesis.split(",")
    if FAULTS_BETWEEN_SHARDS.intersection(faults):
        scenario = replace(scenario, nodes=THREE_SHARDS)
    if FAULTS_ADDING_REPLICAS.intersection(faults):
        scenario = replace(scenario, options={**DELAYED_SYNC, **scenario.options})
    # At a low rate `set` fills a single key, so most faults would hit a shard without data.
    names = ["list-append" if name == "set" else name for name in scenario.workloads]
    return replace(scenario, workloads=list(dict.fromkeys(names)))


def cluster(real: Hunting, *, has_io_threads: bool, has_atomic_migration: bool) -> Hunting:
    """Return the search space for a cluster.

    One shard is the cheapest topology, and its second replica has to follow each failover. An
    election needs the primaries of three shards.
    """
    # With nine nodes, two replicas compete in an election, and the loser has to follow the winner.
    sizes = cycle((THREE_SHARDS, 9))
    elections = [replace(each, nodes=next(sizes)) for each in ELECTIONS]
    scenarios = interleaved(
        PLANNED_FAILOVERS, elections, RESHARDINGS, RESTARTS, SYNCHRONIZATIONS, SHORTAGES
    )
    if has_atomic_migration:
        scenarios.insert(scenarios.index(SHORTAGES[1]) + 1, MIGRATION_WITHOUT_FORKS)
    timeouts = (_one_of("cluster-node-timeout", 500, 700, 1500),)
    found = _adapted(real, scenarios, timeouts, has_io_threads=has_io_threads)
    topologies = (
        Variant(settings={"nodes": 3}, options=ONE_SHARD, percent=40),
        Variant(settings={"nodes": 4}, options=ONE_SHARD, percent=15),
        Variant(settings={"nodes": THREE_SHARDS}, options={"shards": "3"}, percent=35),
        Variant(settings={"nodes": 9}, options={"shards": "3"}, percent=10),
    )
    loads = [replace(v, settings={**v.settings, "concurrency": CLUSTER_CLIENTS}) for v in LOADS]
    return replace(
        found,
        trials=[
            _for_cluster(each)
            for each in found.trials
            if "move-slots" not in each.settings.get("fault_parameters", ())
        ],
        weights={**found.weights, "set": 2},
        dimensions=(topologies, *(loads if each is LOADS else each for each in found.dimensions)),
        settings={**found.settings, "nodes": (9,)},
        fault_parameters={
            **found.fault_parameters,
            "move-and-kill": FEW_SLOTS,
            "membership": FEW_SLOTS,
        },
    )
