"""A scripted plan has the same verdict on real TCP, through the proxy and in the simulator."""

import json

import pytest

from tests.environments.conftest import run_in_process
from tests.environments.plans import OVERTIME

VALID, INVALID = 0, 1
REPLICAS = ["replica 1", "replica 2"]
# The only key of these runs is in the shard s3.
SHARD = ["primary of s3", "replica 1 of s3"]
OTHER_SHARDS = [f"{role} of {s}" for s in ("s1", "s2") for role in ("primary", "replica 1")]
DURABLE = "--option", "appendonly=yes", "--option", "appendfsync=always"
MIN_REPLICAS = "--option", "min-replicas-to-write=1", "--option", "min-replicas-max-lag=2"


def step(fault, at_s, until_s, **arguments):
    return {"fault": fault, "at_s": at_s, "until_s": until_s, "arguments": arguments}


def one_way(senders, receivers, until_s):
    return step("partition", 1, until_s, kind="one-way", grudge=dict.fromkeys(receivers, senders))


def split(kind, some, others, until_s):
    grudge = {**dict.fromkeys(some, others), **dict.fromkeys(others, some)}
    return step("partition", 1, until_s, kind=kind, grudge=grudge)


def ring(hosts, until_s):
    """Return a partition in which each host reaches only its two neighbours."""
    grudge = {host: (hosts * 2)[i + 2 : i + len(hosts) - 1] for i, host in enumerate(hosts)}
    return step("partition", 1, until_s, kind="ring", grudge=grudge)


# By name, which begins with the target: the verdict, the steps and further options.
PLANS = {
    "redis-primary-receives-nothing": (
        INVALID,
        [
            one_way(REPLICAS, ["primary"], 4),
            step("kill", 3, 4, victim="n1"),
            step("failover", 3.2, 4),
        ],
        DURABLE,
    ),
    "redis-min-replicas-bounds-a-one-way-partition": (
        VALID,
        [one_way(["primary"], REPLICAS, 10), step("failover", 9, 10)],
        (*MIN_REPLICAS, "--max-loss", "6s"),
    ),
    "redis-killed-primary-loses-its-backlog": (
        INVALID,
        [
            split("primary", ["primary"], REPLICAS, 4),
            step("kill", 3.5, 7, victim="n1"),
            step("failover", 6, 7),
        ],
        (*DURABLE, "--value-size", "2kB"),
    ),
    "redis-killed-primary-loses-a-small-backlog": (
        INVALID,
        [
            split("primary", ["primary"], REPLICAS, 7),
            step("kill", 3, 10, victim="n1"),
            step("failover", 9, 10),
        ],
        DURABLE,
    ),
    "redis-one-way-partition-heals": (VALID, [one_way(REPLICAS, ["primary"], 3)], ()),
    "sentinel-bridge": (VALID, [split("bridge", ["n1"], ["n3"], 6)], ()),
    "redis-paused-replica-catches-up": (
        VALID,
        [step("pause", 1, 3, victim="replica 1"), split("one", ["n3"], ["n1", "n2"], 3)],
        ("--value-size", "2kB"),
    ),
    "redis-clients-are-partitioned": (VALID, [split("client", ["c1"], ["primary"], 3)], ()),
    "sentinel-isolated-primary": (INVALID, [split("primary", ["n1"], ["n2", "n3"], 9)], ()),
    "sentinel-primary-receives-nothing": (INVALID, [one_way(["n2", "n3"], ["n1"], 9)], ()),
    "sentinel-primary-sends-nothing": (INVALID, [one_way(["n1"], ["n2", "n3"], 9)], ()),
    "sentinel-primary-in-a-minority": (
        INVALID,
        [split("pair", ["n1", "n2", "sentinel1"], ["n3", "sentinel2", "sentinel3"], 9)],
        (),
    ),
    "sentinel-replica-in-a-minority": (VALID, [split("minority", ["n3"], ["n1", "n2"], 5)], ()),
    "sentinel-isolated-primary-is-killed": (
        INVALID,
        [split("primary", ["n1"], ["n2", "n3"], 8), step("kill", 2.5, 9, victim="n1")],
        DURABLE,
    ),
    "sentinel-replica-is-paused": (VALID, [step("pause", 1, 5, victim="replica 1")], ()),
    "cluster-isolated-primary": (
        INVALID,
        [split("primaries", SHARD[:1], [SHARD[1], *OTHER_SHARDS], 9)],
        (),
    ),
    "cluster-primary-receives-nothing": (
        INVALID,
        [one_way([SHARD[1], *OTHER_SHARDS], SHARD[:1], 9)],
        (),
    ),
    "cluster-primary-loses-its-replica-and-is-killed": (
        INVALID,
        [split("replicas", SHARD[:1], SHARD[1:], 8), step("kill", 2, 9, victim=SHARD[0])],
        DURABLE,
    ),
    "cluster-primaries-and-replicas-in-halves": (
        VALID,
        [split("halves", [SHARD[0], *OTHER_SHARDS[::2]], [SHARD[1], *OTHER_SHARDS[1::2]], 5)],
        (),
    ),
    "cluster-bus-of-a-replica": (
        VALID,
        [split("bus", SHARD[1:], [SHARD[0], *OTHER_SHARDS], 5)],
        (),
    ),
    "redis-ring": (VALID, [ring(["n1", "n2", "n3", "n4", "n5"], 4)], ("--nodes", "5")),
}
# CI runs these plans in real time, and all plans in the simulator.
IN_CI = {
    "netns": ("redis-primary-receives-nothing",),
    "local": ("redis-primary-receives-nothing", "redis-killed-primary-loses-its-backlog"),
    "simulated": tuple(name for name in PLANS if name.startswith("redis")),
}


def plans_in(environment):
    return [
        pytest.param(name, marks=() if name in IN_CI[environment] else pytest.mark.soak)
        for name in PLANS
    ]


def assert_verdict(environment, name, folder):
    expected, steps, options = PLANS[name]
    (folder / "plan.json").write_text(json.dumps(steps))
    limit_s = max(each["until_s"] for each in steps) + 1
    result = run_in_process(
        folder,
        *("--env", environment, "--target", name.split("-")[0], "--workload", "set", *options),
        *("--plan", "plan.json", "--time-limit", str(limit_s), "--rate", "50", "--seed", "1"),
        *OVERTIME,
    )
    assert result.code == expected, result.out + result.err
    assert result.effects("partition") == sum(each["fault"] == "partition" for each in steps)
    if expected == INVALID:
        assert result.results["claims"]["set"]["valid"] is False


@pytest.mark.usefixtures("namespaces")
@pytest.mark.parametrize("name", plans_in("netns"))
def test_on_linux(name, tmp_path):
    assert_verdict("netns", name, tmp_path)


@pytest.mark.real
@pytest.mark.parametrize("name", plans_in("local"))
def test_through_the_proxy(name, tmp_path):
    assert_verdict("local", name, tmp_path)


@pytest.mark.simulated_servers
@pytest.mark.parametrize("name", plans_in("simulated"))
def test_in_the_simulator(name, tmp_path):
    assert_verdict("simulated", name, tmp_path)
