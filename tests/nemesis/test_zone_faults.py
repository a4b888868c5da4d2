"""The faults on a whole availability zone."""

from pathlib import Path
from typing import Any

import pytest

from harness import pipeline
from harness.account.primary_outages import primary_outages
from harness.campaigns.replay import replay
from harness.campaigns.shrinking.shrink import shrink
from harness.errors import UsageError
from harness.history.record import PlannedFault
from harness.results import Run, plan_run
from harness.running.building.assembly import RunParts, assemble
from harness.running.building.survivable_faults import Survival
from harness.spec import Spec
from tests.support.exploration import seeds, soak_except
from tests.support.scripted_runs import fault, simulate

ZONES = {"zones": "2ms"}
PARAMETERS = {"partition": {"kind": "zone"}, "power": {"victim": "zone"}}


def parts_of(folder: Path, nemesis: str, **fields: Any) -> RunParts:
    spec = Spec(target="memorydb", environment="simulated", nemesis=nemesis, seed=1, **fields)
    return assemble(spec, plan_run(folder, "zones").path)


def on_zone(name: str) -> PlannedFault:
    return fault(name, 1, 4, **PARAMETERS[name])


@pytest.mark.parametrize("name", PARAMETERS)
def test_without_zones_the_message_names_the_option(tmp_path: Path, name: str) -> None:
    with pytest.raises(UsageError, match=r"no availability zones.*--env-option zones=2ms"):
        parts_of(tmp_path, name, fault_parameters={name: PARAMETERS[name]})


@pytest.mark.parametrize(
    ("name", "parameters", "env_options", "message"),
    [
        ("power", {"victim": "zone of s2"}, ZONES, "unknown shard 's2'"),
        ("kill", {"victim": "zone"}, ZONES, "unknown process 'zone'"),
        ("partition", {"kind": "zone", "grudge": '{"n1": ["n2"]}'}, ZONES, "omit the grudge"),
        ("partition", {"kind": "one", "grudge": '{"n1": ["other zones"]}'}, ZONES, "kind=zone"),
        ("partition", {"kind": "zone", "grudge": '{"n1": ["other zones"]}'}, {}, "zones=2ms"),
    ],
)
def test_a_zone_is_refused_where_it_has_no_meaning(
    tmp_path: Path, name: str, parameters: dict[str, str], env_options: dict[str, str], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        parts_of(tmp_path, name, fault_parameters={name: parameters}, env_options=env_options)


@pytest.mark.parametrize("nemesis", ["partition", "power", "all"])
def test_a_zone_is_never_chosen_at_random(tmp_path: Path, nemesis: str) -> None:
    faults = parts_of(tmp_path, nemesis, env_options=ZONES, time_limit_s=200.0).plan.faults
    assert faults
    assert not any("zone" in each.arguments.values() for each in faults)


@pytest.mark.parametrize("name", PARAMETERS)
@pytest.mark.parametrize(("nodes", "failovers"), [(1, None), (2, 1), (3, 1)])
def test_a_replica_in_another_zone_must_take_over(
    tmp_path: Path, name: str, nodes: int, failovers: int | None
) -> None:
    parameters = {name: PARAMETERS[name]}
    parts = parts_of(tmp_path, name, env_options=ZONES, fault_parameters=parameters, nodes=nodes)
    arguments = parts.plan.faults[0].arguments
    assert Survival(parts.system, 0).failovers(parts.faults[0], arguments) == failovers


@pytest.mark.system
@pytest.mark.parametrize("name", PARAMETERS)
@pytest.mark.parametrize("seed", seeds(1, 20))
@pytest.mark.parametrize("nodes", soak_except([2, 3, 5], 3))
def test_memorydb_survives_the_loss_of_the_primarys_zone(
    tmp_path: Path, name: str, seed: int, nodes: int
) -> None:
    fields = {"workload": "set", "time_limit_s": 5.0, "rate": 30.0, "nodes": nodes, "seed": seed}
    checked = simulate(tmp_path, on_zone(name), env_options=ZONES, **fields)
    (span,), (outage,) = checked.recorded.faults, primary_outages(checked.recorded)
    zones = checked.recorded.record.environment.zones
    zone = zones.hosts[outage.node]
    inside = {f"az{zone}", *(f"n{i}" for i in range(zone, nodes + 1, 3))}
    if name == "power":
        assert span.victims == inside
    else:
        inside.add(f"c{zone}")
        everyone = set(span.details["grudge"])
        assert everyone > {*zones.client_hosts, "objects", *inside}
        across = {(a, b) for a in everyone for b in everyone if (a in inside) != (b in inside)}
        assert span.blocked_links == across
    assert span.label.startswith(f"zone {zone} (")
    assert all(each in span.label for each in inside)
    assert zones.hosts[outage.replaced_by] != zone
    assert checked.results.valid is True
    assert "three availability zones, with 2 ms more" in checked.results.simulation
    assert replay(checked.run).identical


@pytest.mark.system
def test_a_failure_shrinks_to_the_fault_on_the_zone(tmp_path: Path) -> None:
    faults = fault("partition", 0.2, 0.4, kind="zone"), fault("power", 0.6, 0.8, victim="zone")
    fields = {"workload": "set", "time_limit_s": 1.0, "rate": 20.0, "seed": 1}
    checked = simulate(tmp_path, *faults, target="redis-model", env_options=ZONES, **fields)
    assert checked.results.claims["set"].valid is False
    small = Run(tmp_path / "small")
    shrink(checked.run, small, lambda _: None)
    (left,) = pipeline.load_checked_run(small).recorded.faults
    assert left.label == "zone 1 (n1) lost power"
    assert replay(small).identical
