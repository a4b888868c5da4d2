"""Generated plans: faults that exclude each other take turns, and the first victim is a primary."""

import functools
import random
from collections.abc import Iterator
from itertools import pairwise, permutations
from pathlib import Path
from typing import Any

import pytest

from harness.errors import UsageError
from harness.history.record import Plan, PlannedFault
from harness.nemesis import catalogue
from harness.nemesis.system import System
from harness.running.building.assembly import assemble
from harness.running.building.plan import generate_plan
from harness.spec import Spec
from tests.support.exploration import seeds

DEPLOYMENTS = [(target, nodes) for target in ("redis-model", "memorydb") for nodes in (1, 2, 3)]
STOP_A_NODE = {"kill", "pause", "restart", "power"}
OTHERS = {"power-all", "failover", "slow", "clock-jump", "partition-one-way", "partition-az"}


@functools.cache
def system_of(target: str, nodes: int) -> System[Any, Any]:
    spec = Spec(target=target, nodes=nodes, environment="simulated")
    return assemble(spec, Path("unused")).system


def plan_of(target: str, nodes: int, nemesis: str, **options: Any) -> Plan:
    spec = Spec(target=target, nodes=nodes, environment="simulated", nemesis=nemesis, **options)
    named = catalogue.parse_nemesis_option(spec.nemesis)
    return generate_plan(spec, system_of(target, nodes), named)


def active_at_start(fault: PlannedFault, plan: Plan) -> list[PlannedFault]:
    return [e for e in plan.faults if e is not fault and e.at_s <= fault.at_s < e.until_s]


def random_plans(target: str, nodes: int, seed: int) -> Iterator[tuple[list[str], Plan]]:
    """Yield the plans for up to three random faults in every order, with their names."""
    rng, system = random.Random(seed), system_of(target, nodes)
    available = [
        name
        for name in sorted(STOP_A_NODE | OTHERS)
        if catalogue.fault(name).available(system.target, system.env) is None
    ]
    for _ in range(12):
        chosen, limit_s = rng.sample(available, rng.randint(1, 3)), rng.choice([6, 12, 30])
        for names in permutations(chosen):
            try:
                plan = plan_of(target, nodes, ",".join(names), seed=seed, time_limit_s=limit_s)
            except UsageError as e:
                if "cannot cause a violation" not in str(e) and "would either block" not in str(e):
                    raise
            else:
                yield list(names), plan


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(("target", "nodes"), DEPLOYMENTS)
def test_every_planned_fault_has_a_victim(target: str, nodes: int, seed: int) -> None:
    plans = list(random_plans(target, nodes, seed))
    assert plans
    for names, plan in plans:
        assert set(plan.kinds) == set(names), names
        for fault in plan.faults:
            active = {each.fault for each in active_at_start(fault, plan)}
            stopped = nodes if "power-all" in active else len(active & STOP_A_NODE)
            if fault.fault in {*STOP_A_NODE, "failover"}:
                assert stopped < nodes, (names, fault)
            elif fault.fault == "power-all":
                assert not stopped, (names, fault)
            elif target == "memorydb" and fault.fault.startswith("partition"):
                assert not any(each.startswith("partition") for each in active), (names, fault)


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(("target", "nodes"), DEPLOYMENTS)
def test_first_victim_is_a_primary_unless_it_hands_over(target: str, nodes: int, seed: int) -> None:
    firsts = 0
    for names, plan in random_plans(target, nodes, seed):
        for kind in {*STOP_A_NODE, "slow", "clock-jump"}.intersection(names):
            first = next(each for each in plan.faults if each.fault == kind)
            ends = {each.until_s for each in plan.faults if each.fault == "failover"}
            hands_over = target == "memorydb" and first.until_s in ends
            hits_primary = first.arguments["victim"] in ("primary", "majority", "all")
            assert hits_primary is not hands_over, (names, first)
            firsts += 1
    assert firsts


@pytest.mark.parametrize("options", [{"nemesis": "all"}, {"nemesis": "kill", "storm": True}])
def test_first_kill_hits_the_primary_in_every_kind_of_plan(options: dict[str, Any]) -> None:
    plans = [plan_of("redis-model", 3, seed=seed, **options) for seed in range(20)]
    victims = [[e.arguments["victim"] for e in plan.faults if e.fault == "kill"] for plan in plans]
    assert {each[0] for each in victims if each} == {"primary"}
    assert any("replica 1" in each for each in victims)


@pytest.mark.parametrize(
    ("nemesis", "victims"),
    [("kill:victim=replica", {"replica 1"}), ("failing-sync", {"az1", "az2", "az3"})],
)
def test_chosen_victims_and_log_replicas_are_kept(nemesis: str, victims: set[str]) -> None:
    plans = (plan_of("memorydb", 3, nemesis, seed=seed) for seed in range(12))
    assert {plan.faults[0].arguments["victim"] for plan in plans} == victims


@pytest.mark.parametrize(
    ("nodes", "names", "overlap"),
    [
        (3, ("kill", "pause"), True),
        (2, ("kill", "failover"), True),
        (2, ("kill:victim=replica", "failover"), False),
        (2, ("kill", "pause-and-kill"), False),
        (3, ("kill:victim=all", "pause"), False),
        (3, ("kill:victim=n1", "pause:victim=n1"), False),
        (3, ("kill:victim=n1", "pause:victim=n2"), True),
        (3, ("partition-one", "partition-one-way"), True),
        (3, ("kill", "clock-drift", "clock-freeze"), False),
    ],
)
def test_only_faults_that_exclude_each_other_take_turns(
    nodes: int, names: tuple[str, ...], overlap: bool
) -> None:
    for order in permutations(names):
        plan = plan_of("redis-model", nodes, ",".join(order))
        counts = [len(active_at_start(each, plan)) + 1 for each in plan.faults]
        assert len(plan.kinds) == len(names)
        assert (max(counts) == len(names)) is overlap, order


def test_storm_on_one_node_stops_it_once_at_a_time() -> None:
    plan = plan_of("redis-model", 1, "kill,pause,restart", storm=True)
    assert len(plan.kinds) == 3
    assert not any(active_at_start(each, plan) for each in plan.faults)


@pytest.mark.parametrize("nodes", [2, 3])
def test_default_rest_outlasts_the_election_after_a_power_failure(nodes: int) -> None:
    def rests_s(**options: Any) -> list[float]:
        faults = plan_of("memorydb", nodes, "power-all", **options).faults
        return [later.at_s - each.until_s for each, later in pairwise(faults)]

    takeover_s = system_of("memorydb", nodes).target.features.takeover_ms / 1000
    assert min(rests_s()) > takeover_s + 2
    assert max(rests_s(rest_s=1)) <= 1.401
