"""Each condition that delays a failover is named, its twin is not, and a printed remedy works."""

import shlex
from itertools import chain
from typing import NamedTuple

import msgspec
import pytest

from harness import pipeline
from harness.account.primaries import Primaries
from harness.checkers.health.longest_outage import LONGEST_OUTAGE, blocked_failover_of
from harness.cli import run_command
from harness.history.event_types.elections import FailoverBlocked
from harness.report.run_summary import summarize
from harness.results import Run
from targets.replicated.failover_conditions import CONDITIONS
from tests.simulation.real_servers.binaries import BINARIES, REDIS_7, binary_named
from tests.simulation.real_servers.runs import fault, run_on
from tests.support.exploration import soak_except

pytestmark = pytest.mark.simulated_servers
DURABLE = {"appendonly": "yes", "appendfsync": "always"}  # so that only a failover loses writes


class Scenario(NamedTuple):
    """The primary n1 is killed at `at_s`. The twin lacks the `cause`, a fault or options."""

    conditions: str
    cause: list | dict
    background: list | dict = ()
    at_s: float = 2.0
    hold_s: float = 7.0
    is_stale: bool = False


def kill(victim, at_s=1.0, until_s=9.5):
    return fault("kill", at_s, until_s, victim=victim)


def cut(node, others, until_s, at_s=0.5):
    grudge = {node: others, **{each: [node] for each in others}}
    return fault("partition", at_s, until_s, kind="bridge", grudge=grudge)


SCENARIOS = {
    "sentinel down-after": Scenario("down-after", {"down-after-milliseconds": "8000"}),
    "sentinel tilt": Scenario(
        "tilt",
        [fault("pause", 0.5, 3.0, victim="sentinel2")],
        [fault("pause", 0.6, 3.1, victim="sentinel3")],
        at_s=4.0,
    ),
    "sentinel quorum": Scenario("quorum", [kill("sentinel3")], {"quorum": "3"}),
    "sentinel sentinel-majority": Scenario(
        "sentinel-majority",
        [kill("sentinel2", until_s=20.5)],
        [kill("sentinel3", 1.1, 20.5)],
        hold_s=18.0,  # the three remaining Sentinels of five may split their votes, and retry
    ),
    "sentinel retry": Scenario(
        "no-replica retry",
        [kill("n2", until_s=4.5), kill("n3", 1.1, 4.6)],
        {"failover-timeout": "60000"},
        hold_s=11.0,
        is_stale=True,
    ),
    # The Sentinels choose n2 before they notice its pause. They need a recent INFO for that, which
    # they request only every 10 s until they know that its link is down.
    "sentinel promotion": Scenario(
        "promotion retry",
        [fault("pause", 12.5, 40.5, victim="n2")],
        [kill("n3", 2.1, 14.5), {"down-after-milliseconds": "11000", "failover-timeout": "10000"}],
        hold_s=38.0,
        is_stale=True,
    ),
    "sentinel no-replica": Scenario("no-replica", [kill("n2")], [kill("n3", 1.1)]),
    "sentinel priority": Scenario("priority", {"replica-priority": "0"}),
    "sentinel link-down": Scenario(
        "link-down",
        [cut("n1", ["n2", "n3"], 22.1)],
        {"repl-timeout": "2", "sentinels": "1", "quorum": "1"},  # it shares the host of n1
        at_s=22.0,
        is_stale=True,
    ),
    "sentinel priority of lagging replicas": Scenario(
        "priority", {"replica-priority": "0"}, [cut("n1", ["n2", "n3"], 9.5, 1.4)], is_stale=True
    ),
    "sentinel two at once": Scenario(
        "quorum priority", {"replica-priority": "0", "quorum": "3"}, [kill("sentinel3")]
    ),
    "cluster node-timeout": Scenario("node-timeout", {"cluster-node-timeout": "8000"}),
    "cluster cluster-majority": Scenario("cluster-majority", [kill("n2", 1.95)]),
    "cluster cut-off": Scenario("cut-off", [cut("n4", ["n2", "n3"], 9.5)]),
    "cluster no-replica": Scenario("no-replica", [kill("n4")]),
    "cluster no-failover": Scenario("no-failover", {"cluster-replica-no-failover": "yes"}),
    "cluster validity": Scenario("validity", [kill("n4", until_s=2.5)], is_stale=True),
}
# CI has the conditions of these scenarios as parts of others.
NIGHTLY = {"sentinel quorum", "sentinel no-replica", "sentinel priority"}
IN_CI = [name for name in SCENARIOS if name not in NIGHTLY]


def run(binary, folder, name, *parts):
    scenario, faults, options = SCENARIOS[name], [], dict(DURABLE)
    for part in chain.from_iterable([each] if isinstance(each, dict) else each for each in parts):
        options.update(part) if isinstance(part, dict) else faults.append(part)
    until_s = scenario.at_s + scenario.hold_s
    faults.append(kill("n1", scenario.at_s, until_s))
    folder.mkdir()
    (plan := folder / "plan.json").write_bytes(msgspec.json.encode(faults))
    fields = {"target": name.split()[0], "options": options, "rate": 15, "concurrency": 3}
    if fields["target"] == "cluster":
        fields |= {"workload": "register", "keys": 0}  # it writes to every shard
    return run_on(binary, folder, plan=str(plan), time_limit_s=until_s + 1, **fields)


def replaced_at(checked):
    failovers = Primaries.of(checked.recorded).failovers
    return min((each.time for each in failovers if each.old == "n1"), default=float("inf"))


def lost_writes(checked):
    """Return the number of lost elements, or whether a register lost a write."""
    claims = checked.results.claims
    if "loss" in claims:
        return claims["loss"].evidence["lost"]
    return claims["linearizable"].valid is False


@pytest.fixture(scope="module")
def twin_of(tmp_path_factory):
    """A function that runs a scenario without its cause. Scenarios with equal twins share a run."""
    twins = {}

    def run_twin(binary, name):
        scenario = SCENARIOS[name]
        key = binary, name.split()[0], repr(scenario.background), scenario.at_s, scenario.hold_s
        if key not in twins:
            folder = tmp_path_factory.mktemp("scenario") / "twin"
            twins[key] = run(binary, folder, name, scenario.background)
        return twins[key]

    return run_twin


def test_every_condition_has_a_scenario():
    stated = {f"{kind.lower()} {each.id}" for kind, own in CONDITIONS.items() for each in own}
    assert stated <= SCENARIOS.keys()
    assert stated <= {
        f"{name.split()[0]} {each}" for name in IN_CI for each in SCENARIOS[name].conditions.split()
    }


@pytest.mark.parametrize("server", soak_except(BINARIES, REDIS_7))
@pytest.mark.parametrize("name", soak_except(SCENARIOS, *IN_CI))
def test_a_condition_is_named_and_its_remedy_works(name, server, twin_of, tmp_path):
    scenario, binary = SCENARIOS[name], binary_named(server)
    checked = run(binary, tmp_path / "blocked", name, scenario.background, scenario.cause)
    blocked = blocked_failover_of(checked.results.claims)
    own = [stage for stage in blocked.stages if stage.primary == "n1"]
    named = [each.condition for stage in own for each in stage.obstacles]
    timeouts = {"down-after", "node-timeout"} - {scenario.conditions}
    assert [each for each in named if each not in timeouts] == scenario.conditions.split()
    (outage,) = (each for each in checked.results.principal if each.label == LONGEST_OUTAGE)
    assert all(each.text in outage.text for stage in own for each in stage.obstacles)
    assert outage.text.endswith(blocked.remedy)
    assert blocked.may_lose_writes == scenario.is_stale
    assert not any("shorten the faults" in each for each in checked.results.warnings)

    twin = twin_of(binary, name)
    assert replaced_at(twin) < (scenario.at_s + scenario.hold_s) * 1e9
    usual = blocked_failover_of(twin.results.claims)
    assert usual is None or not (usual.blocks or usual.options == blocked.options)

    if blocked.options:
        step = summarize(checked.record, checked.results).next
        folder = tmp_path / "remedy"
        run_command([*shlex.split(step.command)[1:], "--results", str(folder)])
        repeated = pipeline.judge(Run((folder / "latest").resolve()))
        assert replaced_at(repeated) < min(
            replaced_at(checked), (scenario.at_s + scenario.hold_s) * 1e9
        )
        assert lost_writes(repeated) <= lost_writes(checked) or "can lose writes" in step.text


def test_an_isolated_sentinel_that_misses_the_primary_first_blocks_nothing(tmp_path):
    """With two nodes, sentinel1 and sentinel3 share the host of n1, and they are a majority."""
    faults = cut("n2", ["n1"], 4.0), kill("n1", 3.0, 9.0)
    fields = {"target": "sentinel", "nodes": 2, "rate": 15, "concurrency": 3, "time_limit_s": 10}
    checked = run_on(binary_named(REDIS_7), tmp_path, *faults, **fields)
    periods = (each.what for each in checked.recorded.events.of(FailoverBlocked))
    named = {obstacle.condition for each in periods for obstacle in each.obstacles}
    assert named
    assert "sentinel-majority" not in named


@pytest.mark.parametrize("target", soak_except(["sentinel", "cluster"], "sentinel"))
def test_no_remedy_is_offered_while_all_hosts_are_off(target, tmp_path):
    fields = {"target": target, "rate": 15, "concurrency": 3, "time_limit_s": 5}
    power = fault("power", 1.0, 4.0, victim="all")
    checked = run_on(binary_named(REDIS_7), tmp_path, power, beyond_tolerance=True, **fields)
    assert checked.results.tested.faults["power"].injected == 1
    assert blocked_failover_of(checked.results.claims) is None


def test_no_further_sentinels_are_offered_for_a_host_that_lost_power(tmp_path):
    fields = {"target": "sentinel", "nodes": 2, "rate": 15, "concurrency": 3, "time_limit_s": 8}
    power = fault("power", 2.0, 7.0, victim="n1")
    checked = run_on(binary_named(REDIS_7), tmp_path, power, beyond_tolerance=True, **fields)
    blocked = blocked_failover_of(checked.results.claims)
    assert "only 1 of 3 Sentinels were connected" in blocked.explanation
    assert blocked.options == {}
