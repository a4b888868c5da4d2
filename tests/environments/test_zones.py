"""The placement of hosts in availability zones, and the option that enables them."""

import random
from collections import Counter
from collections.abc import Iterable
from itertools import permutations
from pathlib import Path

import msgspec
import pytest

from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from harness.environments.zones import ZONES, spread_hosts, spread_shards
from harness.errors import UsageError
from harness.history.record import EnvironmentInfo
from harness.running.resolution.simulator_config import with_random_simulator_config
from harness.simulation.link import OPERATOR
from harness.spec import Spec
from tests.support.exploration import seeds


def environment(folder: Path, nodes: int = 3, seed: int = 0, **own: str) -> SimulatedEnvironment:
    world = with_random_simulator_config(Spec(seed=seed)).world if seed else None
    return SimulatedEnvironment(
        EnvironmentOptions(nodes=nodes, run_dir=folder, seed=seed, world=world, own=own)
    )


def is_even(zones: Iterable[int | None]) -> bool:
    counts = Counter(zones)
    return (
        counts.keys() <= set(ZONES)
        and max(counts.values()) - min(map(counts.__getitem__, ZONES)) <= 1
    )


@pytest.mark.parametrize("seed", seeds(3, 30))
def test_every_replicated_group_is_spread_evenly(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(30):
        env = environment(tmp_path, rng.randint(1, 16), zones="2ms")
        count = rng.randint(1, len(env.nodes))
        shards = [env.nodes[i::count] for i in range(count)]
        helpers = [f"helper{i}" for i in range(rng.randint(1, 7))]
        spread_shards(env, shards)
        for process, host in spread_hosts(env, dict.fromkeys(helpers, "n1")).items():
            env.declare(process, host)
        assert env.placement is not None
        for group in (*shards, [each[0] for each in shards], helpers, env.client_hosts):
            assert is_even(map(env.placement.zone_of, group)), (shards, group)


def test_without_zones_processes_keep_their_usual_hosts(tmp_path: Path) -> None:
    env, usual = environment(tmp_path, 2), {"a": "n1", "b": "n2", "c": "n1"}
    assert spread_hosts(env, usual) == usual
    assert env.describe().zones is None


def test_only_links_between_two_zones_are_longer(tmp_path: Path) -> None:
    env = environment(tmp_path, zones="2ms", latency="1ms", jitter="0ms")
    env.declare("store", "store")
    zone_of = {"n1": 1, "n2": 2, "c1": 1, "c3": 3, "store": None, OPERATOR: None}
    for one, other in permutations(zone_of, 2):
        is_far = len({zone_of[one], zone_of[other]} - {None}) == 2
        link = env.world.network.link(one, other)
        assert min(link.latency() for _ in range(5)) == (2_000_000 if is_far else 1_000_000)


def test_the_seed_chooses_neither_the_network_nor_the_client_hosts(tmp_path: Path) -> None:
    usual = environment(tmp_path, zones="2ms")
    for seed in range(1, 6):
        env = environment(tmp_path, seed=seed, zones="2ms")
        assert (env.delays, env.client_hosts) == (usual.delays, ("c1", "c2", "c3"))
        world = with_random_simulator_config(Spec(seed=seed, env_options={"zones": "2ms"})).world
        assert world is not None
        assert (world.high_ns, world.client_hosts) == (usual.delays.high_ns, 3)


@pytest.mark.parametrize(
    ("own", "message"),
    [
        *(({"zones": text}, "as in zones=2ms") for text in ("3", "", "yes", "-1ms", "1ms..2ms")),
        ({"zones": "41ms"}, "the limit is 40 ms"),
        ({"zones": "21ms", "latency": "40ms", "jitter": "0ms"}, "the limit is 20 ms"),
    ],
)
def test_a_bad_value_is_refused(tmp_path: Path, own: dict[str, str], message: str) -> None:
    with pytest.raises(UsageError, match=f"--env-option zones.*{message}"):
        environment(tmp_path, **own)


def test_a_record_from_before_zones_has_none() -> None:
    assert msgspec.json.decode('{"environment": "local"}', type=EnvironmentInfo).zones is None
