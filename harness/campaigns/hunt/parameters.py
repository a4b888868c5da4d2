"""Varies workload options, disk faults and the simulated network in hunts of real servers."""

import random
from collections.abc import Mapping, Sequence

from msgspec.structs import asdict, replace

from harness.campaigns.hunt.space import pins_thresholds
from harness.environments.preload.disk_clock_faults import UNSYNCED_OPTION, Preloading
from harness.environments.protocol import runs_models
from harness.hunting import Hunting
from harness.nemesis.disk import SlowDisk
from harness.nemesis.process import PowerLoss
from harness.running.building.assembly import RunParts
from harness.spec import Spec

VARIED_PERCENT = 50  # the chance that a parameter gets an alternative value
# A long sync widens the window between a premature acknowledgement and durability.
SYNC_DELAYS = {"fsync_ms": ("50", "100")}
POWER_LOSSES = {UNSYNCED_OPTION: ("lost",)}
# From one rack to several regions. A range gives each directed link its own latency, so that news
# can reach a node through a third node before it arrives directly.
LATENCIES = ("25us..500us", "100us..5ms", "100us..30ms", "1ms..30ms", "2ms")
JITTERS = ("50us", "2ms", "10ms")
# Failover code matters only if the replicas differ, so most runs of real servers make them differ.
UNEVEN_TIMINGS = {
    "replication-delay": ("0ms", "100ms", "300ms", "300ms"),
    "stagger": ("0ms", "100ms", "300ms", "300ms"),
    "backoff": ("no", "yes", "yes"),
    "short-reads": ("no", "yes", "yes", "yes"),
}


def vary_parameters(spec: Spec, parts: RunParts, hunting: Hunting, rng: random.Random) -> Spec:
    """Randomize the parameters that apply to a run, unless the user or a scenario has set them."""

    def varied(domains: Mapping[str, Sequence[str]], given: Mapping[str, str]) -> dict[str, str]:
        names = [name for name in domains if domains[name] and rng.randrange(100) < VARIED_PERCENT]
        return {**{name: rng.choice(domains[name]) for name in names}, **given}

    if parts.plan.operations is None:
        own = {} if parts.spec.client_program else hunting.workload_domains
        tunables = parts.workload.tunables.items()
        domains = {name: own.get(name, tunable.alternatives) for name, tunable in tunables}
        spec = replace(spec, workload_options=varied(domains, spec.workload_options))
    if spec.plan is None and SlowDisk.name in spec.nemesis.split(","):
        delay = varied(SYNC_DELAYS, spec.fault_parameters.get(SlowDisk.name, {}))
        spec = replace(spec, fault_parameters=spec.fault_parameters | {SlowDisk.name: delay})
    if isinstance(parts.env, Preloading) and any(isinstance(f, PowerLoss) for f in parts.faults):
        spec = replace(spec, env_options=varied(POWER_LOSSES, spec.env_options))
    if parts.env.simulated and not pins_thresholds(asdict(spec)):
        delays = {"latency": rng.choice(LATENCIES), "jitter": rng.choice(JITTERS)}
        if not runs_models(parts.env):
            delays |= {name: rng.choice(values) for name, values in UNEVEN_TIMINGS.items()}
        spec = replace(spec, env_options=delays | spec.env_options)
    return spec
