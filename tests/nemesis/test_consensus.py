"""Faults and client routing for consensus groups, on the simulated `consensus_model`."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import harness
from harness import pipeline
from harness.environments.protocol import Exit
from harness.errors import UsageError
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.nemesis.reconfiguration import DepartingMember
from harness.running.building.assembly import assemble
from harness.running.building.follow_ups import follow_ups
from harness.running.execution.worker import routing_of
from harness.spec import Spec
from harness.wording.sentences import describe_fault_action
from tests.nemesis.consensus_model import Group
from tests.support.exploration import seeds, soak
from tests.support.runs.consensus_faults import fault, make_spec, simulate

FAULTS = "kill,pause,partition,membership,power"


def serving_nodes(recorded: Recorded, begin_s: float, end_s: float) -> set[str | None]:
    pairs = [p for p in recorded.pairs if begin_s < p.invoke.time / 1e9 < end_s]
    return {p.done.node for p in pairs if p.type == "ok"}


def sentences(recorded: Recorded) -> list[str]:
    faults = [began.what for began, _ in recorded.events.faults()]
    return [describe_fault_action(each.fault, each.did).what for each in faults]


@pytest.mark.parametrize(
    ("features", "fields", "routing"),
    [
        ({}, {}, "stubborn"),
        ({}, {"max_loss_s": 1.0, "workload": "set"}, "following"),
        ({"consistency": "serializable"}, {}, "following"),
        ({"consistency": "strict-serializable"}, {}, "stubborn"),
        ({}, {"consistency": "linearizable"}, "stubborn"),
        ({"any_node": True}, {}, "any"),
        ({"any_node": True}, {"clients": "following"}, "following"),
    ],
)
def test_the_default_routing_follows_the_claims(features: dict, fields: dict, routing: str) -> None:
    database: Any = SimpleNamespace(
        leaderless=False, protocol="", features=harness.Features(**features)
    )
    assert routing_of(Spec(**fields), database) == routing


@pytest.mark.system
@pytest.mark.parametrize(("clients", "valid"), [(None, False), ("following", True)])
def test_default_clients_find_stale_reads_on_an_isolated_follower(
    clients: str | None, valid: bool, tmp_path: Path
) -> None:
    arguments = {"kind": "one", "grudge": {"n3": ["n1", "n2"]}}
    partition = PlannedFault(at_s=1, fault="partition", arguments=arguments, until_s=3)
    results, _ = simulate(tmp_path, partition, clients=clients, options={"stale": "yes"})
    assert results.valid is valid, results.why


def test_validating_suggested_runs_constructs_no_further_target(tmp_path: Path) -> None:
    parts = assemble(make_spec(nemesis="partition"), tmp_path)
    assert follow_ups(parts, tmp_path)
    assert Group.latest is parts.target


@pytest.mark.system
def test_reads_on_redis_replicas_are_checked_with_any_routing(tmp_path: Path) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        clients="any",
        nodes=3,
        time_limit_s=3,
        rate=200,
    )
    plan = Plan(faults=(PlannedFault(at_s=0.5, fault="partition-primary", until_s=2.5),))
    results = pipeline.run(spec, harness.Run(tmp_path / "run"), plan=plan)
    assert results.claims["linearizable"].valid is False
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why


@pytest.mark.system
@pytest.mark.parametrize("name", ["kill", "pause", "restart", "power"])
@pytest.mark.parametrize(("victim", "count"), [("majority", 2), ("all", 3)])
def test_a_group_stops_and_recovers(name: str, victim: str, count: int, tmp_path: Path) -> None:
    results, recorded = simulate(tmp_path, fault(name, victim, until_s=2))
    assert results.valid is True, results.why
    ((began, _),) = recorded.events.faults()
    assert began.what.did == {"nodes": ["n1", "n2", "n3"][:count], "was_primary": True}
    assert f" and n{count} " in sentences(recorded)[0]
    assert bool(serving_nodes(recorded, 1.4, 1.7)) is (name == "restart")
    assert serving_nodes(recorded, 3, 5) == {"n1", "n2", "n3"}


@pytest.mark.system
def test_the_leader_is_removed_and_its_clients_return(tmp_path: Path) -> None:
    results, recorded = simulate(tmp_path, fault("membership", "primary"))
    assert results.valid is True, results.why
    assert sentences(recorded) == ["n1, the primary, was removed from the cluster"]
    assert {p.done.node for p in recorded.pairs if 1.5 < p.invoke.time / 1e9 < 3} == {"n2", "n3"}
    assert serving_nodes(recorded, 4, 5) == {"n1", "n2", "n3"}
    assert Group.latest.ids["n1"] == 3


@pytest.mark.system
def test_a_leader_that_refuses_its_removal_is_killed_first(tmp_path: Path) -> None:
    results, _ = simulate(
        tmp_path, fault("membership", "primary"), options={"keeps-leader": "yes"}, time_limit_s=8
    )
    assert results.valid is True, results.why
    assert Group.latest.ids["n1"] == 3


@pytest.mark.system
@pytest.mark.parametrize(("options", "new_id"), [({}, 2), ({"queues": "yes"}, 3)])
def test_an_isolated_leader_is_asked_to_remove_the_others(
    options: dict, new_id: int, tmp_path: Path
) -> None:
    planned = fault("cut-and-remove", "primary")
    results, recorded = simulate(tmp_path, planned, options=options, time_limit_s=8)
    assert results.valid is True, results.why
    assert Group.latest.requested == [("n2", "n1"), ("n3", "n1")]
    assert serving_nodes(recorded, 1.6, 2.8) == {"n2", "n3"}
    assert Group.latest.ids == {"n1": 0, "n2": 1, "n3": new_id}


@pytest.mark.system
def test_removals_that_no_successor_overwrote_are_completed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def leaders(self: Group) -> list[str]:
        return ["n1"]

    monkeypatch.setattr(Group, "leaders", leaders)
    results, _ = simulate(tmp_path, fault("cut-and-remove", "primary"), time_limit_s=16)
    assert results.valid is True, results.why
    assert Group.latest.ids == {"n1": 0, "n2": 3, "n3": 4}


@pytest.mark.system
def test_healing_completes_a_removal_that_had_no_quorum(tmp_path: Path) -> None:
    faults = fault("kill", "majority", 1, 3.5), fault("membership", "n3", 1.5, 3.5)
    results, recorded = simulate(tmp_path, *faults, time_limit_s=8)
    assert results.valid is True, results.why
    assert sentences(recorded)[1] == "the removal of n3 was requested"
    assert Group.latest.ids["n3"] == 3


@pytest.mark.system
@pytest.mark.parametrize("name", ["cut-and-kill", "full-disk", "kill", "pause", "power"])
@pytest.mark.parametrize("at_s", [0.5, 2])
def test_no_fault_restarts_a_removed_member(name: str, at_s: float, tmp_path: Path) -> None:
    results, _ = simulate(tmp_path, fault(name, "n1", at_s, 3), fault("membership", "n1", 1, 4))
    assert results.claims["recovers"].valid is True, results.why
    assert sorted(Group.latest.ids) == ["n1", "n2", "n3"]


@pytest.mark.system
@pytest.mark.parametrize("change", ["add", soak("remove")])
def test_an_unconfirmed_change_makes_the_run_unknown(change: str, tmp_path: Path) -> None:
    results, _ = simulate(tmp_path, fault("membership", "n2"), options={"silent": change})
    assert results.valid == "unknown"
    assert Reason.NOT_RECOVERED in results.claims["coverage"].reasons
    assert f"n2 did not rejoin the cluster: could not {change} the member" in results.why
    assert "the reply was lost" in results.why


@pytest.mark.system
def test_final_reads_avoid_a_node_that_stays_dead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def restart(self: Group, node: str) -> None: ...

    monkeypatch.setattr(Group, "restart", restart)
    results, _ = simulate(tmp_path, fault("kill", "n1"))
    assert Reason.NOT_RECOVERED in results.claims["coverage"].reasons
    assert "n1 exited" in results.why
    assert Reason.NO_FINAL_READS not in results.claims["coverage"].reasons
    assert "no final read" not in results.claims["coverage"].why


def test_only_orderly_exits_of_the_departing_member_are_excused(tmp_path: Path) -> None:
    system = assemble(make_spec(), tmp_path).system
    cases = [("n1", 0, 1), ("n1", 1, 1), ("n1", 2, 1), ("n1", -11, 1), ("n2", 0, 1), ("n1", 0, -1)]
    system.env.exits += [Exit(process=p, code=c, time=t, expected=False) for p, c, t in cases]
    DepartingMember(system, "n1")._excuse_orderly_exits()
    assert [each.expected for each in system.env.exits] == [True, True, False, False, False, False]


@pytest.mark.system
@pytest.mark.parametrize("storm", [False, True])
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_overlapping_faults_leave_a_whole_cluster(seed: int, storm: bool, tmp_path: Path) -> None:
    nodes = 3 + seed % 2 * 2
    results, _ = simulate(
        tmp_path,
        nemesis=f"{FAULTS},power-all" if storm else FAULTS,
        seed=seed,
        storm=storm,
        nodes=nodes,
        time_limit_s=20,
        rate=40,
        options={"flaky": str(seed)},
    )
    assert len(Group.latest.ids) == nodes
    for check in ("linearizable", "crashes", "recovers"):
        assert results.claims[check].valid is True, results.claims[check].why


def test_long_random_waits_do_not_crowd_out_a_named_fault(tmp_path: Path) -> None:
    for seed in seeds(10):
        spec = make_spec(nemesis="kill,partition", seed=seed, time_limit_s=20, interval_s=8.0)
        assert not assemble(spec, tmp_path).plan.no_room


def test_plans_include_every_fault_and_heal_membership_last(tmp_path: Path) -> None:
    victims = set()
    for seed in range(30):
        plan = assemble(make_spec(nemesis=FAULTS, seed=seed, time_limit_s=4 + seed), tmp_path).plan
        assert not plan.no_room
        victims |= {each.arguments.get("victim") for each in plan.faults}
        for one in plan.faults:
            overlapping = [f for f in plan.faults if f.at_s < one.until_s and one.at_s < f.until_s]
            assert sum(f.fault in ("kill", "pause", "power") for f in overlapping) <= 1
            if one.fault == "membership":
                assert all(f.until_s < one.until_s for f in overlapping if f is not one)
    assert {"primary", "replica 1", "majority", "all"} <= victims


def test_storms_heal_membership_after_the_other_faults(tmp_path: Path) -> None:
    for seed in range(30):
        spec = make_spec(nemesis=FAULTS, seed=seed, storm=True, time_limit_s=60)
        faults = assemble(spec, tmp_path).plan.faults
        for end in (each.until_s for each in faults if each.fault == "membership"):
            assert not any(each.at_s < end < each.until_s for each in faults)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"nemesis": "membership", "options": {"fixed": "yes"}}, "the members are fixed"),
        ({"nemesis": "membership", "nodes": 2}, "at least 3 nodes"),
        ({"nemesis": "membership:founds=true"}, "the fault takes victim"),
        ({"nemesis": "membership:victim=all"}, "victim must be one process"),
        ({"nemesis": "slow:victim=majority"}, "victim must be one process"),
    ],
)
def test_impossible_faults_are_refused(fields: dict, message: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=message):
        assemble(make_spec(**fields), tmp_path)
