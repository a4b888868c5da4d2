"""Generates the simulator configuration from the seed, before the target is created.

With `--nemesis all` on a simulated Python model, the seed determines the number of nodes, the
network delays, the speed of the servers, the number of client hosts and the share of reads, so
every seed is a different test. The faults are generated later, see `plan`.
"""

import msgspec

from harness.environments import zones
from harness.random_streams import stream
from harness.spec import SimulatorConfig, Spec

NODES = (2, 3, 3, 3, 4, 5, 6)


def with_random_simulator_config(spec: Spec) -> Spec:
    """Return the spec with a random simulator configuration, and a random node count if unset."""
    rng = stream(spec.seed, "world")
    # Sample the node count even if the spec sets it, so that the later values depend only on the
    # seed.
    nodes = rng.choice(NODES)
    low = rng.choice((20_000, 50_000, 200_000, 1_000_000))
    world = SimulatorConfig(
        low_ns=low,
        high_ns=low * rng.choice((2, 5, 20)),
        slow_per_1024=rng.choice((0, 1, 10, 100)),
        bytes_per_s=rng.choice((1_000_000, 12_500_000, 125_000_000)),
        reads_percent=rng.randint(20, 80),
        client_hosts=rng.randint(1, 5),
        service_ns=rng.choice((5_000, 20_000, 100_000, 500_000)),
        drawn=("nodes",) if spec.nodes is None else (),
    )
    if zones.OPTION in spec.env_options:
        world = zones.with_zone_network(world)
    node_count = nodes if spec.nodes is None else spec.node_count
    return msgspec.structs.replace(spec, nodes=node_count, world=world)
