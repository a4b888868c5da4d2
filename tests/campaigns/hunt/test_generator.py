"""A hunt generates every workload and every supported fault, and only valid specifications."""

import functools
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from harness import Client, Database
from harness.campaigns.hunt.generator import MAX_ATTEMPTS, RANDOM_RUN_PERIOD, SpecGenerator
from harness.campaigns.hunt.space import SearchSpace, scenario_setup
from harness.environments.protocol import ProcessSpec
from harness.errors import UsageError
from harness.hunting import hunt_config_of, interleaved
from harness.inputs.fault_parameters import parse_nemesis
from harness.nemesis import catalogue
from harness.registry import names
from harness.running.building.assembly import assemble
from harness.spec import APPLICATION, Spec
from tests.support.exploration import amount, soak

SAMPLE_SIZE = 400
# Enough run specs to include the predefined fault scenarios that a hunt tries before random ones.
INITIAL_SPEC_COUNT = 180
WORKLOADS = {name for name in names("harness.workloads") if name != APPLICATION}


def generate_specs(target: str, count: int, **fixed_settings: Any) -> list[Spec]:
    generator = SpecGenerator(target, 1, fixed_settings)
    return [generator.next() for _ in range(count)]


@functools.cache
def sample_specs(target: str) -> list[Spec]:
    """Return the first `SAMPLE_SIZE` specs of a hunt with no fixed settings."""
    return generate_specs(target, SAMPLE_SIZE)


def workload_and_faults(spec: Spec) -> tuple[str, str]:
    """Return what a scenario determines. Any run may get legal actions in addition."""
    return spec.workload, spec.nemesis.removesuffix(",buggify")


def possible_faults(target: str) -> set[str]:
    """Return the faults that are available for the simulated target, with one or more shards."""
    several = {"shards": "3"} if target == "memorydb" else {}
    found = set()
    for options in ({}, several):
        spec = Spec(target=target, environment="simulated", nodes=6, options=options)
        parts = assemble(spec, Path("/nonexistent"))
        every = catalogue.all_faults()
        found |= {f.name for f in every if f.available(parts.target, parts.env) is None}
    return found


@pytest.mark.slow
@pytest.mark.parametrize("target", ["memorydb", soak("redis-model")])
def test_generated_specs_are_valid_and_cover_all_workloads_and_faults(
    target: str, tmp_path: Path
) -> None:
    specs = sample_specs(target)
    assert {spec.workload for spec in specs} == WORKLOADS - hunt_config_of(target).lacks
    assert {name for spec in specs for name in spec.nemesis.split(",")} == {
        *possible_faults(target),
        "all",
    }
    domains = hunt_config_of(target).domains
    values = {(name, value) for spec in specs for name, value in spec.options.items()}
    assert values >= {(name, value) for name, domain in domains.items() for value in domain}
    for spec in specs[:: amount(3, nightly=1)]:
        plan = assemble(spec, tmp_path).plan
        assert plan.faults, spec.command()
        assert spec.nemesis == "all" or not plan.no_room, spec.command()
    assert len({spec.seed for spec in specs}) == SAMPLE_SIZE


@pytest.mark.slow
def test_opening_runs_cover_every_scenario_and_workload() -> None:
    pairs = [workload_and_faults(spec) for spec in sample_specs("memorydb")[:INITIAL_SPEC_COUNT]]
    del pairs[RANDOM_RUN_PERIOD - 1 :: RANDOM_RUN_PERIOD]
    supported = WORKLOADS - hunt_config_of("memorydb").lacks
    assert set(pairs) >= {(w, "cut-and-kill") for w in supported}
    suited = {
        (w, parse_nemesis(trial.nemesis)[0])
        for trial in hunt_config_of("memorydb").trials
        for w in trial.workloads
    }
    assert suited <= set(pairs)


@pytest.mark.slow
def test_first_runs_vary_workloads_faults_and_thresholds_together() -> None:
    specs, thresholds = sample_specs("memorydb")[:24], hunt_config_of("memorydb").thresholds
    assert max(Counter(spec.nemesis for spec in specs).values()) <= 4
    assert len({spec.workload for spec in specs}) >= 8
    small = [thresholds.keys() & spec.options.keys() for spec in specs]
    assert small[0]
    assert set.union(*small) == set(thresholds)
    assert not set.intersection(*small)


@pytest.mark.slow
@pytest.mark.parametrize("given", [{"environment": "local"}, {"max_unavailable_s": 2.0}], ids=str)
def test_thresholds_keep_their_defaults_where_timing_matters(given: dict[str, Any]) -> None:
    for spec in generate_specs("memorydb", 6, **given):
        assert hunt_config_of("memorydb").thresholds.keys().isdisjoint(spec.options)


@pytest.mark.slow
@pytest.mark.parametrize("bound", ["max_unavailable_s", "max_recovery_s", "max_p99_s"])
def test_a_bound_also_pins_the_thresholds_of_scenarios(bound: str) -> None:
    space = SearchSpace("memorydb", {bound: 2.0}, ())
    assert not space.thresholds
    for scenario in space.scenarios:
        fields = {"workload": "register", "nemesis": "kill", **scenario_setup(scenario)}
        assert space.hunting.thresholds.keys().isdisjoint(space.build_spec(fields).options)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"lease-ms": "600"}, {"drift-percent": "20"}], ids=str)
def test_the_users_timeouts_exclude_no_scenario(options: dict[str, str], tmp_path: Path) -> None:
    space = SearchSpace("memorydb", {"options": options}, ())
    assert len(space.scenarios) == sum(not each.bounds for each in space.hunting.trials)
    for scenario in space.scenarios:
        fields = {"workload": "register", "nemesis": "none", **scenario_setup(scenario)}
        assert options.items() <= assemble(space.build_spec(fields), tmp_path).spec.options.items()


@pytest.mark.slow
def test_thresholds_that_conflict_with_the_users_options_are_not_chosen() -> None:
    options = {"long-work-min-ms": "1000", "feed-bytes": "7"}
    thresholds = SearchSpace("memorydb", {"options": options}, ()).thresholds
    assert thresholds.keys() & {"long-work-elements", "feed-bytes", "slice-ns"} == {"slice-ns"}


def test_interleaving_keeps_each_order_and_spreads_the_shorter_sequence() -> None:
    assert "".join(interleaved("AB", "", "abcdef")) == "AabcBdef"


@pytest.mark.slow
def test_unavailability_bound_applies_only_to_its_own_scenario() -> None:
    bounded = [spec for spec in sample_specs("memorydb") if spec.max_unavailable_s is not None]
    trials = [
        trial for trial in hunt_config_of("memorydb").trials if "max_unavailable_s" in trial.bounds
    ]
    assert len(bounded) > len(trials)
    assert {spec.nemesis for spec in bounded} == {trial.nemesis for trial in trials}
    assert {(spec.nemesis, spec.timeout_s) for spec in bounded} == {
        (trial.nemesis, trial.paced.get("timeout_s")) for trial in trials
    }
    assert {(spec.nodes, len(spec.options)) for spec in bounded} == {(None, 3)}
    for given in ({"nodes": 2}, {"workload": "queue"}, {"environment": "local"}):
        assert all(
            spec.max_unavailable_s is None for spec in generate_specs("memorydb", 60, **given)
        )


@pytest.mark.slow
def test_default_length_runs_keep_time_scaled_scenarios() -> None:
    specs = generate_specs("memorydb", INITIAL_SPEC_COUNT, require_ok=1)
    assert ("counter", "ambush,failover,kill") in set(map(workload_and_faults, specs))
    assert {spec.time_limit_s for spec in specs} == {12}


@pytest.mark.slow
def test_simulated_runs_are_short() -> None:
    # The scenarios for the log's recovery are long, but have one node and little load.
    specs = [spec for spec in sample_specs("memorydb")[:60] if spec.nodes != 1]
    assert sum(spec.time_limit_s for spec in specs) < 5 * len(specs)


@pytest.mark.slow
@pytest.mark.parametrize(
    "given",
    [
        {"environment": "local"},
        {"options": {"lease-ms": "500"}},
        {"options": {"backoff-ms": "2000"}},
        {"require_ok": 1000},
        {"interval_s": 0.01},
    ],
    ids=str,
)
def test_slow_scenarios_get_a_longer_time_limit(given: dict[str, Any]) -> None:
    assert {spec.time_limit_s for spec in generate_specs("memorydb", 5, **given)} == {12}


@pytest.mark.slow
def test_nemesis_all_generates_the_runs_of_the_default_hunt() -> None:
    assert generate_specs("memorydb", 30, nemesis="all") == sample_specs("memorydb")[:30]


@pytest.mark.slow
def test_runs_get_overtime_unless_the_user_sets_their_length() -> None:
    assert all(spec.overtime_s for spec in sample_specs("memorydb"))
    assert not any(spec.overtime_s for spec in generate_specs("memorydb", 8, time_limit_s=3.0))


@pytest.mark.slow
def test_faults_that_cannot_have_an_effect_are_not_generated() -> None:
    for spec in generate_specs("memorydb", 60, nodes=3, options={"shards": "3"}):
        assert {"failover", "pause-and-kill", "membership"}.isdisjoint(spec.nemesis.split(","))
    for spec in sample_specs("memorydb"):
        faults = set(spec.nemesis.split(","))
        assert "ambush" not in faults or faults - {"ambush", "slow", "slow-disk", "reset"}
        assert "move-slots" not in faults or "engine-version" not in spec.options


@pytest.mark.slow
def test_same_seed_generates_the_same_specs() -> None:
    assert generate_specs("memorydb", 60) == sample_specs("memorydb")[:60]


@pytest.mark.slow
def test_short_hunts_with_different_seeds_try_different_faults() -> None:
    other = SpecGenerator("memorydb", 2)
    others = [other.next().nemesis for _ in range(12)]
    assert others != [spec.nemesis for spec in sample_specs("memorydb")[:12]]


@pytest.mark.slow
def test_no_two_partitions_share_a_cycle() -> None:
    """Of two partitions in one round of faults, one would usually be skipped.

    The run would then be inconclusive.
    """
    for spec in sample_specs("memorydb")[: INITIAL_SPEC_COUNT + 60]:
        assert spec.storm or spec.nemesis.count("partition") < 2


@pytest.mark.slow
def test_only_declared_scenarios_exceed_the_fault_tolerance() -> None:
    assert any(spec.beyond_tolerance for spec in sample_specs("memorydb")[:INITIAL_SPEC_COUNT])
    others = generate_specs("memorydb", INITIAL_SPEC_COUNT, nemesis="wipe,damage")
    assert not any(spec.beyond_tolerance for spec in others)


@pytest.mark.slow
def test_explicit_options_are_not_randomized() -> None:
    options = {"snapshots": "33", "segment-bytes": "9999"}
    given = {"workload": "queue", "time_limit_s": 5.0, "options": options}
    for spec in generate_specs("memorydb", 40, **given):
        assert (spec.workload, spec.time_limit_s) == ("queue", 5)
        assert options.items() <= spec.options.items()
    for spec in generate_specs("memorydb", 40, nemesis="kill"):
        assert spec.nemesis == "kill"


@pytest.mark.slow
def test_a_target_that_can_not_be_run_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.campaigns.hunt.generator.MAX_ATTEMPTS", amount(20, MAX_ATTEMPTS))
    with pytest.raises(UsageError, match="cannot be simulated"):
        SpecGenerator("redis", 0)
    with pytest.raises(UsageError, match="needs at least two shards"):
        generate_specs("memorydb", 1, nemesis="move-slots", options={"shards": "1"})


class WithoutClients(Database):
    name = "store"

    def process(self, node: str) -> ProcessSpec:
        raise AssertionError("generating a spec must not start anything")


class Store(WithoutClients):
    clients = dict.fromkeys(["list-append", "register"], Client)


def test_a_database_is_hunted_with_the_workloads_that_it_has_clients_for() -> None:
    specs = generate_specs(f"{__name__}:Store", 30, environment="local")
    assert {spec.workload for spec in specs} == {"list-append", "register"}
    assert {(spec.keys, spec.value_size) for spec in specs} == {(None, None)}
    with pytest.raises(UsageError, match="no client for any registered workload"):
        generate_specs(f"{__name__}:WithoutClients", 1, environment="local")


def test_target_declares_its_expected_failures() -> None:
    synced = {"appendonly": "yes", "appendfsync": "always"}
    fails_by_design = hunt_config_of("redis-model").fails_by_design
    assert fails_by_design("linearizable", ["reset", "failover"], synced)
    assert not fails_by_design("copies", ["failover"], synced)
    assert not fails_by_design("linearizable", ["kill", "power"], synced)
    assert fails_by_design("queue", ["kill"], {})
    assert not fails_by_design("queue", ["kill"], {"appendonly": "yes"})
    assert fails_by_design("queue", ["power"], {"appendonly": "yes"})
    assert not hunt_config_of("memorydb").fails_by_design(
        "linearizable", ["failover", "power-all"], {}
    )


@pytest.mark.slow
def test_real_hunts_vary_the_parameters_that_the_user_has_not_set() -> None:
    fixed = {"environment": "local", "workload": "list-append", "nemesis": "slow-disk,power"}
    specs = generate_specs(f"{__name__}:Store", 30, **fixed)
    varied = {name for spec in specs for name in spec.workload_options}
    assert varied == {"keys", "skew", "length", "reads", "writes-per-key"}
    assert all(int(spec.workload_options.get("keys", 3)) <= 3 for spec in specs)
    assert {spec.env_options.get("unsynced") for spec in specs} == {None, "lost"}
    delays = {spec.fault_parameters.get("slow-disk", {}).get("fsync_ms") for spec in specs}
    assert delays == {None, "50", "100"}

    given = {
        "workload_options": {"length": "5"},
        "env_options": {"unsynced": "random"},
        "fault_parameters": {"slow-disk": {"fsync_ms": "7"}},
    }
    for spec in generate_specs(f"{__name__}:Store", 10, **fixed, **given):
        assert all(values.items() <= getattr(spec, name).items() for name, values in given.items())


@pytest.mark.slow
def test_simulated_hunts_keep_the_default_parameters() -> None:
    assert not any(spec.workload_options or spec.env_options for spec in sample_specs("memorydb"))


def test_a_random_timeout_lets_waitaof_wait_for_the_next_fsync(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("harness.campaigns.hunt.generator.SETTING_PERCENT", 50)
    fixed = {"write_concern": "waitaof=1,0", "workload": "set", "nemesis": "kill"}
    timeouts = {spec.timeout_s for spec in generate_specs("redis-model", 20, **fixed)}
    assert timeouts - {None} == {3.0}
