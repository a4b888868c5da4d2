"""The search space of `harness hunt` for a replicated database whose internals are unknown."""

import itertools
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.hunting import Hunting, HuntScenario

# Each fault outlasts an election, and so does the fault-free period after it.
ELECTIONS: Final = {"interval_s": 1.6}
# Many restarts, so that some interrupt a snapshot or a recovery.
FREQUENT: Final = {"interval_s": 0.8}
ANY_NODE: Final = {"clients": "any"}

# Faults and `Spec` fields. A hunt skips the scenarios whose faults the database does not support.
Scenarios = Sequence[tuple[str, Mapping[str, Any]]]
SINGLE_FAILURES: Final[Scenarios] = (
    ("kill:victim=primary", ELECTIONS),
    ("partition-primary", ELECTIONS),
    ("restart:victim=primary", FREQUENT),
    ("pause", ELECTIONS),
    ("membership", ELECTIONS),
)
# Without a claim of linearizability, a database may lose writes with a majority of its nodes, and
# its followers may serve stale reads.
QUORUM_FAILURES: Final[Scenarios] = (
    ("restart:victim=all", ELECTIONS | ANY_NODE),
    ("cut-and-remove", ELECTIONS),
    ("partition", ELECTIONS | ANY_NODE),
    ("kill:victim=majority", ELECTIONS),
    ("slow,restart:victim=primary", FREQUENT | ANY_NODE),
    ("slow-disk,kill,pause", ANY_NODE),
    ("restart", FREQUENT),
    ("partition,kill", ANY_NODE),
    ("partition,membership", ELECTIONS),
)
# These expose a write that is acknowledged before it is durable. In a cluster, the time that
# replication takes can hide that, so a single node is tested too.
POWER_FAILURES: Final = (
    HuntScenario(
        nemesis="slow-disk,power-all",
        nodes=1,
        settings={"time_limit_s": 30.0, "env_options": {"unsynced": "lost"}},
    ),
    HuntScenario(nemesis="slow-disk,power-all", settings=ELECTIONS),
)
APPEND_ONLY: Final = ("set", "list-append")  # in these workloads, no overwrite hides a lost write
# Isolation bugs need overlapping transactions instead of faults. The clients share one group of
# keys, and wait for locks instead of reconnecting. Short-lived keys mix inserts with updates.
CONTENTION: Final = HuntScenario(
    nemesis="none",
    workloads=("list-append", "rw-register"),
    exclusive=True,
    settings={
        "concurrency": 5,
        "timeout_s": 3.0,
        "time_limit_s": 30.0,
        "rate": 400.0,
        "workload_options": {"length": "8", "reads": "10", "writes-per-key": "12"},
    },
)


def cluster_hunting(
    workloads: Sequence[str],
    domains: Mapping[str, Sequence[str]],
    *,
    linearizable: bool,
    runs_alone: bool = True,
    is_resizable: bool = True,
) -> Hunting:
    """Return a configuration that opens with two workloads under each general scenario.

    Args:
        workloads: The supported workloads. The first runs under every scenario.
        domains: Alternative values, by target option.
        linearizable: Whether the database claims linearizability, as a consensus group does.
        runs_alone: Whether the database can run as a single node.
        is_resizable: Whether it can run with any other number of nodes than the default.
    """
    scenarios = [*SINGLE_FAILURES, *(QUORUM_FAILURES if linearizable else ())]
    others = itertools.cycle(workloads[1:] or workloads)
    with_faults = [
        HuntScenario(nemesis=nemesis, settings=settings, workloads=(workloads[0], next(others)))
        for nemesis, settings in scenarios
    ]
    # A run is grouped by its worst violation, so a bug in failovers would hide the bugs that need
    # no fault. Every workload therefore begins with a short fault-free run.
    fault_free = HuntScenario(
        nemesis="none",
        options={name: values[0] for name, values in domains.items()},
        settings={"time_limit_s": 5.0},
    )
    append_only = [name for name in APPEND_ONLY if name in workloads] or workloads[:1]
    power = [replace(each, workloads=append_only) for each in POWER_FAILURES if linearizable]
    if not (runs_alone and is_resizable):
        power = [replace(each, nodes=None) for each in power]
    # Two nodes have no quorum during any fault, so such a run proves nothing.
    settings: dict[str, Sequence[Any]] = (
        {"nodes": (4, 5), "clients": ("stubborn", "any")} if linearizable else {}
    )
    transactional = [name for name in CONTENTION.workloads if name in workloads]
    contention = [replace(CONTENTION, workloads=transactional)] if transactional else []
    return Hunting(
        workloads=workloads,
        trials=[fault_free, *power, *with_faults, *contention],
        domains=domains,
        option_percent=50,  # the options are few, and were listed in order to be tested
        settings=settings if is_resizable else settings | {"nodes": ()},
    )
