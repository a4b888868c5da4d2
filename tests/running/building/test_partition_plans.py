"""What `--nemesis partition` guarantees for every seed."""

import itertools
import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.account.primary_outages import primary_outages
from harness.errors import UsageError
from harness.history.events import FaultBegan
from harness.history.record import Plan, PlannedFault
from harness.nemesis import grudges
from harness.nemesis.partition import PartitionClient
from harness.nemesis.protocol import DrawContext
from harness.running.building.assembly import RunParts, assemble
from harness.running.building.plan import complete_plan, generate_plan
from harness.running.execution.client_bugs import ClientBugs
from harness.running.execution.clients import WorkerFactory
from harness.spec import Spec
from tests.support.exploration import seeds
from tests.support.scripted_runs import AZS, fault, simulate


def job(folder: Path, target: str = "memorydb", **options) -> RunParts:
    spec = Spec(target=target, environment="simulated", nemesis="partition", seed=0, **options)
    return assemble(spec, folder)


def plans(parts: RunParts, count: int) -> Iterator[Plan]:
    for seed in seeds(count):
        yield generate_plan(replace(parts.spec, seed=seed), parts.system, parts.faults)


def separates(planned: PlannedFault, one: str, *others: str) -> bool:
    blocked = grudges.blocked_links(planned.arguments["grudge"])
    return all({(one, other), (other, one)} & blocked for other in others)


@pytest.mark.slow
def test_every_seed_deposes_several_primaries_and_log_leaders(tmp_path: Path) -> None:
    parts = job(tmp_path)
    takeover_s = parts.target.features.takeover_ms / 1000
    followers = ("log follower 1", "log follower 2")
    quorums = (AZS, followers, ("replica 1", "replica 2"))
    for plan in plans(parts, 200):
        isolations_s = [
            each.until_s - each.at_s
            for each in plan.faults
            if any(separates(each, "primary", *quorum) for quorum in quorums)
        ]
        assert sum(seconds > 2 * takeover_s for seconds in isolations_s) >= 4, plan
        assert any(abs(seconds - takeover_s) < 0.16 for seconds in isolations_s), plan
        assert sum(separates(each, "log leader", *followers) for each in plan.faults) >= 3, plan
        kinds = {each.arguments["kind"] for each in plan.faults}
        assert kinds >= {"primary", "one-way", "log", "acks", "log-leader", "log-minority"}, plan
        assert all(a.until_s < b.at_s for a, b in itertools.pairwise(plan.faults))


def test_every_second_partition_isolates_the_primary_of_other_targets(tmp_path: Path) -> None:
    for plan in plans(job(tmp_path, "redis-model"), 20):
        assert all(separates(f, "primary", "replica 1", "replica 2") for f in plan.faults[::2])
        assert len({each.arguments["kind"] for each in plan.faults[1:8:2]}) == 4


def test_an_explicit_interval_and_rest_are_obeyed(tmp_path: Path) -> None:
    for options in ({"interval_s": 4.0}, {"rest_s": 4.0}):
        faults = job(tmp_path, **options).plan.faults
        assert min(b.at_s - a.until_s for a, b in itertools.pairwise(faults)) > 2.39


@pytest.mark.parametrize(("nodes", "shards"), [(1, 1), (2, 1), (5, 1), (4, 2)])
def test_generated_plans_are_accepted_unchanged(tmp_path: Path, nodes: int, shards: int) -> None:
    parts = job(tmp_path, nodes=nodes, options={"shards": str(shards)})
    kinds = {"partition": parts.faults[0]}
    assert complete_plan(parts.plan.faults, parts.spec, parts.system, kinds) == parts.plan


def test_log_roles_need_a_log(tmp_path: Path) -> None:
    spec = Spec(target="redis-model", environment="simulated")
    planned = fault("partition", 1, 2, kind="one", grudge={"log leader": ["n1"]})
    with pytest.raises(UsageError, match="unknown host or role 'log leader'"):
        assemble(spec, tmp_path, plan=Plan(faults=(planned,)))


@pytest.mark.parametrize("clients", ["any", "following"])
@pytest.mark.parametrize(("nodes", "concurrency"), [(3, 1), (3, 2), (3, 3), (2, 3), (5, 10)])
def test_a_client_partition_blocks_a_client_whichever_node_is_primary(
    tmp_path: Path, clients: str, nodes: int, concurrency: int
) -> None:
    parts = job(tmp_path, "redis-model", clients=clients, nodes=nodes, concurrency=concurrency)
    factory = WorkerFactory(parts, parts.workload.keys_of, ClientBugs())
    workers = [factory.of(number)._options for number in range(concurrency)]
    used = {
        (each.host, parts.env.nodes[each.number % nodes] if each.leaderless else "primary")
        for each in workers
    }
    for seed in seeds(20):
        arguments = PartitionClient().draw(DrawContext(rng=random.Random(seed)), parts.system)
        assert grudges.blocked_links(arguments["grudge"]) & used


@pytest.mark.system
def test_each_minority_partition_replaces_the_primary_and_the_log_leader(tmp_path: Path) -> None:
    faults = [fault("partition", at, at + 2.4, kind="log-minority") for at in (0.5, 3.5, 6.5)]
    checked = simulate(tmp_path, *faults, time_limit_s=9.5, rate=40.0, keys=0, seed=1)
    began = [each.what.did["grudge"] for each in checked.recorded.events.of(FaultBegan)]
    # The followers drop the packets of the primary and of the leader.
    minorities = [next(set(v) for v in each.values() if set(v) - set(AZS)) for each in began]
    assert len(minorities) == 3
    assert all(a.isdisjoint(b) for a, b in itertools.pairwise(minorities))


def test_held_faults_have_the_same_times_on_each_target(tmp_path: Path) -> None:
    times = [
        [[(f.at_s, f.until_s) for f in plan.faults] for plan in plans(parts, 10)]
        for parts in (job(tmp_path, target, hold_s=10.0) for target in ("memorydb", "redis-model"))
    ]
    assert times[0] == times[1]
    for plan in times[0]:  # a third fault would begin, but not end, within the 30 s
        assert [until - at for at, until in plan] == pytest.approx([10, 10])


def test_a_pair_is_isolated_only_on_request_and_with_a_second_replica(tmp_path: Path) -> None:
    faults = job(tmp_path, "redis-model", time_limit_s=100.0).plan.faults
    assert "pair" not in {each.arguments["kind"] for each in faults}
    with pytest.raises(UsageError, match="needs a second replica"):
        job(tmp_path, "redis-model", nodes=2, fault_parameters={"partition": {"kind": "pair"}})


@pytest.mark.system
@pytest.mark.parametrize(("concern", "is_durable"), [("wait=1", False), ("wait=2", True)])
def test_an_isolated_pair_loses_the_writes_that_one_replica_confirmed(
    tmp_path: Path, concern: str, is_durable: bool
) -> None:
    faults = fault("partition", 1, 3, kind="pair"), fault("failover", 2, 3, to="replica 2")
    checked = simulate(
        tmp_path,
        *faults,
        target="redis-model",
        workload="set",
        write_concern=concern,
        time_limit_s=5.0,
        rate=50.0,
        seed=1,
    )
    assert checked.results.claims["set"].valid is is_durable


@pytest.mark.system
def test_the_third_node_replaces_an_isolated_pair(tmp_path: Path) -> None:
    planned = fault("partition", 1, 4, kind="pair")
    checked = simulate(tmp_path, planned, workload="set", time_limit_s=5.0, rate=50.0, seed=1)
    (began,) = checked.recorded.events.of(FaultBegan)
    (outage,) = primary_outages(checked.recorded)
    assert {outage.replaced_by, *AZS} <= set(began.what.did["grudge"][outage.node])
    assert checked.results.valid is True
