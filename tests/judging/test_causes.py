"""A loss, its cause and its remedy are named only with evidence."""

import random
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.campaigns.unexpected import unexpected_violations
from harness.history.events import FaultBegan, FaultEnded, Primaries
from harness.history.recorded import Recorded
from harness.report.advice import advice
from targets.replicated.expected_failures import DURABLE_OPTIONS
from tests.support.exploration import soak, soak_except
from tests.support.histories.summaries import check_history, primary_history
from tests.support.histories.summaries import key_0_operation as op
from tests.support.history_builders import make_run_record
from tests.support.scripted_runs import NODES, fault, partition, simulate


def headline_of(rows, final_reads: int = 2) -> str:
    recorded = primary_history(rows)
    recorded.final_index = recorded.pairs[-final_reads].invoke.index
    return check_history(recorded).headline


@pytest.mark.parametrize(("began", "heading"), [(1, "A stale read"), (25, "A lost write")])
def test_a_value_that_a_concurrent_write_may_have_replaced_is_not_lost(began, heading) -> None:
    rows = [op("write", 59, began, 50, "n2"), op("write", 63, 10, 20), op("read", 59, 30, 40, "n3")]
    assert headline_of([*rows, op("read", 63, 60, 61), op("read", 63, 70, 71)]).startswith(heading)


@pytest.mark.slow
def test_lagging_followers_never_lose_a_write() -> None:
    """Write n takes effect at 100n ms. Only the last read is certain to be up to date."""
    headlines = []
    for rng in map(random.Random, range(150)):
        rows = [
            op("write", n, 100 * n - rng.randint(1, 250), 100 * n + rng.randint(1, 250))
            for n in range(3, 7)
        ]
        for ms in (*rng.sample(range(400, 900), 3), 950):
            rows.append(op("read", rng.randint(3, min(6, ms // 100)), ms, ms + 1, "n2"))
        headlines.append(headline_of([*rows, op("read", 6, 1000, 1001)]))
    assert sum(each.startswith("A stale read") for each in headlines) > 50
    assert not [each for each in headlines if "lost" in each]


def lost_at_n1(*events) -> Recorded:
    rows = [op("write", 1, 10, 11), op("read", None, 30, 31), op("read", None, 32, 33)]
    history = primary_history(rows, *events, (40, Primaries(changes=[(0, "s1", "n1")]))).history
    recorded = Recorded(history, replace(make_run_record(), nodes=list(NODES)))
    recorded.final_index = recorded.pairs[-1].invoke.index
    return recorded


@pytest.mark.parametrize(("victim", "named"), [("n1", True), ("n3", False), ("az1", True)])
def test_a_fault_on_an_uninvolved_replica_is_no_cause(victim: str, named: bool) -> None:
    recorded = lost_at_n1((15, FaultBegan(fault="kill", did={"node": victim})))
    assert ("killed" in check_history(recorded).headline) is named


@pytest.mark.parametrize(("at_ms", "excused"), [(2, False), (15, True), (35, False)])
def test_a_hunt_excuses_only_the_loss_that_a_restart_explains(at_ms: int, excused: bool) -> None:
    recorded = lost_at_n1(
        (at_ms, FaultBegan(fault="kill", did={"node": "n1", "was_primary": True})),
        (at_ms + 1, FaultEnded(fault="kill", effective=True)),
    )
    results = check_history(recorded)
    checked = SimpleNamespace(
        record=recorded.record, recorded=recorded, results=results, workload=None
    )
    assert bool(unexpected_violations(checked)) is not excused


def kill(node: str, at_s: float, until_s: float):
    return fault("kill", at_s, until_s, victim=node)


def isolate(at_s: float, until_s: float):
    return partition("primary", at_s, until_s, "n1", ["n2", "n3"])


FAILOVER = fault("failover", 2.5, 2.6)
# By name: whether persistence prevents the loss, and the faults.
LOSSES = {
    "primary restarts": (True, [kill("n1", 1, 1.2)]),
    "empty primary is copied": (True, [kill("n1", 0.5, 0.6), kill("n1", 2.4, 3), FAILOVER]),
    "empty replica is promoted": (
        True,
        [kill("n1", 1, 3), kill("n2", 1.5, 2), kill("n3", 1.5, 2), FAILOVER],
    ),
    "isolated primary is killed": (False, [isolate(1, 3), kill("n1", 2, 3), FAILOVER]),
    "replicas restart earlier": (
        False,
        [kill("n2", 0.1, 0.2), kill("n3", 0.1, 0.2), isolate(2, 3), FAILOVER],
    ),
    "old primary restarts later": (False, [isolate(1, 3), FAILOVER, kill("n1", 2.6, 2.8)]),
}
SMALL_RUN = {"target": "redis-model", "workload": "set", "rate": 40}


@pytest.mark.system
@pytest.mark.parametrize("seed", [1, soak(2)])
@pytest.mark.parametrize("name", LOSSES)
def test_persistence_is_blamed_if_and_only_if_it_prevents_the_loss(name, seed, tmp_path) -> None:
    prevents, faults = LOSSES[name]
    run, control = (
        simulate(tmp_path, *faults, **SMALL_RUN, time_limit_s=4, seed=seed, options=options)
        for options in ({}, DURABLE_OPTIONS)
    )
    assert run.results.claims["loss"].evidence["lost"]
    assert (control.results.claims["loss"].evidence["lost"] == 0) is prevents
    assert run.results.by_settings is prevents
    assert any("appendfsync" in each.text for each in advice(run.record, run.results)) is prevents
    assert any("loss in a failover" in each for each in run.results.warnings) is not prevents
    assert prevents or "persistence" not in run.results.headline
    assert not unexpected_violations(run)


@pytest.mark.system
@pytest.mark.parametrize("seed", soak_except(range(5), 0, 1))
def test_a_window_that_the_faults_set_is_no_limit_to_advise(seed: int, tmp_path) -> None:
    at_s = 1.5 + random.Random(seed).uniform(0, 7)
    faults = isolate(1, at_s + 1), fault("failover", at_s, at_s + 0.1)
    options = {**SMALL_RUN, "time_limit_s": at_s + 2, "seed": seed}
    run = simulate(tmp_path, *faults, **options)
    texts = [*run.results.warnings, *map(str, advice(run.record, run.results))]
    assert "--max-loss TIME to tolerate" in "\n".join(texts)
    window_s = max(each["seconds"] for each in run.results.claims["loss"].evidence["losses"])
    limited = simulate(tmp_path, *faults, **options, max_loss_s=window_s + 1).results
    assert (limited.exit_code, limited.claims["loss"].reasons) == (2, ("not-tested",))
    assert "acknowledged" in limited.principal[0].text


@pytest.mark.system
@pytest.mark.parametrize("by_power", [True, False])
def test_fsync_is_advised_only_if_a_power_failure_lost_the_writes(by_power, tmp_path) -> None:
    faults = [fault("power", 0.8, 0.9, victim="n1" if by_power else "n3")]
    faults += [] if by_power else [isolate(2, 3), FAILOVER]
    options = {"appendonly": "yes", "appendfsync": "everysec"}
    run = simulate(tmp_path, *faults, **SMALL_RUN, time_limit_s=4, options=options)
    assert (run.results.valid, run.results.by_settings) == (False, by_power)
    assert any("appendfsync" in each.text for each in advice(run.record, run.results)) is by_power


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "advised"),
    [
        ({}, "--max-loss TIME --gate loss"),
        ({"max_loss_s": 9}, "n1 served reads after .*: pass --gate loss"),
        ({"write_concern": "wait=1"}, "n1 served reads after .*: pass --max-loss 0s --gate loss"),
    ],
)
def test_advice_on_loss_accounts_for_stale_reads_at_the_old_primary(options, advised, tmp_path):
    faults = isolate(2, 7), fault("failover", 2.5, 7)
    run = simulate(tmp_path, *faults, **SMALL_RUN, time_limit_s=8, clients="stubborn", **options)
    assert re.search(advised, "\n".join(run.results.warnings))
