"""Generates short simulated runs that usually lose writes."""

import random

from msgspec.structs import replace

from harness.campaigns.hunt.generator import SpecGenerator
from harness.inputs.fault_parameters import parse_nemesis
from harness.spec import Spec

KINDS = ("redis", "sentinel", "cluster", "resharding")  # the last is a cluster whose slots move
WORKLOADS = ("register", "counter", "list-append", "set")
VOLATILE = {"appendonly": "no", "save": ""}
DURABLE = {"appendonly": "yes", "appendfsync": "always"}
SNAPSHOTS = {"appendonly": "no", "save": "1 1"}
SYNCED_EACH_SECOND = {"appendonly": "yes", "appendfsync": "everysec"}
MIN_REPLICAS = {"min-replicas-to-write": "1", "min-replicas-max-lag": "2"}

# Faults that lose writes with any persistence, because they promote a replica that lags.
LOSSY_PROMOTIONS = {
    "redis": (
        "cut-and-kill",
        "partition-primary,failover",
        "partition,failover",
        "slow,failover,kill",
        "restart,failover,partition-primary",
    ),
    "sentinel": (
        "partition-primary",
        "partition-primary,kill",
        "partition-primary,server-failover",
        "partition-primary,power",
        "server-failover",
    ),
    "cluster": (
        "partition-primary",
        "partition-primary,takeover",
        "partition-primary,restart:victim=primary",
        "cut-and-kill",
    ),
    "resharding": (
        "move-slots,partition-primary",
        "move-slots,partition-primary,takeover",
        "move-slots:count=1:aimed=true,partition-primary",
        "move-slots,cut-and-kill",
    ),
}
# Faults that lose writes unless each write is synced, mixed with promotions that may be harmless.
LOSSY_RESTARTS = {
    "redis": ("power:victim=primary", "server-failover,power:victim=primary", "failover,power-all"),
    "sentinel": ("restart:victim=primary", "kill:victim=primary,power-all", "partition,power-all"),
    "cluster": ("restart:victim=primary", "server-failover,power-all", "takeover,power-all"),
    "resharding": ("move-slots,power-all", "move-slots,restart:victim=primary", "move-and-kill"),
}
RESTART_SHARE = 0.35
HUNT_PERIOD = 10  # one seed in this many has the faults and settings of a hunt's run
MAX_HUNT_POSITION = 30
TIME_LIMITS_S = {"redis": 5.0, "sentinel": 7.0, "cluster": 5.0, "resharding": 5.0}
QUICK_ELECTIONS = {
    "sentinel": {"down-after-milliseconds": "500"},
    "cluster": {"cluster-node-timeout": "500"},
}
INTERVAL_S = 2.0
RATE = 25.0
COLD_KEYS = 100  # every sample reads them all


def spec_of(
    kind: str, workload: str, seed: int, binary: str | None = None, *, is_faulty: bool = False
) -> Spec:
    """Return a run. With `is_faulty`, only a server that fails to sync loses data in a restart."""
    rng, target = random.Random(f"{kind} {seed}"), "cluster" if kind == "resharding" else kind
    fixed = {"workload": workload, "environment": "simulated", "rate": RATE}
    fixed |= {"time_limit_s": TIME_LIMITS_S[kind]} | ({"binary": binary} if binary else {})
    fixed |= {"keys": COLD_KEYS} if workload == "register" else {}
    if seed % HUNT_PERIOD == HUNT_PERIOD - 1 and kind == target and not is_faulty:
        generator = SpecGenerator(target, seed, fixed)
        *_, spec = (generator.next() for _ in range(rng.randint(1, MAX_HUNT_POSITION)))
        # The sampler does not log in.
        return replace(spec, options={k: v for k, v in spec.options.items() if k != "acl"})
    if is_faulty:
        faults, persistence = [each for each in LOSSY_RESTARTS[kind] if "power" in each], (DURABLE,)
    elif rng.random() < RESTART_SHARE:
        faults, persistence = LOSSY_RESTARTS[kind], (VOLATILE, SNAPSHOTS, SYNCED_EACH_SECOND)
    else:
        faults = LOSSY_PROMOTIONS[kind]
        persistence = (VOLATILE, SNAPSHOTS, SYNCED_EACH_SECOND, DURABLE)
    nemesis, parameters = parse_nemesis(rng.choice(faults))
    options = rng.choice(persistence) | rng.choice([{}, MIN_REPLICAS])
    options |= QUICK_ELECTIONS.get(target, {})
    return Spec(
        target=target,
        seed=seed,
        nemesis=nemesis,
        fault_parameters=parameters,
        options=options,
        # On ext4, a node that does not sync may refuse to restart, which hides its losses.
        env_options={"file-system": "xfs"} if "power" in nemesis else {},
        concurrency=6,
        interval_s=INTERVAL_S,
        **fixed,
    )
