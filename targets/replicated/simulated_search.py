"""The search space for Redis and Valkey binaries in the simulator.

A simulated run costs CPU time for each operation and each server, and little for waiting. Runs
therefore have few clients and nodes, low rates, and timeouts short enough for many failovers.
Fault-free scenarios are omitted, because the simulator adds nothing to them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.hunting import Hunting, HuntScenario, UnsimulatedCode, Variant, interleaved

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
SETTINGS: Final = {"concurrency": (20,), "rate": (400.0,), "value_size": (0, 300, 10_000)}
# The time between the steps of a scenario whose faults outlast an election, and of one whose faults
# interrupt the recovery from earlier faults.
OUTLASTING: Final = {"interval_s": 3.0, "rest_s": 1.0, "time_limit_s": 20.0}
INTERRUPTING: Final = {"interval_s": 0.6, "time_limit_s": 15.0}
# A user's file, application or bound on recovery presumes the servers' usual timeouts.
FIELDS_PINNING_TIMEOUTS: Final = (
    "config", "application", "driver", "max_unavailable_s", "max_recovery_s", "max_p99_s",
)  # fmt: skip
ONE_SHARD: Final = {"shards": "1"}
THREE_SHARDS: Final = 6  # nodes
FAULTS_BETWEEN_SHARDS: Final = frozenset({"move-slots", "move-replica", "membership"})
# A classic migration costs several round trips for each slot, even if the slot is empty.
FEW_SLOTS: Final = {"count": "10", "aimed": "true"}


def _one_of(option: str, *values: int) -> list[Variant]:
    return [Variant(options={option: str(value)}) for value in values]


def _cycles(nemesis: str, workload: str, timing: dict[str, float], **more: Any) -> HuntScenario:
    return HuntScenario(nemesis=nemesis, workloads=(workload,), settings=timing, **more)


def _storm(nemesis: str, workload: str, **more: Any) -> HuntScenario:
    timing = {"interval_s": 2.5, "time_limit_s": 20.0}
    return _cycles(nemesis, workload, timing, storm=True, **more)


PLANNED_FAILOVERS: Final = (
    _cycles("server-failover", "set", INTERRUPTING),
    _cycles("slow,server-failover", "list-append", INTERRUPTING),
    _storm("server-failover,restart,reset", "set"),
    _storm("server-failover,partition-one,pause", "wait"),
)
RECOVERIES: Final = (
    _storm("rewrite,power,resync", "list-append"),
    _storm("failover,cut-replication,restart", "commands"),
)
ELECTIONS: Final = (
    _cycles("kill:victim=primary", "set", OUTLASTING),
    _cycles("partition-primary", "wait", OUTLASTING),
    _storm("partition,kill", "list-append"),
    _cycles("pause:victim=primary", "register", OUTLASTING),
    _storm("power,pause,slow", "set"),
    _cycles("lossy,shutdown:victim=primary", "commands", OUTLASTING),
)


def _cheap_workloads(names: Sequence[str]) -> list[str]:
    return list(dict.fromkeys(SUBSTITUTES.get(name, name) for name in names))


def _adapted(
    real: Hunting,
    scenarios: Sequence[HuntScenario],
    timeouts: Sequence[Sequence[Variant]],
    *,
    has_io_threads: bool,
) -> Hunting:
    """Return a real-time search space with further scenarios, less what cannot be simulated."""
    inherited = [
        replace(each, workloads=_cheap_workloads(each.workloads))
        for each in real.trials
        # Only `differential` tolerates the settings of its exclusive scenarios, such as eviction.
        if each.nemesis != "none" and not (each.exclusive and DIFFERENTIAL in each.workloads)
    ]
    timeouts = [*timeouts, _one_of("repl-timeout", 3, 10, 60)]
    names = {name for variants in timeouts for each in variants for name in each.options}
    pinned = {field: {*real.pinned_by.get(field, ()), *names} for field in FIELDS_PINNING_TIMEOUTS}
    untested = f"the workload {DIFFERENTIAL}{'' if has_io_threads else ' and io-threads'}"
    return replace(
        real,
        workloads=tuple(WEIGHTS),
        trials=interleaved(scenarios, inherited[: len(scenarios)]) + inherited[len(scenarios) :],
        lacks=real.lacks | {DIFFERENTIAL},
        weights={"dialogues": 1, **WEIGHTS},
        settings={**SETTINGS, **real.settings},
        variants=[v for v in real.variants if has_io_threads or "io-threads" not in v.options],
        dimensions=(LOADS, *timeouts),
        pinned_by={**real.pinned_by, **pinned},
        unsimulated=UnsimulatedCode(name=untested),
    )


def replication(real: Hunting, *, has_io_threads: bool) -> Hunting:
    """Return the search space for a primary with replicas."""
    scenarios = interleaved(PLANNED_FAILOVERS, RECOVERIES)
    return _adapted(real, scenarios, (), has_io_threads=has_io_threads)


def sentinel(real: Hunting, *, has_io_threads: bool) -> Hunting:
    """Return the search space for Sentinel."""
    timeouts = (
        _one_of("down-after-milliseconds", 500, 1300),
        _one_of("failover-timeout", 2000, 3000, 6000),
    )
    scenarios = interleaved(ELECTIONS, PLANNED_FAILOVERS, RECOVERIES)
    return _adapted(real, scenarios, timeouts, has_io_threads=has_io_threads)


def cluster(real: Hunting, *, has_io_threads: bool) -> Hunting:
    """Return the search space for a cluster.

    One shard is the cheapest topology, and its second replica has to follow each failover. An
    election needs the primaries of three shards.
    """
    elections = [replace(each, nodes=THREE_SHARDS) for each in ELECTIONS]
    scenarios = interleaved(PLANNED_FAILOVERS, elections, RECOVERIES)
    timeouts = (_one_of("cluster-node-timeout", 500, 700, 1500),)
    found = _adapted(real, scenarios, timeouts, has_io_threads=has_io_threads)
    topologies = (
        Variant(settings={"nodes": 3}, options=ONE_SHARD, percent=40),
        Variant(settings={"nodes": 4}, options=ONE_SHARD, percent=15),
        Variant(settings={"nodes": THREE_SHARDS}, options={"shards": "3"}, percent=35),
        Variant(settings={"nodes": 9}, options={"shards": "3"}, percent=10),
    )
    return replace(
        found,
        trials=[
            replace(each, nodes=THREE_SHARDS)
            if FAULTS_BETWEEN_SHARDS.intersection(each.nemesis.split(","))
            else each
            for each in found.trials
            if "move-slots" not in each.settings.get("fault_parameters", ())
        ],
        dimensions=(topologies, *found.dimensions),
        settings={**found.settings, "nodes": (9,)},
        fault_parameters={
            **real.fault_parameters,
            "move-and-kill": FEW_SLOTS,
            "membership": FEW_SLOTS,
        },
    )
