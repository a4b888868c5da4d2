"""The event that the product blames for a lost write is the one that the servers' contents show."""

import random
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from harness.campaigns.unexpected import unexpected_violations
from harness.history.record import Plan, PlannedFault
from harness.native._core import NANOS
from harness.results import plan_run
from harness.spec import Spec
from tests.simulation.real_servers.binaries import REDIS_7, REDIS_8, binary_named
from tests.simulation.real_servers.runs import effective_faults, fault, spec_for
from tests.support.exploration import seeds, soak, soak_except
from tests.support.loss_oracle.oracle import Oracle
from tests.support.loss_oracle.sampling import run_with_samples
from tests.support.loss_oracle.scoring import Grade, Score, leading_loss
from tests.support.loss_oracle.specs import DURABLE, MIN_REPLICAS, VOLATILE, spec_of
from tests.support.loss_oracle.writes import lost_writes

pytestmark = pytest.mark.simulated_servers


class Loss(NamedTuple):
    """The kind of event that loses writes in a script, and the interval in which it occurs."""

    kind: str
    from_s: float
    until_s: float


class Script(NamedTuple):
    """Faults whose `losses` are known by construction. A lost write belongs to the nearest."""

    target: str
    options: dict[str, str]
    faults: list[PlannedFault]
    losses: list[Loss]


def isolate(node: str, at_s: float, until_s: float) -> PlannedFault:
    others = [each for each in ("n1", "n2", "n3") if each != node]
    grudge = {node: others} | {each: [node] for each in others}
    return fault("partition", at_s, until_s, kind="one", grudge=grudge)


SCRIPTS = {
    "isolated-primary": Script(
        "redis",
        {},
        [isolate("n1", 1, 3), fault("failover", 2, 3, to="n2")],
        [Loss("promotion", 2, 3)],
    ),
    "harmless-failover-then-restart": Script(
        "redis",
        VOLATILE,
        [fault("server-failover", 1, 1.5), fault("kill", 2, 2.5, victim="primary")],
        [Loss("restart", 2.5, 3)],
    ),
    "harmless-restart-then-failover": Script(
        "redis",
        DURABLE,
        [fault("kill", 0.5, 1, victim="n1"), isolate("n1", 3, 5), fault("failover", 4, 5, to="n2")],
        [Loss("promotion", 4, 5)],
    ),
    "second-failover-loses-what-the-first-retained": Script(
        "redis",
        {},
        [
            isolate("n3", 1, 6),
            fault("server-failover", 2, 2.5, to="n2"),
            fault("failover", 4, 6, to="n3"),
        ],
        [Loss("promotion", 4, 6)],
    ),
    "two-elections-with-min-replicas": Script(
        "sentinel",
        MIN_REPLICAS,
        [fault("partition-primary", 1, 6), fault("partition-primary", 14, 19)],
        [Loss("promotion", 2, 6), Loss("promotion", 15, 19)],
    ),
    "election-then-restart": Script(
        "sentinel",
        VOLATILE,
        [fault("kill", 0.5, 9, victim="primary"), fault("kill", 7, 7.2, victim="primary")],
        [Loss("restart", 7.2, 8)],
    ),
    "takeover": Script(
        "cluster",
        {"shards": "1"},
        [isolate("n1", 1, 3), fault("takeover", 2, 3, to="n2")],
        [Loss("promotion", 2, 3)],
    ),
}
SCRIPTS_IN_CI = (
    "harmless-failover-then-restart",
    "second-failover-loses-what-the-first-retained",
    "two-elections-with-min-replicas",
    "takeover",
)


@pytest.mark.parametrize("name", soak_except(SCRIPTS, *SCRIPTS_IN_CI))
def test_oracle_and_product_find_the_scripted_cause(name: str, tmp_path: Path) -> None:
    target, options, faults, losses = SCRIPTS[name]
    time_limit_s = max(each.until_s for each in faults) + 1
    spec = spec_for(
        binary_named(REDIS_7), target=target, nodes=3, options=options, time_limit_s=time_limit_s
    )
    checked = run_with_samples(spec, plan_run(tmp_path, name), Plan(faults=tuple(faults)))
    oracle, found = Oracle(checked), set()
    for write, read in lost_writes(checked):
        cause = oracle.truth(write, read).cause
        loss = min(losses, key=lambda each: abs(write.pair.invoke.time / NANOS - each.from_s))
        assert cause.kind == loss.kind, cause
        assert loss.from_s <= cause.earliest / NANOS <= loss.until_s, cause
        found.add(loss)
    assert found == set(losses)
    score = Score()
    score.add(checked)
    assert set(score.writes) == set(score.leading["all"]) == {Grade.RIGHT}, str(score)


def emptied_by_a_restart(spec: Spec) -> tuple[Spec, Plan]:
    """Restart a primary that saves nothing, after a harmless failover, so that all keys are lost.

    Generated faults take turns, so a short run may end before the turn of its only lossy fault.
    """
    script = SCRIPTS["harmless-failover-then-restart"]
    spec = replace(spec, nemesis="none", fault_parameters={}, options=script.options)
    return spec, Plan(faults=tuple(script.faults))


@pytest.mark.parametrize(
    ("kind", "workload", "lossy_seed"),
    [
        ("redis", "register", 100),
        soak("sentinel", "list-append", 108),
        soak("cluster", "set", 0),
        ("resharding", "counter", 0),
    ],
)
def test_generated_runs_state_no_wrong_cause(
    kind: str, workload: str, lossy_seed: int, tmp_path: Path
) -> None:
    """The shares of `Score.meets_goals` need hundreds of runs, so only the command checks them."""
    score, binary = Score(), str(binary_named(REDIS_7))
    for number, seed in enumerate(seeds(1, nightly=20)):
        spec, plan = spec_of(kind, workload, lossy_seed + seed, binary), None
        if kind == "redis" and number == 0:
            spec, plan = emptied_by_a_restart(spec)
        checked = run_with_samples(spec, plan_run(tmp_path, f"{kind}-{seed}"), plan)
        if leading_loss(checked):
            score.add(checked)
    assert score.leading["all"][Grade.RIGHT], str(score)
    assert not score.leading["all"][Grade.WRONG], str(score)


class Harmless(NamedTuple):
    """A fault that loses no write, and the time from its start until the primary serves again."""

    target: str
    name: str
    arguments: dict[str, str]
    duration_s: float = 0.3
    recovery_s: float = 0.5


HARMLESS = {
    "FAILOVER": Harmless("redis", "server-failover", {}),
    "REPLICAOF": Harmless("redis", "failover", {}),
    "restart": Harmless("redis", "restart", {"victim": "primary"}),
    "replica-restart": Harmless("redis", "restart", {"victim": "replica 1"}),
    "election": Harmless("sentinel", "kill", {"victim": "primary"}, duration_s=4, recovery_s=6),
}
SLOW_DISK_S, POWER_FAILURE_S = 0.8, 0.3
RESYNC_S = 1.2  # until then, a failover could promote a replica that still has the lost writes
MAX_GAP_S = 1.5


def io_thread_plan(harmless: Harmless, position: str, seed: int) -> Plan:
    """Return a power failure during slow syncs, with a harmless fault `before` or `after` it."""
    gap_s = random.Random(seed).uniform(0, MAX_GAP_S)
    slow_at_s = 0.3 + (harmless.recovery_s + gap_s if position == "before" else 0)
    power_at_s = slow_at_s + SLOW_DISK_S
    until_s = power_at_s + POWER_FAILURE_S
    at_s = 0.3 if position == "before" else until_s + RESYNC_S + gap_s
    faults = [
        fault(harmless.name, at_s, at_s + harmless.duration_s, **harmless.arguments),
        fault("slow-disk", slow_at_s, until_s, fsync_ms=80),
        fault("power", power_at_s, until_s, victim="all"),
    ]
    return Plan(faults=tuple(sorted(faults, key=lambda each: each.at_s)))


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("position", soak_except(["before", "after"], "before"))
@pytest.mark.parametrize("name", soak_except(HARMLESS, "FAILOVER"))
def test_harmless_fault_does_not_excuse_the_io_thread_bug(
    name: str, position: str, seed: int, tmp_path: Path
) -> None:
    """See docs/findings/redis-io-threads.md."""
    plan = io_thread_plan(HARMLESS[name], position, seed)
    spec = spec_for(
        binary_named(REDIS_8),
        target=HARMLESS[name].target,
        seed=seed,
        options=DURABLE | {"io-threads": "2"},
        concurrency=30,
        rate=200,
        time_limit_s=max(each.until_s for each in plan.faults) + 0.5,
    )
    checked = run_with_samples(spec, plan_run(tmp_path, name), plan)
    assert effective_faults(checked) == {each.fault for each in plan.faults}
    oracle = Oracle(checked)
    causes = {oracle.truth(*each).cause.kind for each in lost_writes(checked)}
    assert "restart" in causes, "the server's bug did not appear"
    assert any(each.rank == "lost" for each in unexpected_violations(checked))
    for warning in checked.results.warnings:
        assert "--max-loss" not in warning
        assert " expected" not in warning.replace("not expected", "")
